package private

import (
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
	state    *privateState
	gas      map[common.Hash]uint64 // used by the transactions of the same parties
	approved []common.Address       // party changes that got their last approval
	receipts []*Receipt
	missing  [][]byte // payload hashes that the transaction manager did not know
}

func newResults(state *privateState) *results {
	return &results{state: state, gas: map[common.Hash]uint64{}}
}

// commit writes a block's results and the new head together, and returns the digests of all contracts that have changed.
// Without sync a crash may lose them, and the block then runs again.
func (s *store) commit(to head, time uint64, r *results, sync bool) (map[common.Address]common.Hash, error) {
	batch := s.db.NewBatch()
	defer batch.Close()
	digests, err := s.addDigests(batch, r.state)
	if err != nil {
		return nil, err
	}
	changed := slices.Sorted(maps.Keys(r.state.changes))
	stored := record{Hash: to.Hash, Time: time, Receipts: r.receipts, Changed: make([][]byte, len(changed))}
	for i, key := range changed {
		stored.Changed[i] = []byte(key)
		batch.Set(versioned([]byte(key), to.Number), r.state.changes[key], nil)
	}
	r.state.saveCodesAndGroups(batch)
	for _, receipt := range r.receipts {
		batch.Set(key(markerKey, receipt.Transaction[:]), number(to.Number), nil)
	}
	for _, payload := range r.missing {
		batch.Set(missing(payload, to.Number), nil, nil)
	}
	if len(r.receipts) > 0 {
		if err := save(batch, key(blockKey, number(to.Number)), stored, nil); err != nil {
			return nil, err
		}
		batch.Set(key(relevantKey, number(to.Number)), nil, nil)
		indexLogs(batch, to.Number, r.receipts)
	}
	save(batch, key(headKey), to, nil)
	return digests, batch.Commit(&pebble.WriteOptions{Sync: sync})
}

func (s *privateState) saveCodesAndGroups(batch *pebble.Batch) {
	for hash, code := range s.codes {
		batch.Set(key(codeKey, hash[:]), code, nil)
	}
	for hash, parties := range s.groups {
		save(batch, key(partiesKey, hash[:]), parties, nil)
	}
}

// addDigests updates the sums of changed contracts, and adds their digests to the changes.
func (s *store) addDigests(batch *pebble.Batch, after *privateState) (map[common.Address]common.Hash, error) {
	sums := map[common.Address]*sum{}
	for changed, value := range after.changes {
		if !isContractKey([]byte(changed)) {
			continue
		}
		contract, part := contractOf([]byte(changed))
		total := sums[contract]
		if total == nil {
			var err error
			if total, err = loadSum(s.db, contract); err != nil {
				return nil, err
			}
			sums[contract] = total
		}
		before, err := readAt(s.db, []byte(changed), after.block)
		if err != nil {
			return nil, err
		}
		total.replace(part, before, value)
	}
	digests := make(map[common.Address]common.Hash, len(sums))
	for contract, total := range sums {
		digest := total.digest(contract)
		digests[contract] = digest
		after.changes[string(key(digestKey, contract[:]))] = digest[:]
		batch.Set(key(sumKey, contract[:]), total.encode(), nil)
	}
	return digests, nil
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
	if err = errors.Join(err, save(batch, key(headKey), to, nil), save(batch, key(indexedKey), block, nil)); err == nil {
		err = batch.Commit(pebble.Sync)
	}
	if err != nil {
		return from, err
	}
	return to, nil
}

// missing returns the key for a payload that the transaction manager did not have. Half of its hash identifies it.
func missing(payload []byte, block uint64) []byte {
	return key(missingKey, payload[:32], number(block))
}

// arrived marks the blocks that lacked a payload as relevant, and returns the first of them, or 0.
func (s *store) arrived(batch *pebble.Batch, payload []byte) (first uint64, err error) {
	err = each(s.db, key(missingKey, payload[:32]), nil, func(at, _ []byte) (bool, error) {
		block := at[len(at)-8:]
		if first == 0 {
			first = binary.BigEndian.Uint64(block)
		}
		return true, errors.Join(batch.Delete(at, nil), batch.Set(key(relevantKey, block), nil, nil))
	})
	return first, err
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
	found, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(blockKey), UpperBound: key(blockKey, number(from+1))})
	if err != nil {
		return err
	}
	for valid, more := found.Last(), true; valid && more && err == nil; valid = found.Prev() {
		var value []byte
		var decoded record
		if value, err = found.ValueAndErr(); err == nil {
			if err = rlp.DecodeBytes(value, &decoded); err == nil {
				more, err = visit(binary.BigEndian.Uint64(found.Key()[1:]), &decoded)
			}
		}
	}
	return errors.Join(err, found.Close())
}
