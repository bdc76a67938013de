package private

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// results collects the effects of a block's private transactions.
type results struct {
	state      *privateState
	gas        map[common.Hash]uint64 // used by the transactions of the same parties
	approved   []common.Address       // party changes without tags that got their last approval
	receipts   []*Receipt
	missing    [][]byte         // payload hashes that the transaction manager did not know
	unopenedBy []common.Address // senders of the markers that this node cannot place
	executed   []executed
	waiting    []waiting
	groups     *registry
	list       *markerList // of a checkpoint, which must be stored before the block can run

	isRelevant   bool // the block has to run again after it is undone, even if it has no receipt
	hasApprovals bool // a change of any version got its last approval
}

// executed is a transaction that has run.
type executed struct {
	*privateTransaction
	receipt *Receipt
}

func newResults(state *privateState, groups *registry) *results {
	return &results{state: state, groups: groups, gas: map[common.Hash]uint64{}}
}

// commit writes a block's results and the head together. It returns the block's record, and the contracts that have changed.
// before is the earlier record if the results add to it. Without sync a crash may lose them, and the block then runs again.
func (s *store) commit(to head, b *block, r *results, before *record, sync bool) (*record, []common.Address, error) {
	batch, at := s.db.NewBatch(), b.number()
	defer batch.Close()
	contracts, err := s.addDigests(batch, r.state)
	if err != nil {
		return nil, nil, err
	}
	stored := &record{Hash: b.hash, Time: b.header.Time, Receipts: r.receipts, Waiting: r.waiting}
	for key, value := range r.state.changes {
		stored.Changed = append(stored.Changed, []byte(key))
		batch.Set(versioned([]byte(key), at), value, nil)
	}
	if before != nil {
		stored.Changed = append(stored.Changed, before.Changed...)
		deleteWaiting(batch, before.Waiting)
	}
	slices.SortFunc(stored.Changed, bytes.Compare)
	stored.Changed = slices.CompactFunc(stored.Changed, bytes.Equal)
	saveWaiting(batch, r.waiting)
	r.state.saveCodesAndGroups(batch)
	r.index(batch, at)
	if len(r.receipts) > 0 || len(r.waiting) > 0 || r.isRelevant || before != nil && len(before.Waiting) > 0 {
		if err := save(batch, key(blockKey, number(at)), stored, nil); err != nil {
			return nil, nil, err
		}
		batch.Set(key(relevantKey, number(at)), nil, nil)
		indexLogs(batch, at, r.receipts)
		saveIndexed(batch, to.Number)
	}
	save(batch, key(headKey), to, nil)
	return stored, contracts, batch.Commit(&pebble.WriteOptions{Sync: sync})
}

// index writes the keys that lead from markers and payloads to their block.
func (r *results) index(batch *pebble.Batch, block uint64) {
	for _, receipt := range r.receipts {
		batch.Set(key(markerKey, receipt.Transaction[:]), number(block), nil)
	}
	for _, e := range r.executed {
		if e.Version < version4 {
			indexUntagged(batch, partiesHash(e.Parties), block, e.receipt)
		}
	}
	for _, payload := range r.missing {
		batch.Set(missing(payload, block), nil, nil)
	}
}

// saveIndexed notes that the indexes which earlier releases lack are complete up to a block.
func saveIndexed(batch *pebble.Batch, block uint64) error {
	return errors.Join(save(batch, key(indexedKey), block, nil), save(batch, key(untaggedUntilKey), block, nil))
}

func (s *privateState) saveCodesAndGroups(batch *pebble.Batch) {
	for hash, code := range s.codes {
		batch.Set(key(codeKey, hash[:]), code, nil)
	}
	for hash, parties := range s.groups {
		save(batch, key(partiesKey, hash[:]), parties, nil)
	}
}

// addDigests updates the sums of changed contracts, adds their digests to the changes, and returns these contracts.
func (s *store) addDigests(batch *pebble.Batch, after *privateState) ([]common.Address, error) {
	sums := map[common.Address]*sum{}
	for changed, value := range after.changes {
		if !isContractKey([]byte(changed)) {
			continue
		}
		before, err := readAt(s.db, []byte(changed), after.block+1) // a part of the block may be stored already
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
		sums[contract].replace(part, before, value)
	}
	for contract, total := range sums {
		digest := total.digest(contract)
		after.changes[string(key(digestKey, contract[:]))] = digest[:]
		batch.Set(key(sumKey, contract[:]), total.encode(), nil)
	}
	return slices.Collect(maps.Keys(sums)), nil
}

