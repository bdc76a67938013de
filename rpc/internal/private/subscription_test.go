package private

import (
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/subscription"
)

// TableAt is set by gate_test.go, as this package cannot import privateapi.
var TableAt func(t *testing.T, x *Node, geth, path string) *methods.Table

// subscribeAt returns the answer to eth_subscribe at a URL, and the events.
func (n *network) subscribeAt(x *Node, path, params string) (gjson.Result, chan gjson.Result) {
	events := make(chan gjson.Result, 100)
	set := subscription.NewSet(n.Context(), func(message []byte) error {
		events <- gjson.GetBytes(message, "params.result")
		return nil
	}, func(error) {})
	ctx, responded := set.NewContext()
	defer responded()
	req, _ := jsonrpc.NewRequest("eth_subscribe")
	req.Params = []byte(params)
	return gjson.ParseBytes(TableAt(n.T, x, n.geth, path).Answer(ctx, req, []string{"eth"})), events
}

// The marker of a call that reverts has a successful public receipt.
func TestSubscribedReceiptsAreThoseOfRequests(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
	_, logging := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0), "B")
	c.commit(c.all()...)
	streams := map[string]chan gjson.Result{}
	for _, path := range []string{"/", "/ordered", c.groupAt(a, ab).Path()} {
		var answer gjson.Result
		if answer, streams[path] = c.subscribeAt(a, path, `["transactionReceipts",{}]`); answer.Get("error").Exists() {
			t.Fatal(path, answer.Raw)
		}
	}
	c.private(a, 0, &reverting, []byte{1}, "B")
	c.private(a, 0, &logging, []byte{1}, "B")
	block := c.commit(c.all()...)
	for path, events := range streams {
		asked := OpenPort(t, a, c.geth, path)("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block)).Get("result")
		for event := (gjson.Result{}); event.Get("0.blockNumber").Str != asked.Get("0.blockNumber").Str; {
			select {
			case event = <-events:
			case <-time.After(rpctest.Patience):
				t.Fatal("no event at", path)
			}
			const fields = "#.[status,logs.#.logIndex]"
			if event.Get("0.blockNumber").Str == asked.Get("0.blockNumber").Str && (event.Get(fields).Raw != asked.Get(fields).Raw || event.Get("0.status").Str != "0x0") {
				t.Errorf("%s pushes %s, and answers %s", path, event.Get(fields).Raw, asked.Get(fields).Raw)
			}
		}
	}
}
