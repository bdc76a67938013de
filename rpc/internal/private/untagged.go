package private

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
)

// The store lists the markers without tags that have run, by group, as a checkpoint needs them. Undoing a block leaves its
// entries, so readers check each against its receipt.

func indexUntagged(batch *pebble.Batch, group common.Hash, block uint64, receipt *Receipt) {
	batch.Set(key(untaggedKey, group[:], positionOf(block, int(receipt.Index)).bytes()), receipt.Transaction[:], nil)
}

// untaggedMarkers returns the first markers without tags that have run for a group after one block and up to another.
func untaggedMarkers(from pebble.Reader, group common.Hash, after, until uint64, limit int) (found []position, err error) {
	prefix := key(untaggedKey, group[:])
	err = each(from, prefix, slices.Concat(prefix, positionOf(after+1, 0).bytes()), func(entry, marker []byte) (bool, error) {
		at := position(binary.BigEndian.Uint64(entry[len(prefix):]))
		block, err := read(from, key(markerKey, marker))
		if at.block() <= until && bytes.Equal(block, number(at.block())) {
			found = append(found, at)
		}
		return at.block() <= until && len(found) < limit, err
	})
	return found, err
}

// firstUntaggedUse returns the first block after a given one in which a payload without a tag has run for some parties, or has
// changed their contracts. It returns 0 if there is none.
func (l *ledger) firstUntaggedUse(parties []string, after uint64) (first uint64, err error) {
	markers, err := untaggedMarkers(l.store.db, partiesHash(parties), after, math.MaxUint64, 1)
	if len(markers) > 0 {
		first = markers[0].block()
	}
	l.lock.RLock()
	defer l.lock.RUnlock()
	for address, p := range l.extensions {
		if p.isTagged || !p.concerns(parties) {
			continue
		}
		for until := l.head.Number; until > after && err == nil; until-- { // each block that changed the proposal's account
			if _, until, err = versionAt(l.store.db, key(digestKey, address[:]), until); until <= after {
				break
			}
			first = min(cmp.Or(first, until), until)
		}
	}
	return first, err
}

// completeUntaggedIndex adds the blocks that a release without the index has run.
func (x *Executor) completeUntaggedIndex(ctx context.Context) error {
	var last uint64
	if _, err := x.store.load(key(untaggedUntilKey), &last); err != nil {
		return err
	}
	return each(x.store.db, key(blockKey), key(blockKey, number(last+1)), func(at, value []byte) (bool, error) {
		var found record
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		block, batch := binary.BigEndian.Uint64(at[1:]), x.store.db.NewBatch()
		defer batch.Close()
		groups, err := x.groupsOf(ctx, block, found.Receipts)
		if err != nil {
			return false, err
		}
		for _, receipt := range found.Receipts {
			if group, ok := groups[receipt.Transaction]; ok {
				indexUntagged(batch, group, block, receipt)
			}
		}
		return true, errors.Join(save(batch, key(untaggedUntilKey), block, nil), batch.Commit(pebble.NoSync))
	})
}

// groupsOf returns the groups of a block's receipts, by marker. A call that succeeded had its contract's parties, so only other
// transactions need their payloads, which take much longer to read.
func (x *Executor) groupsOf(ctx context.Context, block uint64, receipts []*Receipt) (map[common.Hash]common.Hash, error) {
	groups := map[common.Hash]common.Hash{}
	for _, receipt := range receipts {
		address, state := receipt.To, newState(x.store.db, block-1)
		if address == nil {
			address, state.block = receipt.Contract, block
		}
		if address != nil && receipt.Status == types.ReceiptStatusSuccessful && receipt.GasUsed != params.TxGas {
			if contract, err := state.account(*address); err != nil {
				return nil, err
			} else if contract != nil {
				groups[receipt.Transaction] = contract.Parties
			}
		}
	}
	if len(groups) == len(receipts) {
		return groups, nil
	}
	blocks, err := x.chain.fetch(ctx, []uint64{block})
	if err != nil {
		return nil, err
	}
	for _, c := range blocks[0].candidates {
		if t := c.untagged(); t != nil {
			groups[c.tx.Hash()] = partiesHash(t.Parties)
		}
	}
	return groups, nil
}

// isProtected reports whether an address has a contract that payloads without tags can no longer change in the block after a state.
func (r *registry) isProtected(state *privateState, a common.Address) (bool, error) {
	found, err := state.account(a)
	return found != nil && r.standing(found.Parties).needsTagsIn(state.block+1), err
}

var errFinalGroup = errors.New("the change concerns a group whose results have become final: propose it again")

// checkUntagged refuses a proposal without a tag that would change a final group in the block after a state.
func (r *registry) checkUntagged(state *privateState, p *proposal) (refusal, err error) {
	for _, parties := range [][]string{p.Before, p.after()} {
		if r.standing(partiesHash(parties)).needsTagsIn(state.block + 1) {
			return errFinalGroup, nil
		}
	}
	for _, contract := range p.Contracts {
		if isProtected, err := r.isProtected(state, contract); isProtected || err != nil {
			return errFinalGroup, err
		}
	}
	return nil, nil
}
