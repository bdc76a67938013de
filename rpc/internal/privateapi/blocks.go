package privateapi

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// lists is the scope of a request that reads no results, only which contracts, groups and changes the node has.
var lists ledger.Scope

func addresses(list ...common.Address) ledger.Scope { return ledger.Scope{Addresses: list} }

// enter passes the gate for a block as clients name it. The default is geth's latest block, so that a client that has seen a block
// can read what happened in it.
func (api *API) enter(ctx context.Context, block *rpc.BlockNumberOrHash, scope ledger.Scope) (*ledger.View, error) {
	number, err := api.number(ctx, block)
	if err != nil {
		return nil, err
	}
	return api.enterAtURL(ctx, number, scope, api.Patience)
}

// passPublic leaves a request to geth if the gate has found it public.
func passPublic(err error) error {
	if err == ledger.ErrPublic {
		return methods.ErrPass
	}
	return err
}

// unlessPublic returns the gate's error if that is a refusal or a failure.
func unlessPublic(_ *ledger.View, err error) error {
	if err == ledger.ErrPublic {
		return nil
	}
	return err
}

// hasNotRun reports whether the gate has refused because the executor has not reached a block.
func hasNotRun(err error) bool {
	reason := ledger.ReasonOf(err)
	return reason == ledger.ReasonSyncing || reason == ledger.ReasonFailed
}

// ifLost returns the gate's error if the node will never have the answer, and otherwise nil.
func ifLost(err error) error {
	if ledger.ReasonOf(err) == ledger.ReasonNoHistory {
		return err
	}
	return nil
}

// namesOfLatest has the names of the latest block. Not every consensus has the last two.
var namesOfLatest = []rpc.BlockNumber{rpc.LatestBlockNumber, rpc.SafeBlockNumber, rpc.FinalizedBlockNumber}

// latest returns the number of the latest block. It never goes back during a repair, or a request that waits at the gate for the end
// of that would be answered from an old block.
func (api *API) latest(ctx context.Context) (uint64, error) {
	reached := api.Reached()
	head, err := api.geth.BlockNumber(ctx)
	return max(head, reached), err
}

// number returns the number of a block as clients name it.
func (api *API) number(ctx context.Context, block *rpc.BlockNumberOrHash) (uint64, error) {
	var header *struct{ Number hexutil.Uint64 }
	var least uint64
	if block == nil {
		return api.latest(ctx)
	}
	if hash, isHash := block.Hash(); isHash {
		if err := api.geth.Call(ctx, &header, "eth_getHeaderByHash", hash); err != nil {
			return 0, err
		} else if header == nil {
			return 0, jsonrpc.Errorf(jsonrpc.CodeServer, "header for hash not found") // geth's text
		}
	} else {
		switch number, _ := block.Number(); {
		case number == rpc.LatestBlockNumber || number == rpc.PendingBlockNumber:
			return api.latest(ctx)
		case number == rpc.EarliestBlockNumber:
			return 0, nil
		case number >= 0 && uint64(number) <= api.Block():
			return uint64(number), nil
		default:
			if slices.Contains(namesOfLatest, number) {
				least = api.Reached()
			}
			if err := api.geth.Call(ctx, &header, "eth_getHeaderByNumber", number); err != nil {
				return 0, err
			}
		}
	}
	if header == nil {
		return 0, jsonrpc.Errorf(jsonrpc.CodeServer, "header not found") // geth's text
	}
	return max(least, uint64(header.Number)), nil
}
