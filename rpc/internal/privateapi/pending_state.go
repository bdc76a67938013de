package privateapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The block "pending" is the latest one, followed by the markers in the outbox whose payloads this node has.

// maxPendingMarkers is about as many as a block has room for.
const maxPendingMarkers = 1000

// pendingState has the markers that have run on the latest block so far. Some libraries ask about the pending block before each
// transaction, and must not make all earlier ones run again.
type pendingState struct {
	turn    chan struct{}   // has an element while a request uses the other fields
	moved   <-chan struct{} // of the ledger, whose next change makes the view outdated
	markers []common.Hash
	view    ledger.View
}

func isPending(block *rpc.BlockNumberOrHash) bool {
	return block != nil && block.BlockNumber != nil && *block.BlockNumber == rpc.PendingBlockNumber
}

// enterState is like enter for a request that reads the state of contracts, which can be the pending one.
func (api *API) enterState(ctx context.Context, block *rpc.BlockNumberOrHash, contracts ...common.Address) (*ledger.View, error) {
	scope := ledger.Scope{Addresses: contracts, ReadsState: true}
	view, err := api.enter(ctx, block, scope)
	if !isPending(block) || unlessPublic(view, err) != nil {
		return view, err
	}
	view, pendingErr := api.pendingView(ctx)
	if pendingErr != nil {
		return nil, cmp.Or(err, pendingErr) // public addresses do not depend on the executor
	}
	if _, err = api.enterAtURL(ctx, view.Block, scope, api.Patience); err != ledger.ErrPublic {
		return view, err
	}
	for _, contract := range contracts { // a pending transaction may create it
		if nonce, err := view.Nonce(contract, view.Block); nonce > 0 || err != nil {
			return view, err
		}
	}
	return nil, ledger.ErrPublic
}

// hasPendingContract reports whether a request is about the pending block, and that has a private contract at an address.
func (api *API) hasPendingContract(ctx context.Context, block *rpc.BlockNumberOrHash, address common.Address) bool {
	if !isPending(block) || api.isSurelyPublic(ctx, address) {
		return false
	}
	_, err := api.enterState(ctx, block, address)
	return err == nil
}

func (api *API) pendingView(ctx context.Context) (*ledger.View, error) {
	if _, err := api.enter(ctx, nil, lists); err != nil { // requests wait for the executor together, and not in turn
		return nil, err
	}
	p := &api.pending
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	block, markers, err := api.outbox.RunnableTo(ctx, wire.MarkerAddress)
	if err != nil {
		return nil, err
	}
	view, err := api.gate.Enter(ctx, block, lists, api.Patience)
	if err != nil {
		return nil, err
	}
	moved, hashes := api.Moved(), make([]common.Hash, min(len(markers), maxPendingMarkers))
	for i := range hashes {
		hashes[i] = markers[i].Hash
	}
	markers = markers[:len(hashes)]
	if known := len(p.markers); p.moved == moved && p.view.Block == block && slices.Equal(p.markers, hashes[:min(known, len(hashes))]) {
		if *view, markers = p.view, markers[known:]; len(markers) == 0 {
			return view, nil
		}
	}
	txs := make([]*types.Transaction, len(markers))
	for i, marker := range markers {
		if txs[i], err = marker.Decode(); err != nil {
			return nil, err
		}
	}
	if view.Readers, err = view.WithPending(ctx, block, txs); err != nil {
		return nil, err
	}
	p.moved, p.markers, p.view = moved, hashes, *view
	return view, nil
}
