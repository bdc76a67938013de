package privateapi

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/gorilla/websocket"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func logAt(block uint64, index uint, address common.Address) *types.Log {
	return &types.Log{Address: address, Topics: []common.Hash{}, BlockNumber: block, Index: index}
}

// withLogs has geth hold a public log in block 4 and one in block 9, and the executor a private one in 4 and one in 8.
func withLogs(fake *rpctest.FakeGeth, x *fakeExecutor) {
	others := fake.Results
	fake.Results = func(method, params string) string {
		switch method {
		case "eth_getLogs":
			from, _ := geth.ParseBlockNumber(gjson.Get(params, "0.fromBlock").Str)
			to, hasEnd := geth.ParseBlockNumber(gjson.Get(params, "0.toBlock").Str)
			logs := []*types.Log{}
			for _, block := range []uint64{4, 9} {
				if from <= block && (block <= to || !hasEnd) {
					logs = append(logs, logAt(block, 0, public))
				}
			}
			text, _ := json.Marshal(logs)
			return `"result":` + string(text)
		case "eth_newFilter":
			return `"result":"0xf1"`
		case "eth_uninstallFilter":
			return `"result":true`
		}
		return others(method, params)
	}
	x.logs = []*types.Log{logAt(4, 1<<20, contract), logAt(8, 1<<20, contract)}
}

// places returns the blocks and numbers of logs in an response.
func places(response string) (found []string) {
	var logs []struct{ BlockNumber, LogIndex string }
	json.Unmarshal([]byte(strings.TrimPrefix(response, `"result":`)), &logs)
	for _, tc := range logs {
		found = append(found, tc.BlockNumber+" "+tc.LogIndex)
	}
	return found
}

func TestPublicAndPrivateLogsAreMerged(t *testing.T) {
	fake, x, port := servingPrivate(t)
	withLogs(fake, x)
	all := []string{"0x4 0x0", "0x4 0x100000", "0x8 0x100000", "0x9 0x0"}
	if got := places(rpctest.Call(t, port, "eth_getLogs", `[{"fromBlock":"0x1","toBlock":"latest"}]`)); !slices.Equal(got, all) {
		t.Error(got)
	}
	if got := places(rpctest.Call(t, port, "eth_getLogs", `[{"fromBlock":"0x9","toBlock":"0x99"}]`)); !slices.Equal(got, all[3:]) {
		t.Error(got)
	}
	asked := `[{"address":"` + public.Hex() + `","fromBlock":"0x1","toBlock":"0x9"}]`
	if got := places(rpctest.Call(t, port, "eth_getLogs", asked)); len(got) != 2 || !slices.Contains(fake.ParamsOf("eth_getLogs"), asked) {
		t.Error("geth was not asked in the client's words:", got)
	}

	if response := rpctest.Call(t, port, "eth_newFilter", `[{"fromBlock":"0x1"}]`); response != `"result":"0xf1"` {
		t.Fatal(response)
	}
	if got := places(rpctest.Call(t, port, "eth_getFilterLogs", `["0xf1"]`)); !slices.Equal(got, all) {
		t.Error(got)
	}
	x.block, x.logs = 10, append(x.logs, logAt(10, 1<<20, contract))
	others := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return `"result":"0xa"`
		}
		return others(method, params)
	}
	for _, expected := range [][]string{{"0xa 0x100000"}, nil} {
		if got := places(rpctest.Call(t, port, "eth_getFilterChanges", `["0xf1"]`)); !slices.Equal(got, expected) {
			t.Error(got)
		}
	}
	if response := rpctest.Call(t, port, "eth_uninstallFilter", `["0xf1"]`); response != `"result":true` {
		t.Error(response)
	}
	if response := rpctest.Call(t, port, "eth_getFilterChanges", `["0xf1"]`); response != `"result":"eth_getFilterChanges"` {
		t.Error("it is geth's again:", response)
	}
}

