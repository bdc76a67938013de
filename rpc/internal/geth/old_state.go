package geth

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	noOldState = "state not available: historical state"
	// maxErrorSize is more than that error needs. Longer responses are not searched.
	maxErrorSize = 1024
)

// explainOldState adds to geth's error for an old state that geth is still indexing, if it is. geth has the same error for a
// state that is gone. It begins to index a new chain only after a minute (triedb/pathdb/history_indexer_state.go), and has
// only the last 128 states until then, which blocks on demand pass within seconds.
func (c *Client) explainOldState(ctx context.Context, req *jsonrpc.Request, response []byte) []byte {
	if len(response) > maxErrorSize || !bytes.Contains(response, []byte(noOldState)) || req.Method == "eth_syncing" {
		return response
	}
	var refusal *jsonrpc.Error
	if !errors.As(jsonrpc.DecodeResult(response, new(any)), &refusal) || !strings.HasPrefix(refusal.Message, noOldState) {
		return response
	}
	var progress struct{ StateIndexRemaining hexutil.Uint64 }
	if c.Call(ctx, &progress, "eth_syncing") != nil || progress.StateIndexRemaining == 0 { // the result false is an error here
		return response
	}
	refusal.Message += "; the node is still indexing its old states, and serves them afterwards: try again in a minute"
	return req.Response(nil, refusal)
}
