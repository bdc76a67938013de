package privateapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// blockWith returns a block with one transaction.
func blockWith(number string, input []byte) string {
	bloom, _ := types.Bloom{}.MarshalText()
	const format = `{"number":"%s","hash":"0x01","gasUsed":"0x1","logsBloom":"%s","transactions":[{"input":"%v"}]}`
	return fmt.Sprintf(format, number, bloom, hexutil.Bytes(input))
}

// servingBlocks starts a node whose blocks each have a transaction with this input. It returns a function that asks a URL.
func servingBlocks(t *testing.T, input []byte) (*fakeExecutor, func(path, method, params string) string) {
	fake, x, port := servingPrivate(t)
	others := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_getBlockByNumber" {
			return `"result":` + blockWith(strings.Replace(gjson.Get(params, "0").Str, "latest", "0x9", 1), input)
		}
		return others(method, params)
	}
	return x, func(path, method, params string) string {
		_, text := rpctest.Post(t, port.URL+path, rpctest.Request(1, method, params))
		return text
	}
}

func TestGroupsHeadIsTheLastBlockThatHasRun(t *testing.T) {
	x, ask := servingBlocks(t, payloadHash(0))
	x.run(7)
	for _, tc := range [][4]string{
		{"/", "eth_blockNumber", "[]", `"0x9"`},
		{groupPath, "eth_blockNumber", "[]", `"0x7"`},
		{"/private/node2", "eth_blockNumber", "[]", `"0x7"`},
		{groupPath, "eth_getBlockByNumber", `["latest",true]`, `"number":"0x7"`},
		{groupPath, "eth_getBlockByNumber", `["0x8",true]`, "up to block 7 of 8"},
	} {
		if text := ask(tc[0], tc[1], tc[2]); !strings.Contains(text, tc[3]) {
			t.Error(tc, text)
		}
	}
}

func TestGroupOffersNoBlockWhileOldEventsMayArrive(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(*fakeExecutor)
		isHeld  bool
	}{
		"syncing":                {func(x *fakeExecutor) { x.syncing = true }, true},
		"behind a party":         {func(x *fakeExecutor) { x.behind = keys[1:2] }, true},
		"behind another member":  {func(x *fakeExecutor) { x.behind = keys[2:] }, false},
		"own contract stopped":   {func(x *fakeExecutor) { x.movedTo, x.stopped = keys, []ledger.Stopped{{Contract: contract}} }, true},
		"other contract stopped": {func(x *fakeExecutor) { x.stopped = []ledger.Stopped{{Contract: contract}} }, false},
	} {
		x, ask := servingBlocks(t, payloadHash(0))
		tc.prepare(x)
		for method, params := range map[string]string{"eth_blockNumber": "[]", "eth_getBlockByNumber": `["0x5",true]`} {
			if text := ask(groupPath, method, params); gjson.Get(text, "error").Exists() != tc.isHeld {
				t.Error(name, text)
			}
			if text := ask("/", method, params); gjson.Get(text, "error").Exists() {
				t.Error(name, text)
			}
		}
	}
}

func TestPlainBloomAdmitsPrivateLogsThatAreNotKnownYet(t *testing.T) {
	for input, want := range map[string]types.Bloom{string(payloadHash(0)): anyLog, "public": {}} {
		x, ask := servingBlocks(t, []byte(input))
		x.run(8)
		if text := ask("/", "eth_getBlockByNumber", `["latest",true]`); gjson.Get(text, "result.logsBloom").Str != hexutil.Encode(want[:]) {
			t.Error(text)
		}
	}
}

func TestNewHeadWaitsForItsPrivateEvents(t *testing.T) {
	fake, x, port := servingPrivate(t)
	x.logs = []*types.Log{{Address: contract, BlockNumber: 10}}
	ws := rpctest.Dial(t, port.URL+groupPath)
	ws.Send(rpctest.Request(1, "eth_subscribe", `["newHeads"]`))
	fake.Notify(gjson.Parse(blockWith("0xa", nil)).Value())
	time.AfterFunc(5*patience, func() { x.run(10) })
	text, want := ws.Read(), bloomOf(x.logs)
	if x.Block() != 10 || gjson.Get(text, "params.result.logsBloom").Str != hexutil.Encode(want[:]) {
		t.Error(x.Block(), text)
	}
}
