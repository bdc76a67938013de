package geth_test

import (
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestOldStateIsPromisedOnlyWhileGethIndexes(t *testing.T) {
	const missing, indexing = "state not available: historical state 0x12", `{"stateIndexRemaining":"0xc"}`
	for _, row := range []struct {
		message, syncing string
		isPromised       bool
	}{
		{missing, indexing, true},
		{missing, `{"stateIndexRemaining":"0x0"}`, false},
		{missing, "false", false},
		{"execution reverted: " + missing, indexing, false},
	} {
		fake := rpctest.StartGeth(t)
		fake.Results = func(method, _ string) string {
			if method == "eth_syncing" {
				return `"result":` + row.syncing
			}
			return `"error":{"code":-32000,"message":"` + row.message + `"}`
		}
		client := geth.NewClient(fake.Path)
		_, errs := geth.CallEach[any](t.Context(), client, "eth_getBalance", []string{"0x1", "0x2"}, "0x3")
		for _, err := range append(errs, client.Call(t.Context(), new(any), "eth_call", nil, "0x3")) {
			if err == nil || !strings.HasPrefix(err.Error(), row.message) || strings.Contains(err.Error(), "try again") != row.isPromised {
				t.Error(row, err)
			}
		}
	}
}