func TestSubscriptionSendsPrivateLogs(t *testing.T) {
	fake, x, port := servingPrivate(t)
	withLogs(fake, x)
	// The executor is at block 3 of 7: it still has to run block 4, whose logs are older than the subscription.
	x.block = 3
	others := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return `"result":"0x7"`
		}
		return others(method, params)
	}
	ws := rpctest.Dial(t, port.URL)
	id := gjson.Get(ws.Send(rpctest.Request(1, "eth_subscribe", `["logs",{}]`)), "result").Str
	undone := logAt(8, 1<<20, contract)
	undone.Removed = true
	x.blocks <- statedb.Block{Number: 4, Receipts: []*wire.Receipt{{Logs: x.logs[:1]}}}
	for len(x.blocks) > 0 { // the subscription reads the executor's position before it takes a block
		time.Sleep(time.Millisecond)
	}
	x.run(10)
	x.blocks <- statedb.Block{Number: 8, Receipts: []*wire.Receipt{{Logs: x.logs[1:]}}}
	x.blocks <- statedb.Block{Number: 8, Receipts: []*wire.Receipt{{Logs: []*types.Log{undone}}}, Removed: true}
	x.blocks <- statedb.Block{Number: 8, Receipts: []*wire.Receipt{{Logs: x.logs[1:]}}}
	x.blocks <- statedb.Block{Number: 10}
	for _, part := range []string{`"blockNumber":"0x8"`, `"removed":true`, `"removed":false`, `"blockNumber":"0x9"`} {
		if text := ws.Read(); !strings.Contains(text, part) || !strings.Contains(text, id) || !strings.Contains(text, "eth_subscription") {
			t.Errorf("no %s in %s", part, text)
		}
	}
	ws.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":2,"method":"eth_unsubscribe","params":["`+id+`"]}`))
	if text := ws.Read(); !strings.Contains(text, `"id":2,"result":true`) {
		t.Error(text)
	}
	ws.WriteMessage(websocket.TextMessage, []byte(`{"jsonrpc":"2.0","id":3,"method":"eth_subscribe","params":["newHeads"]}`))
	if text := ws.Read(); !strings.Contains(text, `"result":"0x`) {
		t.Error("geth was not asked:", text)
	}
}

// atBlock makes geth's latest block settable.
func atBlock(fake *rpctest.FakeGeth, block uint64) *atomic.Uint64 {
	head, others := new(atomic.Uint64), fake.Results
	head.Store(block)
	fake.Results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return fmt.Sprintf(`"result":"%#x"`, head.Load())
		}
		return others(method, params)
	}
	return head
}

func TestPublicLogsContinueWhileExecutorIsStuck(t *testing.T) {
	fake, x, port := servingPrivate(t)
	withLogs(fake, x)
	head := atBlock(fake, 7)
	x.run(7)
	ws := rpctest.Dial(t, port.URL)
	ws.Send(rpctest.Request(1, "eth_subscribe", `["logs",{}]`))
	rpctest.Call(t, port, "eth_newFilter", `[{}]`)

	head.Store(9)
	fake.Notify("head")
	if text := ws.Read(); gjson.Get(text, "params.result.blockNumber").Str != "0x9" {
		t.Error(text)
	}
	if got := places(rpctest.Call(t, port, "eth_getFilterChanges", `["0xf1"]`)); !slices.Equal(got, []string{"0x9 0x0"}) {
		t.Error(got)
	}
	if got := rpctest.Call(t, port, "eth_getCode", fmt.Sprintf(`["%v"]`, alice)); got != `"result":"0x"` {
		t.Error("the code of a public account:", got)
	}

	x.run(9)
	x.blocks <- statedb.Block{Number: 8, Receipts: []*wire.Receipt{{Logs: x.logs[1:]}}}
	if text := ws.Read(); gjson.Get(text, "params.result.blockNumber").Str != "0x8" {
		t.Error(text)
	}
	if got := places(rpctest.Call(t, port, "eth_getFilterChanges", `["0xf1"]`)); !slices.Equal(got, []string{"0x8 0x100000"}) {
		t.Error(got)
	}
}

func TestSubscriptionKeepsToItsRange(t *testing.T) {
	fake, x, port := servingPrivate(t)
	withLogs(fake, x)
	head := atBlock(fake, 1)
	ws := rpctest.Dial(t, port.URL)
	ws.Send(rpctest.Request(1, "eth_subscribe", `["logs",{"fromBlock":"0x5","toBlock":"0x8"}]`))
	head.Store(9)
	fake.Notify("head")
	if text := ws.Read(); gjson.Get(text, "params.result.blockNumber").Str != "0x8" {
		t.Error(text)
	}
	if text := ws.Send(rpctest.Request(2, "eth_a", "[]")); !strings.Contains(text, `"id":2`) {
		t.Error("a log from outside the range:", text)
	}
}

func TestOrderedFilterWaitsForPrivateLogsAndLosesNone(t *testing.T) {
	fake, x, port := servingPrivate(t)
	withLogs(fake, x)
	head := atBlock(fake, 3)
	x.run(3)
	ask := func(method, params string) []string {
		_, text := rpctest.Post(t, port.URL+orderedPath, rpctest.Request(1, method, params))
		return places(gjson.Get(text, "result").Raw)
	}
	ask("eth_newFilter", `[{}]`)
	head.Store(9)
	for _, step := range []struct {
		executed uint64
		want     []string
	}{{3, nil}, {8, []string{"0x4 0x0", "0x4 0x1", "0x8 0x0"}}, {9, []string{"0x9 0x0"}}, {9, nil}} {
		x.run(step.executed)
		if got := ask("eth_getFilterChanges", `["0xf1"]`); !slices.Equal(got, step.want) {
			t.Error(step, got)
		}
	}
}

func (*fakeExecutor) HasStoppedGroup() bool           { return false }
func (*fakeExecutor) LostBlocks() []ledger.LostBlocks { return nil }
