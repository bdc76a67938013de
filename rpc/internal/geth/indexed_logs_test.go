package geth_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/logindex"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// fixedIndex finds the same blocks for every query.
type fixedIndex []logindex.Range

func (x fixedIndex) Search(context.Context, logindex.Range, []common.Address, [][]common.Hash) []logindex.Range {
	return x
}

func TestIndexLimitsTheBlocksThatGethReads(t *testing.T) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, params string) string {
		query := gjson.Get(params, "0")
		return map[string]string{
			"eth_blockNumber":       `"result":"0x9999"`,
			"eth_getHeaderByNumber": `"result":{"number":"0x9998"}`,
			"eth_newFilter":         `"result":"0xf"`,
			"eth_getLogs":           fmt.Sprintf(`"result":["%s-%s"]`, query.Get("fromBlock").Str, query.Get("toBlock").Str),
		}[method]
	}
	client := geth.NewClient(fake.Path)
	client.LogIndex = fixedIndex{{From: 1, To: 2}, {From: 0x20, To: 0x20}, {From: 0x100, To: 0x200}, {From: 0x300, To: 0x300}}
	table := methods.NewTable(client, true)
	table.IndexFilterLogs()
	expect := func(method, params, want string) {
		t.Helper()
		req, _ := jsonrpc.NewRequest(method, json.RawMessage(params))
		if got := string(table.Answer(t.Context(), req, []string{"eth"})); !strings.Contains(got, want) {
			t.Errorf("%s %s: got %s, want %s", method, params, got, want)
		}
	}
	const indexed = `["0x1-0x2","0x20-0x20","0x100-0x200","0x300-0x300",`
	expect("eth_getLogs", `{"fromBlock":"0x0","toBlock":"latest"}`, indexed+`"0x9999-latest"]`)
	expect("eth_getLogs", `{"fromBlock":"earliest","toBlock":"finalized"}`, indexed+`"0x9998-finalized"]`)
	expect("eth_getLogs", `{"fromBlock":"0x0","toBlock":"0x10"}`, `["0x0-0x10"]`)

	expect("eth_newFilter", `{"fromBlock":"0x0","toBlock":"0x5000"}`, "0xf")
	expect("eth_getFilterLogs", `"0xf"`, indexed+`"0x5000-0x5000"]`)
	expect("eth_uninstallFilter", `"0xf"`, "result")
	expect("eth_getFilterLogs", `"0xf"`, "eth_getFilterLogs") // the fake geth answers with the method's name
}
