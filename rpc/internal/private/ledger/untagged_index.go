package ledger

import (
	"cmp"
	"context"
	"errors"
	"math"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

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
	markers, err := l.Store.UntaggedMarkers(wire.PartiesHash(parties), after, math.MaxUint64, 1)
	if len(markers) > 0 {
		first = markers[0].Block()
	}
	l.lock.RLock()
	defer l.lock.RUnlock()
	for address, p := range l.Extensions {
		if p.IsTagged || !p.Concerns(parties) {
			continue
		}
		outcome, slotErr := l.Store.StateAt(l.Head.Number).Slot(address, statedb.OutcomeSlot)
		if err = errors.Join(err, slotErr); onlyApproved && outcome != statedb.Approved {
			continue
		}
		for until := l.Head.Number; until > after && err == nil; until-- { // each block that changed the proposal's account
			if _, until, err = l.Store.DigestAt(address, until); until <= after {
				break
			}
			first = min(cmp.Or(first, until), until)
		}
	}
	return first, err
}

// completeUntaggedIndex adds the blocks that a release without the index has run.
func (x *Executor) completeUntaggedIndex(ctx context.Context) error {
	return x.Store.CompleteUntaggedIndex(func(block uint64, receipts []*wire.Receipt) (map[common.Hash]common.Hash, error) {
		return x.groupsOf(ctx, block, receipts)
	})
}

// groupsOf returns the groups of a block's receipts, by marker. A call that succeeded had its contract's parties, so only other
// transactions need their payloads, which take much longer to read.
func (x *Executor) groupsOf(ctx context.Context, block uint64, receipts []*wire.Receipt) (map[common.Hash]common.Hash, error) {
	groups := map[common.Hash]common.Hash{}
	for _, receipt := range receipts {
		address, state := receipt.To, x.Store.StateAt(block-1)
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
