package statedb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Results collects the effects of a block's private transactions.
type Results struct {
	State      *State
	Gas        map[common.Hash]uint64 // used by the transactions of the same parties
	Approved   []common.Address       // party changes without tags that got their last approval
	Receipts   []*wire.Receipt
	Missing    [][]byte         // payload hashes that the transaction manager did not know
	UnopenedBy []common.Address // senders of the markers that this node cannot place
	Executed   []Executed
	Waiting    []Waiting
	List       *MarkerList // of a checkpoint, which must be stored before the block can run

	IsRelevant   bool // the block has to run again after it is undone, even if it has no receipt
	HasApprovals bool // a change of any version got its last approval
}

// Executed is a transaction that has run.
type Executed struct {
	*Placed
	Receipt *wire.Receipt
}

func NewResults(state *State, groups *Registry) *Results {
	state.registry = groups
	return &Results{State: state, Gas: map[common.Hash]uint64{}}
}

// Commit writes a block's results and the head together. It returns the block's record, and the contracts that have changed.
// before is the earlier record if the results add to it. Without sync a crash may lose them, and the block then runs again.
func (s *Store) Commit(to Head, b *Fetched, r *Results, before *StoredBlock, sync bool) (*StoredBlock, []common.Address, error) {
	batch, at := s.db.NewBatch(), b.Number()
	defer batch.Close()
	contracts, err := s.addDigests(batch, r.State)
	if err != nil {
		return nil, nil, err
	}
	stored := &StoredBlock{Hash: b.Hash, Time: b.Header.Time, Receipts: r.Receipts, Waiting: r.Waiting}
	for key, value := range r.State.changes {
		stored.Changed = append(stored.Changed, []byte(key))
		batch.Set(withVersion([]byte(key), at), value, nil)
	}
	if before != nil {
		stored.Changed = append(stored.Changed, before.Changed...)
		deleteWaiting(batch, before.Waiting)
	}
	slices.SortFunc(stored.Changed, bytes.Compare)
	stored.Changed = slices.CompactFunc(stored.Changed, bytes.Equal)
	saveWaiting(batch, r.Waiting)
	r.State.saveCodesAndGroups(batch)
	r.index(batch, at)
	if len(r.Receipts) > 0 || len(r.Waiting) > 0 || r.IsRelevant || before != nil && len(before.Waiting) > 0 {
		if err := save(batch, keyOf(blockKey, wire.Number(at)), stored, nil); err != nil {
			return nil, nil, err
		}
		batch.Set(keyOf(relevantKey, wire.Number(at)), nil, nil)
		indexLogs(batch, at, r.Receipts)
		saveIndexed(batch, to.Number)
	}
	save(batch, keyOf(headKey), to, nil)
	return stored, contracts, batch.Commit(&pebble.WriteOptions{Sync: sync})
}

// index writes the keys that lead from markers and payloads to their block.
func (r *Results) index(batch *pebble.Batch, block uint64) {
	for _, receipt := range r.Receipts {
		batch.Set(keyOf(markerKey, receipt.Transaction[:]), wire.Number(block), nil)
	}
	for _, e := range r.Executed {
		if e.Version < wire.Version4 {
			indexUntagged(batch, wire.PartiesHash(e.Parties), block, e.Receipt)
		}
	}
	for _, payload := range r.Missing {
		batch.Set(missing(payload, block), nil, nil)
	}
}

// saveIndexed notes that the indexes which earlier releases lack are complete up to a block.
func saveIndexed(batch *pebble.Batch, block uint64) error {
	return errors.Join(save(batch, keyOf(indexedKey), block, nil), save(batch, keyOf(untaggedUntilKey), block, nil))
}

func (s *State) saveCodesAndGroups(batch *pebble.Batch) {
	for hash, code := range s.codes {
		batch.Set(keyOf(codeKey, hash[:]), code, nil)
	}
	for hash, parties := range s.groups {
		save(batch, keyOf(partiesKey, hash[:]), parties, nil)
	}
}

// addDigests updates the sums of changed contracts, adds their digests to the changes, and returns these contracts.
func (s *Store) addDigests(batch *pebble.Batch, after *State) ([]common.Address, error) {
	sums := map[common.Address]*Sum{}
	for changed, value := range after.changes {
		if !isContractKey([]byte(changed)) {
			continue
		}
		before, err := readAt(s.db, []byte(changed), after.Block+1) // a part of the block may be stored already
		if err != nil {
			return nil, err
		} else if bytes.Equal(before, value) {
			continue
		}
		contract, part := contractOf([]byte(changed))
		if sums[contract] == nil {
			if sums[contract], err = loadSum(s.db, contract); err != nil {
				return nil, err
			}
		}
		sums[contract].Replace(part, before, value)
	}
	for contract, total := range sums {
		digest := total.Digest(contract)
		after.changes[string(keyOf(digestKey, contract[:]))] = digest[:]
		batch.Set(keyOf(sumKey, contract[:]), total.encode(), nil)
	}
	return slices.Collect(maps.Keys(sums)), nil
}

