package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"quorumkit.invalid/rpc/internal/filler"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// fill runs `quorumkit-rpc fill CHAINDATA BLOCKS`. The node program shows its lines as the node's progress.
func fill(ctx context.Context, args []string) error {
	if len(args) != 2 {
		return errors.New("usage: quorumkit-rpc fill CHAINDATA BLOCKS")
	}
	last, err := strconv.ParseUint(args[1], 10, 63)
	if err != nil {
		return err
	}
	return filler.Fill(ctx, args[0], last, func(done uint64) { fmt.Printf("INFO writing filler blocks: %d of %d\n", done, last) })
}

// guardFillerBlocks keeps clients from reading the state of filler blocks, if the chain has any.
func guardFillerBlocks(ctx context.Context, client *geth.Client, table *methods.Table) error {
	last, err := filler.LastOf(ctx, client.Call)
	if last == 0 {
		return err
	}
	for name := range filler.BlockParams {
		table.Add(name, methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
			return nil, filler.RefuseOldState(req, last)
		}})
	}
	return nil
}
