package ledger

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

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// untaggedMarkers returns the first markers without tags that have run for a group after one block and up to another.
func untaggedMarkers(from pebble.Reader, group common.Hash, after, until uint64, limit int) (found []wire.Position, err error) {
	prefix := statedb.Key(statedb.UntaggedKey, group[:])
	err = statedb.Each(from, prefix, slices.Concat(prefix, wire.PositionOf(after+1, 0).Bytes()), func(entry, marker []byte) (bool, error) {
		at := wire.Position(binary.BigEndian.Uint64(entry[len(prefix):]))
		block, err := statedb.Read(from, statedb.Key(statedb.MarkerKey, marker))
		if at.Block() <= until && bytes.Equal(block, wire.Number(at.Block())) {
			found = append(found, at)
		}
		return at.Block() <= until && len(found) < limit, err
	})
	return found, err
}

// FirstUntaggedUse returns the first block after a given one in which a payload without a tag has run for some parties, or has
// proposed to change their contracts, or voted on that. It returns 0 if there is none.
func (l *Ledger) FirstUntaggedUse(parties []string, after uint64) (uint64, error) {
	return l.firstUntaggedUse(parties, after, false)
}

// HasUntaggedEffect is like FirstUntaggedUse, but leaves out the changes that were not approved. A member outside the group can
// propose those at any time.
func (l *Ledger) HasUntaggedEffect(parties []string, after uint64) (bool, error) {
	first, err := l.firstUntaggedUse(parties, after, true)
	return first != 0, err
}

func (l *Ledger) firstUntaggedUse(parties []string, after uint64, onlyApproved bool) (first uint64, err error) {
	markers, err := untaggedMarkers(l.Store.Db, wire.PartiesHash(parties), after, math.MaxUint64, 1)
	if len(markers) > 0 {
		first = markers[0].Block()
	}
	l.lock.RLock()
	defer l.lock.RUnlock()
	for address, p := range l.Extensions {
		if p.IsTagged || !p.Concerns(parties) {
			continue
		}
		outcome, slotErr := statedb.NewState(l.Store.Db, l.Head.Number).Slot(address, statedb.OutcomeSlot)
		if err = errors.Join(err, slotErr); onlyApproved && outcome != statedb.Approved {
			continue
		}
		for until := l.Head.Number; until > after && err == nil; until-- { // each block that changed the proposal's account
			if _, until, err = statedb.VersionAt(l.Store.Db, statedb.Key(statedb.DigestKey, address[:]), until); until <= after {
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
	if _, err := x.Store.Load(statedb.Key(statedb.UntaggedUntilKey), &last); err != nil {
		return err
	}
	return statedb.Each(x.Store.Db, statedb.Key(statedb.BlockKey), statedb.Key(statedb.BlockKey, wire.Number(last+1)), func(at, value []byte) (bool, error) {
		var found statedb.StoredBlock
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		block, batch := binary.BigEndian.Uint64(at[1:]), x.Store.Db.NewBatch()
		defer batch.Close()
		groups, err := x.groupsOf(ctx, block, found.Receipts)
		if err != nil {
			return false, err
		}
		for _, receipt := range found.Receipts {
			if group, ok := groups[receipt.Transaction]; ok {
				statedb.IndexUntagged(batch, group, block, receipt)
			}
		}
		return true, errors.Join(statedb.Save(batch, statedb.Key(statedb.UntaggedUntilKey), block, nil), batch.Commit(pebble.NoSync))
	})
}

// groupsOf returns the groups of a block's receipts, by marker. A call that succeeded had its contract's parties, so only other
// transactions need their payloads, which take much longer to read.
func (x *Executor) groupsOf(ctx context.Context, block uint64, receipts []*wire.Receipt) (map[common.Hash]common.Hash, error) {
	groups := map[common.Hash]common.Hash{}
	for _, receipt := range receipts {
		address, state := receipt.To, statedb.NewState(x.Store.Db, block-1)
		if address == nil {
			address, state.Block = receipt.Contract, block
		}
		if address != nil && receipt.Status == types.ReceiptStatusSuccessful && receipt.GasUsed != params.TxGas {
			if contract, err := state.Account(*address); err != nil {
				return nil, err
			} else if contract != nil {
				groups[receipt.Transaction] = contract.Parties
			}
		}
	}
	if len(groups) == len(receipts) {
		return groups, nil
	}
	blocks, err := x.Chain.Fetch(ctx, []uint64{block})
	if err != nil {
		return nil, err
	}
	for _, c := range blocks[0].Candidates {
		if t := c.Untagged(); t != nil {
			groups[c.Tx.Hash()] = wire.PartiesHash(t.Parties)
		}
	}
	return groups, nil
}
