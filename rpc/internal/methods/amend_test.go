package methods

import (
	"context"
	"strings"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

func TestBlockWithoutItsPrivatePartIsNotReturnedAfterTheDeadline(t *testing.T) {
	table := NewTable(nil, false)
	req, _ := jsonrpc.NewRequest("eth_getBlockByNumber", "0x1", true)
	show := func(context.Context, *jsonrpc.Request, []byte, time.Time) []byte {
		return req.Response("with private logs", nil)
	}
	table.Add(req.Method, Method{Amend: show, Private: true})
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if got := table.amend(ctx, req, req.Response("geth's block", nil), time.Now()); !strings.Contains(string(got), "timed out") {
		t.Errorf("%s", got)
	}
}
