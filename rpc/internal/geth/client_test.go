package geth_test

import (
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

func TestSlowRequestsAreNotBatchable(t *testing.T) {
	for _, req := range []*jsonrpc.Request{
		{Method: "eth_call"}, {Method: "eth_getLogs"}, {Method: "eth_sendRawTransactionSync"},
		{Method: "eth_fillTransaction", Params: []byte(`[{"gas":null}]`)},
		{Method: "eth_getBalance", Params: []byte(`["0x1","pending"]`)},
		{Method: "eth_chainId", ID: []byte(strings.Repeat("x", 4097))},
	} {
		if geth.IsBatchable(req) {
			t.Error(req.Method)
		}
	}
}
