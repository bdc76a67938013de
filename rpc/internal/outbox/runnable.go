package outbox

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
)

// A Runnable is a transaction that a next block can take. Most readers have seen it before, so it is decoded only on demand.
type Runnable struct {
	Hash   common.Hash
	Decode func() (*types.Transaction, error)
}

// RunnableTo returns geth's newest block, and the transactions to an address that can follow it, in the order of their arrival.
// They include the peers'.
func (o *Outbox) RunnableTo(ctx context.Context, to common.Address) (block uint64, found []Runnable, err error) {
	// The outbox is read first, as a transaction leaves it only after its block.
	entries := o.snapshot(func(e *entry) bool { return e.call.To != nil && *e.call.To == to && e.size() > 0 })
	slices.SortFunc(entries, func(a, b *entry) int { return cmp.Compare(a.Nonce, b.Nonce) })
	byAccount := map[common.Address][]*entry{}
	for _, e := range entries {
		byAccount[e.From] = append(byAccount[e.From], e)
	}
	if block, err = o.geth.BlockNumber(ctx); err != nil {
		return 0, nil, err
	}
	accounts, runnable := slices.Collect(maps.Keys(byAccount)), entries[:0]
	used, errs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, hexutil.Uint64(block))
	pooled, moreErrs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, "pending")
	for i, account := range accounts {
		gap, all := o.skipKept(account, uint64(max(used[i], pooled[i]))), byAccount[account]
		for n, e := range all {
			if n > 0 && e.arrived.Before(all[n-1].arrived) { // it cannot overtake an earlier nonce
				e.arrived = all[n-1].arrived
			}
			if uint64(used[i]) <= e.Nonce && e.Nonce < gap {
				runnable = append(runnable, e)
			}
		}
	}
	slices.SortStableFunc(runnable, func(a, b *entry) int { return a.arrived.Compare(b.arrived) })
	for _, e := range runnable {
		found = append(found, Runnable{e.Hash, e.decode})
	}
	return block, found, cmp.Or(append(errs, moreErrs...)...)
}