// MaxUndoneKeys is about the number of keys that one batch deletes, which bounds the memory for undoing many blocks.
var MaxUndoneKeys = 200_000

// Undo returns to the state after an earlier block. The list of blocks with payloads is kept, unless the chain itself has
// changed. It also returns the contracts that the undone blocks had changed. After an error it returns the head that the store
// has then.
func (s *Store) Undo(from Head, block uint64, isNewChain bool) (Head, []common.Address, error) {
	all := map[common.Address]bool{}
	for {
		to, keys := Head{Number: block}, 0
		err := s.RecordsBackFrom(from.Number, func(number uint64, found *StoredBlock) (bool, error) {
			if number > block && keys >= MaxUndoneKeys {
				to = Head{Number: number, Hash: found.Hash} // the hash shows a process that starts here whether it is on a fork
			}
			keys += len(found.Changed) + len(found.Receipts)
			return number > block && to.Number == block, nil
		})
		if err == nil {
			touched := map[common.Address]bool{}
			from, err = s.undoAtOnce(from, to, isNewChain, touched)
			maps.Copy(all, touched)
		}
		if err != nil || to.Number == block {
			return from, slices.Collect(maps.Keys(all)), err
		}
	}
}

// undoAtOnce undoes blocks in one batch, and fills touched with the contracts that they had changed.
func (s *Store) undoAtOnce(from, to Head, isNewChain bool, touched map[common.Address]bool) (Head, error) {
	block := to.Number
	batch := s.db.NewBatch()
	defer batch.Close()
	err := s.RecordsFrom(block+1, func(at uint64, undone *StoredBlock) (bool, error) {
		for _, changed := range undone.Changed {
			if isContractKey(changed) {
				contract, _ := contractOf(changed)
				touched[contract] = true
			}
			batch.Delete(withVersion(changed, at), nil)
		}
		for _, receipt := range undone.Receipts {
			batch.Delete(keyOf(markerKey, receipt.Transaction[:]), nil)
		}
		deleteWaiting(batch, undone.Waiting)
		return true, batch.Delete(keyOf(blockKey, wire.Number(at)), nil)
	})
	for contract := range touched {
		total, failure := s.SumAt(contract, block)
		if failure != nil {
			return from, failure
		}
		err = errors.Join(err, batch.Set(keyOf(sumKey, contract[:]), total.encode(), nil))
	}
	to.Scanned = from.Scanned
	if isNewChain {
		to.Scanned = block
		err = errors.Join(err, batch.DeleteRange(keyOf(relevantKey, wire.Number(block+1)), upperBound(keyOf(relevantKey)), nil))
	}
	if err = errors.Join(err, save(batch, keyOf(headKey), to, nil), s.lowerIndexed(batch, block)); err == nil {
		err = batch.Commit(pebble.Sync)
	}
	if err != nil {
		return from, err
	}
	return to, nil
}

// missing returns the key for a payload that the transaction manager did not have. The shortest name of a payload, that in an
// announcement, identifies it.
func missing(payload []byte, block uint64) []byte {
	return keyOf(missingKey, common.RightPadBytes(payload, 32)[:32], wire.Number(block))
}

// ArrivalName returns the part of a payload's hash that each kind of marker has.
func ArrivalName(payload []byte) []byte { return payload[:wire.TaggedBytes-wire.AnnouncedBytes] }

// Arrived marks the blocks that lacked a payload as relevant, and returns them.
func (s *Store) Arrived(name []byte) (blocks []uint64, err error) {
	err = s.EachBlockLacking(name, func(block uint64) (bool, error) {
		blocks = append(blocks, block)
		return true, s.MarkRelevant(block)
	})
	return blocks, err
}

// MarkRelevant makes sure that a block is not skipped when blocks run again.
func (s *Store) MarkRelevant(block uint64) error {
	return s.db.Set(keyOf(relevantKey, wire.Number(block)), nil, pebble.NoSync)
}

// HasSeenMarkers reports whether any block has had a private transaction, of whichever parties.
func (s *Store) HasSeenMarkers() (bool, error) { return s.hasAny(missingKey, blockKey) }

// Next returns the next block to run.
func (s *Store) Next(after Head) (uint64, error) {
	next := max(after.Number, after.Scanned) + 1
	if after.Number >= after.Scanned {
		return next, nil
	}
	return next, eachKey(s.db, keyOf(relevantKey), keyOf(relevantKey, wire.Number(after.Number+1)), func(at, _ []byte) (bool, error) {
		next = min(next, binary.BigEndian.Uint64(at[1:]))
		return false, nil
	})
}

// lowerIndexed makes the marks of the indexes end at a block, unless they end before it.
func (s *Store) lowerIndexed(batch *pebble.Batch, block uint64) error {
	for _, kind := range []byte{indexedKey, untaggedUntilKey, checkedKey} {
		var last uint64
		if _, err := load(s.db, keyOf(kind), &last); err != nil {
			return err
		}
		save(batch, keyOf(kind), min(last, block), nil)
	}
	return nil
}
