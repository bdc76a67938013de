package main

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"
)

// runWithin is how long a request waits for the private transactions of a block.
var runWithin = 2 * time.Second

// reach returns the number of a block whose private transactions have run. Without a block it is the last one that geth has:
// a client that has seen a block can read what happened in it.
func (o *ownAnswers) reach(ctx context.Context, block *rpc.BlockNumberOrHash) (uint64, error) {
	number, err := o.number(ctx, block)
	if err != nil {
		return 0, err
	}
	return number, o.waitFor(ctx, number)
}

// waitFor waits until the private transactions of a block have run.
func (o *ownAnswers) waitFor(ctx context.Context, number uint64) error {
	ctx, cancel := context.WithTimeout(ctx, runWithin)
	defer cancel()
	err := o.Wait(ctx, number)
	if err != nil && ctx.Err() != nil {
		status := o.Status()
		if status.Problem != "" {
			return errorf(codeServer, "private transactions stopped at block %d: %s", status.Block, status.Problem)
		}
		return errorf(codeServer, "private transactions have run up to block %d of %d: try again in a moment", status.Block, number)
	}
	return err
}

// number returns the number of a block as clients name it.
func (o *ownAnswers) number(ctx context.Context, block *rpc.BlockNumberOrHash) (uint64, error) {
	var header *struct{ Number hexutil.Uint64 }
	if block == nil {
		return o.head(ctx)
	}
	if hash, isHash := block.Hash(); isHash {
		if err := o.geth.call(ctx, &header, "eth_getHeaderByHash", hash); err != nil {
			return 0, err
		}
	} else {
		switch number, _ := block.Number(); {
		case number == rpc.LatestBlockNumber || number == rpc.PendingBlockNumber:
			return o.head(ctx)
		case number == rpc.EarliestBlockNumber:
			return 0, nil
		case number >= 0 && uint64(number) <= o.Block():
			return uint64(number), nil
		default:
			if err := o.geth.call(ctx, &header, "eth_getHeaderByNumber", number); err != nil {
				return 0, err
			}
		}
	}
	if header == nil {
		return 0, errorf(codeServer, "header not found") // in geth's words
	}
	return uint64(header.Number), nil
}

func (o *ownAnswers) head(ctx context.Context) (uint64, error) {
	var number hexutil.Uint64
	err := o.geth.call(ctx, &number, "eth_blockNumber")
	return uint64(number), err
}
