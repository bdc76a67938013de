package methods

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// countingTable returns a table whose methods answer with the number of their runs. Its first reads are outdated.
func countingTable(t *testing.T, outdatedReads int) *Table {
	table := NewTable(nil, false)
	table.Watch = func(context.Context) func() bool {
		return func() bool { outdatedReads--; return outdatedReads >= 0 }
	}
	for name, method := range map[string]Method{
		"test_read": {Right: auth.Read}, "test_trace": {Right: auth.Debug},
		"test_newFilter": {Right: auth.Read, HasEffect: true}, "test_send": {Right: auth.Send}, "test_owners": {},
	} {
		runs := 0
		method.Route = func(req *jsonrpc.Request) (Handler, error) {
			if req.FirstParam().Str != "latest" {
				t.Errorf("%s got the parameters %s from an earlier run", name, req.Params)
			}
			req.Params = json.RawMessage(`["0x1"]`)
			return func(context.Context) (any, error) { runs++; return runs, nil }, nil
		}
		table.Add(name, method)
	}
	return table
}

func TestOnlyReadsRunAgainWhenTheyAreOutdated(t *testing.T) {
	modules := []string{"test"}
	for name, expected := range map[string]int64{"test_read": 3, "test_trace": 3, "test_newFilter": 1, "test_send": 1, "test_owners": 1} {
		req, _ := jsonrpc.NewRequest(name, "latest")
		if got := countingTable(t, 2).Answer(t.Context(), req, modules); gjson.GetBytes(got, "result").Int() != expected {
			t.Errorf("%s alone: %s", name, got)
		}
		req, _ = jsonrpc.NewRequest(name, "latest")
		read, _ := jsonrpc.NewRequest("test_read", "latest")
		if name == read.Method {
			read.Method = "test_trace"
		}
		got := countingTable(t, 2).AnswerBatch(t.Context(), []*jsonrpc.Request{req, read}, modules, BatchLimits{})
		if gjson.GetBytes(got, "0.result").Int() != expected || gjson.GetBytes(got, "1.result").Int() < 2 {
			t.Errorf("%s in a batch: %s", name, got)
		}
	}
}

func TestOutdatedAnswerIsNotReturnedAfterTheDeadline(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	req, _ := jsonrpc.NewRequest("test_read", "latest")
	if got := countingTable(t, 1).Answer(ctx, req, []string{"test"}); !strings.Contains(string(got), "timed out") {
		t.Errorf("%s", got)
	}
}
