package geth_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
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
		} else if method != "eth_getLogs" {
			return fmt.Sprintf(`"result":{"number":"%#x"}`, head)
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
		{"0x0", `"finalized"`, 10_000, true},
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
	client.GetLogs(t.Context(), getLogs("0x0", `"latest"`))
	if sent := fake.ParamsOf("eth_getLogs"); len(sent) != 1 {
		t.Error("a client's query evades the limit:", sent)
	}
	// Filters read their backlog in pages within the limit.
	logs, err := client.Logs(t.Context(), map[string]any{"toBlock": "0x19"}, 1, 25)
	if sent := fake.ParamsOf("eth_getLogs"); err != nil || len(logs) != 25 || len(sent) != 1+3 {
		t.Error(len(logs), err, sent)
	}
}

// gethWithBurst starts a geth whose blocks are empty, except that each from 3000 to 3059 has 100 logs and uses 12 million gas.
// largest is the number of logs in geth's largest result.
func gethWithBurst(t *testing.T, data string) (client *geth.Client, largest *int) {
	fake, largest := rpctest.StartGeth(t), new(int)
	isBusy := func(block uint64) bool { return 3000 <= block && block < 3060 }
	number := func(params, path string) uint64 {
		if block, ok := geth.ParseBlockNumber(gjson.Get(params, path).Str); ok {
			return block
		}
		return 4000
	}
	fake.Results = func(method, params string) string {
		var items []string
		switch method {
		case "eth_blockNumber":
			return `"result":"0xfa0"`
		case "eth_getHeaderByNumber":
			return `"result":{"number":"0xfa0","gasLimit":"0x3b9aca00"}`
		case "eth_feeHistory":
			for last, count := number(params, "1"), number(params, "0"); count > 0; count-- {
				items = append(items, map[bool]string{false: "0", true: "0.012"}[isBusy(last+1-count)])
			}
			return `"result":{"gasUsedRatio":[` + strings.Join(items, ",") + `]}`
		}
		for block, last := number(params, "0.fromBlock"), number(params, "0.toBlock"); block <= last; block++ {
			if isBusy(block) {
				items = append(items, slices.Repeat([]string{fmt.Sprintf(`{"blockNumber":"%#x","data":"%s"}`, block, data)}, 100)...)
			}
		}
		*largest = max(*largest, len(items))
		return `"result":[` + strings.Join(items, ",") + `]`
	}
	return geth.NewClient(fake.Path), largest
}

func TestTooManyLogsAreRefusedWithRangeThatFits(t *testing.T) {
	for _, index := range []geth.LogIndex{nil, fixedIndex{{From: 3000, To: 3010}, {From: 3011, To: 3059}}} {
		client, largest := gethWithBurst(t, "0x")
		client.LogIndex, client.MaxLogs = index, 1050
		for _, query := range []string{
			`{"fromBlock":"0x0"}`, `{"fromBlock":"earliest","toBlock":"pending"}`, `{"FROMBLOCK":"0x0","toblock":"safe"}`,
		} {
			_, err := client.GetLogs(t.Context(), &jsonrpc.Request{Method: "eth_getLogs", Params: json.RawMessage("[" + query + "]")})
			const expected = `{"code":-32005,"message":"query returned more than 1050 results. Try with this block range [0x0, 0xbc1].",` +
				`"data":{"from":"0x0","limit":1050,"to":"0xbc1"}}`
			if text, _ := json.Marshal(err); string(text) != expected {
				t.Errorf("%s: %s", query, text)
			}
		}
		if *largest != 100 {
			t.Error("geth built a result of several full blocks:", *largest)
		}
	}
}

func TestSuggestedRangeAndSingleBlockAreAnswered(t *testing.T) {
	client, _ := gethWithBurst(t, "0x")
	for _, tc := range []struct {
		limit    int
		from, to string
		logs     int
	}{{1050, "0x0", `"0xbc1"`, 1000}, {6000, "0x0", `"latest"`, 6000}, {10, "0xbb8", `"0xbb8"`, 100}} {
		client.MaxLogs = tc.limit
		if logs, err := client.GetLogs(t.Context(), getLogs(tc.from, tc.to)); err != nil || len(logs) != tc.logs {
			t.Error(tc, len(logs), err)
		}
	}
	if _, err := client.GetLogs(t.Context(), getLogs("0xbb8", `"latest"`)); !strings.Contains(fmt.Sprint(err), "[0xbb8, 0xbb8]") {
		t.Error(err)
	}
}

func TestLargeLogsCountBySize(t *testing.T) {
	client, _ := gethWithBurst(t, strings.Repeat("00", 10_000))
	client.MaxLogs = 1500
	if _, err := client.GetLogs(t.Context(), getLogs("0xbb8", `"0xbba"`)); !strings.Contains(fmt.Sprint(err), "[0xbb8, 0xbb8]") {
		t.Error(err)
	}
}

func TestPagesGrowWhereGethHasItsOwnIndex(t *testing.T) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(string, string) string { return `"result":[]` }
	_, err := geth.NewClient(fake.Path).Logs(t.Context(), map[string]any{"toBlock": "latest"}, 0, 30_000_000)
	if sent := fake.Methods(); err != nil || strings.Contains(sent, "feeHistory") || len(fake.Requests()) > 100 {
		t.Error(err, sent)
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