// maxUndoneKeys is about the number of keys that one batch deletes, which bounds the memory for undoing many blocks.
var maxUndoneKeys = 200_000

// undo returns to the state after an earlier block. The list of blocks with payloads is kept, unless the chain itself has
// changed. It also returns the contracts that the undone blocks had changed. After an error it returns the head that the store
// has then.
func (s *store) undo(from head, block uint64, isNewChain bool) (head, []common.Address, error) {
	all := map[common.Address]bool{}
	for {
		to, keys := head{Number: block}, 0
		err := s.records(from.Number, func(number uint64, found *record) (bool, error) {
			if number > block && keys >= maxUndoneKeys {
				to = head{Number: number, Hash: found.Hash} // the hash shows a process that starts here whether it is on a fork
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
func (s *store) undoAtOnce(from, to head, isNewChain bool, touched map[common.Address]bool) (head, error) {
	block := to.Number
	batch := s.db.NewBatch()
	defer batch.Close()
	err := each(s.db, key(blockKey), key(blockKey, number(block+1)), func(at, value []byte) (bool, error) {
		var undone record
		if err := rlp.DecodeBytes(value, &undone); err != nil {
			return false, err
		}
		for _, changed := range undone.Changed {
			if isContractKey(changed) {
				contract, _ := contractOf(changed)
				touched[contract] = true
			}
			batch.Delete(versioned(changed, binary.BigEndian.Uint64(at[1:])), nil)
		}
		for _, receipt := range undone.Receipts {
			batch.Delete(key(markerKey, receipt.Transaction[:]), nil)
		}
		deleteWaiting(batch, undone.Waiting)
		return true, batch.Delete(at, nil)
	})
	for contract := range touched {
		total, failure := sumAt(s.db, contract, block)
		if failure != nil {
			return from, failure
		}
		err = errors.Join(err, batch.Set(key(sumKey, contract[:]), total.encode(), nil))
	}
	to.Scanned = from.Scanned
	if isNewChain {
		to.Scanned = block
		err = errors.Join(err, batch.DeleteRange(key(relevantKey, number(block+1)), upperBound(key(relevantKey)), nil))
	}
	if err = errors.Join(err, save(batch, key(headKey), to, nil), s.lowerIndexed(batch, block)); err == nil {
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
	return key(missingKey, common.RightPadBytes(payload, 32)[:32], number(block))
}

// arrived marks the blocks that lacked a payload as relevant, and returns them.
func (s *store) arrived(batch *pebble.Batch, payload []byte) (blocks []uint64, err error) {
	err = each(s.db, key(missingKey, payload[:taggedBytes-announcedBytes]), nil, func(at, _ []byte) (bool, error) {
		block := at[len(at)-8:]
		blocks = append(blocks, binary.BigEndian.Uint64(block))
		return true, batch.Set(key(relevantKey, block), nil, nil)
	})
	return blocks, err
}

// next returns the next block to run.
func (s *store) next(after head) (uint64, error) {
	next := max(after.Number, after.Scanned) + 1
	if after.Number >= after.Scanned {
		return next, nil
	}
	return next, each(s.db, key(relevantKey), key(relevantKey, number(after.Number+1)), func(at, _ []byte) (bool, error) {
		next = min(next, binary.BigEndian.Uint64(at[1:]))
		return false, nil
	})
}

// records visits the blocks with private transactions, the latest first, until visit returns false.
func (s *store) records(from uint64, visit func(block uint64, found *record) (bool, error)) error {
	return eachBackward(s.db, key(blockKey), key(blockKey, number(from+1)), func(at, value []byte) (bool, error) {
		var found record
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		return visit(binary.BigEndian.Uint64(at[1:]), &found)
	})
}

// lowerIndexed makes the marks of the indexes end at a block, unless they end before it.
func (s *store) lowerIndexed(batch *pebble.Batch, block uint64) error {
	for _, kind := range []byte{indexedKey, untaggedUntilKey, checkedKey} {
		var last uint64
		if _, err := s.load(key(kind), &last); err != nil {
			return err
		}
		save(batch, key(kind), min(last, block), nil)
	}
	return nil
}
