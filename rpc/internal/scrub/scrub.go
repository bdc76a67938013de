// Package scrub reads a node's old blocks and database files, so that damage is found before somebody needs them. The node
// program decides what to read, and how fast (src/quorumkit/duties).
package scrub

import (
	"context"
	"path/filepath"
	"strings"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// Register adds two methods to the node's socket. The secret, if there is one, opens the files in privateState.
func Register(table *methods.Table, client *geth.Client, privateState string, secret []byte) {
	table.Add("quorumkit_checkBlocks", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		var from, first uint64
		return func(ctx context.Context) (any, error) { return checkBlocks(ctx, client, from, first) }, req.DecodeParams(&from, &first)
	}})
	table.Add("quorumkit_checkFile", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		var f file
		if err := req.DecodeParams(&f.path, &f.written); err != nil {
			return nil, err
		}
		if strings.HasPrefix(filepath.Dir(f.path), privateState) { // or its journal
			f.secret = secret
		}
		return func(ctx context.Context) (any, error) { return f.damage(ctx) }, nil
	}})
}
