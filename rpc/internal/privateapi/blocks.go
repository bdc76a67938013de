package privateapi

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// executionTimeout is how long a request waits for the private transactions of a block.
var executionTimeout = 2 * time.Second

var errFetching = jsonrpc.Errorf(jsonrpc.CodeServer,
	"this node is behind with its private contracts, and fetches transactions from the other parties: try again in a moment")

// checkSynced returns an error if the node stays syncing. A request calls it before it answers that something does not exist.
func (api *API) checkSynced(ctx context.Context) (err error) {
	if api.IsSyncing() {
		_, err = api.executedBlock(ctx, nil)
	}
	return err
}

// executedBlock waits until the private transactions of a block have run, and returns its number. The default is geth's latest
// block, so that a client that has seen a block can read what happened in it.
func (api *API) executedBlock(ctx context.Context, block *rpc.BlockNumberOrHash) (uint64, error) {
	number, err := api.number(ctx, block)
	if err != nil {
		return 0, err
	}
	return number, api.waitFor(ctx, number)
}

// waitFor waits until the private transactions of a block have run, and the node knows all its contracts.
func (api *API) waitFor(ctx context.Context, number uint64) error {
	ctx, cancel := context.WithTimeout(ctx, executionTimeout)
	defer cancel()
	err := api.Wait(ctx, number)
	if err != nil && ctx.Err() != nil {
		status := api.Status()
		if status.Problem != "" {
			return jsonrpc.Errorf(jsonrpc.CodeServer, "private transactions stopped at block %d: %s", status.Block, status.Problem)
		}
		if status.Syncing && status.Block >= number {
			return errFetching
		}
		return jsonrpc.Errorf(jsonrpc.CodeServer, "private transactions have run up to block %d of %d: try again in a moment", status.Block, number)
	}
	return err
}

// number returns the number of a block as clients name it.
func (api *API) number(ctx context.Context, block *rpc.BlockNumberOrHash) (uint64, error) {
	var header *struct{ Number hexutil.Uint64 }
	if block == nil {
		return api.geth.BlockNumber(ctx)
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
			return api.geth.BlockNumber(ctx)
		case number == rpc.EarliestBlockNumber:
			return 0, nil
		case number >= 0 && uint64(number) <= api.Block():
			return uint64(number), nil
		default:
			if err := api.geth.Call(ctx, &header, "eth_getHeaderByNumber", number); err != nil {
				return 0, err
			}
		}
	}
	if header == nil {
		return 0, jsonrpc.Errorf(jsonrpc.CodeServer, "header not found") // geth's text
	}
	return uint64(header.Number), nil
}
