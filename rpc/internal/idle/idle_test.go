package idle

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// sleep writes the file of a chain whose latest block has that age, on a machine whose clock is an hour slow.
func sleep(t *testing.T, clock Clock, age int64) {
	content := fmt.Sprintf(`{"block_time": %d, "clock_offset": 3600.0}`, time.Now().Unix()+3600-age)
	if err := os.WriteFile(string(clock), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestNowIsTheValidatorsTimeOnceTheBlockIsOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // time stands still, so a new block stays new
		clock := Clock(filepath.Join(t.TempDir(), "idle.json"))
		if _, ok := clock.Now(); ok {
			t.Error("the chain does not sleep")
		}
		sleep(t, clock, 0)
		if _, ok := clock.Now(); ok {
			t.Error("the block is new")
		}
		sleep(t, clock, 30)
		if now, ok := clock.Now(); !ok || time.Until(time.Unix(int64(now), 0)).Round(time.Minute) != time.Hour {
			t.Error(now, ok)
		}
	})
}

func TestOnlyRequestsAtTheLatestBlockGetThePresentTime(t *testing.T) {
	clock, fake := Clock(filepath.Join(t.TempDir(), "idle.json")), rpctest.StartGeth(t)
	client := geth.NewClient(fake.Path)
	table := methods.NewTable(client, false)
	clock.Register(table, client)
	port := rpctest.Serve(t, rpctest.Config(table))
	sleep(t, clock, 30)

	for _, each := range []struct{ method, params, want string }{
		{"eth_call", `[{}]`, `[{},"latest",null,{"time":"0x`},
		{"eth_call", `[{},"pending",{"0x01":{}}]`, `[{},"pending",{"0x01":{}},{"time":"0x`},
		{"eth_call", `[{},"0x5"]`, `[{},"0x5"]`},
		{"eth_call", `[{},{"blockHash":"0x05"}]`, `[{},{"blockHash":"0x05"}]`},
		{"eth_call", `[{},"latest",null,{"time":"0x1"}]`, `[{},"latest",null,{"time":"0x1"}]`},
		{"debug_traceCall", `[{},"latest"]`, `[{},"latest",{"blockOverrides":{"time":"0x`},
		{"debug_traceCall", `[{},"latest",{"a":1,"blockOverrides":null}]`, `[{},"latest",{"a":1,"blockOverrides":{"time":"0x`},
		{"debug_traceCall", `[{},"latest",{"BlockOverrides":{}}]`, `[{},"latest",{"BlockOverrides":{}}]`},
		{"debug_traceCall", `[{},"latest",{"txIndex":"0x0"}]`, `[{},"latest",{"txIndex":"0x0"}]`},
		{"debug_traceCall", `[{},"0x5"]`, `[{},"0x5"]`},
		{"eth_createAccessList", `[{}]`, `[{},"pending",null]`},
		{"eth_createAccessList", `[{},"0x5"]`, `[{},"0x5"]`},
	} {
		request := &jsonrpc.Request{Version: "2.0", ID: json.RawMessage("1"), Method: each.method, Params: json.RawMessage(each.params)}
		table.Answer(t.Context(), request, []string{"eth", "debug"})
		if sent := fake.ParamsOf(each.method); !strings.HasPrefix(sent[len(sent)-1], each.want) {
			t.Errorf("%s %s: geth got %s", each.method, each.params, sent[len(sent)-1])
		}
	}

	rpctest.Call(t, port, "eth_fillTransaction", `[{"gas":"0x1"}]`)
	rpctest.Call(t, port, "eth_fillTransaction", `[{}]`)
	if got := strings.Join(fake.ParamsOf("eth_fillTransaction"), " "); got != `[{"gas":"0x1"}] [{"gas":"eth_estimateGas"}]` {
		t.Error(got)
	}
	if sent := fake.ParamsOf("eth_estimateGas"); len(sent) != 1 || !strings.Contains(sent[0], `{"time":"0x`) {
		t.Error(sent)
	}
}
