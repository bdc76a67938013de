package idle

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/geth"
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
}

func TestOnlyRequestsAtTheLatestBlockGetThePresentTime(t *testing.T) {
	clock, fake := Clock(filepath.Join(t.TempDir(), "idle.json")), rpctest.StartGeth(t)
	client := geth.NewClient(fake.Path)
	table := methods.NewTable(client, false)
	clock.Register(table, client)
	port := rpctest.Serve(t, rpctest.Config(table))
	sleep(t, clock, 30)

	for params, want := range map[string]string{
		`[{}]`:                              `[{},"latest",null,{"time":"0x`,
		`[{},"pending",{"0x01":{}}]`:        `[{},"pending",{"0x01":{}},{"time":"0x`,
		`[{},"0x5"]`:                        `[{},"0x5"]`,
		`[{},{"blockHash":"0x05"}]`:         `[{},{"blockHash":"0x05"}]`,
		`[{},"latest",null,{"time":"0x1"}]`: `[{},"latest",null,{"time":"0x1"}]`,
	} {
		rpctest.Call(t, port, "eth_call", params)
		if sent := fake.ParamsOf("eth_call"); !strings.HasPrefix(sent[len(sent)-1], want) {
			t.Errorf("%s: geth got %s", params, sent[len(sent)-1])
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
