package geth_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// gethWithLogs starts a geth with one log in each block. onQuery runs at each query for logs.
func gethWithLogs(t *testing.T, head uint64, onQuery func()) (*rpctest.FakeGeth, *geth.Client) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, params string) string {
		if method == "eth_blockNumber" {
			return fmt.Sprintf(`"result":"%#x"`, head)
		}
		from, _ := geth.ParseBlockNumber(gjson.Get(params, "0.fromBlock").Str)
		to, ok := geth.ParseBlockNumber(gjson.Get(params, "0.toBlock").Str)
		if !ok {
			to = head
		}
		onQuery()
		return fmt.Sprintf(`"result":[%s"%d to %d"]`, strings.Repeat("0,", int(to-from)), from, to)
	}
	return fake, geth.NewClient(fake.Path)
}

func getLogs(from, to string) *jsonrpc.Request {
	params := fmt.Sprintf(`[{"fromBlock":"%s","toBlock":%s,"topics":[["0x1"],null]}]`, from, to)
	return &jsonrpc.Request{Method: "eth_getLogs", Params: json.RawMessage(params)}
}

func TestLongRangeIsReadInPages(t *testing.T) {
	fake, client := gethWithLogs(t, 9999, func() {})
	for _, tc := range []struct {
		from, to string
		logs     int
		paged    bool
	}{
		{"0x0", `"latest"`, 10_000, true},
		{"earliest", `null`, 10_000, true},
		{"0x1", `"0x3e9"`, 1001, true},
		{"0x1", `"0x3e8"`, 1000, false},
		{"0x270f", `"latest"`, 1, false},
		{"0x0", `"finalized"`, 10_000, false},
	} {
		before := len(fake.ParamsOf("eth_getLogs"))
		if logs, err := client.GetLogs(t.Context(), getLogs(tc.from, tc.to)); err != nil || len(logs) != tc.logs {
			t.Error(tc, len(logs), err)
		}
		sent := fake.ParamsOf("eth_getLogs")[before:]
		if (len(sent) > 1) != tc.paged || !strings.Contains(sent[len(sent)-1], `"toBlock":`+tc.to) {
			t.Error(tc, sent)
		}
	}
}

func TestRangeLimit(t *testing.T) {
	fake, client := gethWithLogs(t, 9999, func() {})
	client.RangeLimit = 10
	if client.IsLongLogQuery(getLogs("0x0", `"latest"`)) {
		t.Error("a client's query would evade the limit")
	}
	// Filters read their backlog in pages within the limit.
	logs, err := client.Logs(t.Context(), map[string]any{"toBlock": "0x19"}, 1, 25)
	if sent := fake.ParamsOf("eth_getLogs"); err != nil || len(logs) != 25 || len(sent) != 3 {
		t.Error(len(logs), err, sent)
	}
}

func TestPagingStopsWhenClientLeaves(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	fake, client := gethWithLogs(t, 1_000_000, cancel)
	client.GetLogs(ctx, getLogs("0x0", `"latest"`))
	if sent := fake.ParamsOf("eth_getLogs"); len(sent) != 1 {
		t.Error(sent)
	}
}
