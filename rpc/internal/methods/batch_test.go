package methods_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

const privateRequest = `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"]}]}`

func TestBatches(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	many := make([]string, 40)
	for i := range many {
		many[i] = rpctest.Request(i, fmt.Sprint("eth_", i), "[]")
	}
	many[20], many[30] = privateRequest, `{"jsonrpc":"2.0","method":"eth_quiet"}`
	_, text := rpctest.Post(t, port.URL, "["+strings.Join(many, ",")+"]")
	var responses []struct {
		ID     int
		Result string
		Error  *jsonrpc.Error
	}
	if err := json.Unmarshal([]byte(text), &responses); err != nil || len(responses) != 39 {
		t.Fatal(len(responses), text)
	}
	for i, tc := range responses {
		switch {
		case i == 20 && tc.Error == nil:
			t.Error(tc)
		case i != 20 && i < 30 && (tc.ID != i || tc.Result != fmt.Sprint("eth_", i)):
			t.Error(i, tc)
		}
	}
	if got := fake.Methods(); strings.Contains(got, "send") || !strings.Contains(got, "eth_quiet") {
		t.Error(got)
	}
	for body, expected := range map[string]string{
		"[]": "empty batch",
		"[" + strings.Repeat(rpctest.Request(1, "eth_a", "[]")+",", 80) + rpctest.Request(1, "eth_a", "[]") + "]":                                             "batch too large",
		"[" + strings.Repeat(rpctest.Request(1, "eth_large", "[]")+",", 10) + strings.Repeat(rpctest.Request(1, "eth_a", "[]")+",", geth.MaxBatchSize) + "5]": "response too large",
	} {
		if _, text := rpctest.Post(t, port.URL, body); !strings.Contains(text, expected) {
			t.Errorf("%s: %.200s", expected, text)
		}
	}
	if _, text := rpctest.Post(t, port.URL, `[{"jsonrpc":"2.0","method":"eth_b"}]`); text != "" {
		t.Error(text)
	}
}

// deadline is a context whose deadline passes when the context in it is cancelled.
type deadline struct{ context.Context }

func (d deadline) Err() error {
	if d.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// Value hides the inner context, from which derived contexts would otherwise take their error.
func (deadline) Value(any) any { return nil }

// postUntil posts a batch, whose deadline passes while geth is busy with the request for which isLate returns true.
func postUntil(t *testing.T, batch []string, isLate func(method string) bool) (*rpctest.FakeGeth, string) {
	ctx, expire := context.WithCancel(t.Context())
	defer expire()
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, _ string) string {
		if isLate(method) {
			expire()
			return rpctest.NoResponse
		}
		return ""
	}
	port := rpctest.Serve(t, rpctest.Config(methods.NewTable(geth.NewClient(fake.Path), false)))
	req := httptest.NewRequestWithContext(deadline{ctx}, http.MethodPost, port.URL+"/", strings.NewReader("["+strings.Join(batch, ",")+"]"))
	req.Header.Set("Content-Type", "application/json")
	response := httptest.NewRecorder()
	port.Config.Handler.ServeHTTP(response, req)
	return fake, response.Body.String()
}

func TestBatchHasTheTimeoutOfTheServer(t *testing.T) {
	table := methods.NewTable(geth.NewClient(rpctest.StartGeth(t).Path), false)
	table.Add("eth_hoursLeft", methods.Method{Route: func(*jsonrpc.Request) (methods.Handler, error) {
		return func(ctx context.Context) (any, error) {
			end, _ := ctx.Deadline()
			return time.Until(end).Round(time.Hour).Hours(), nil
		}, nil
	}})
	config := rpctest.Config(table)
	config.Timeout = 5 * time.Hour
	_, text := rpctest.Post(t, rpctest.Serve(t, config).URL, "["+rpctest.Request(1, "eth_hoursLeft", "[]")+"]")
	if gjson.Get(text, "#.result").Raw != "[5]" {
		t.Error(text)
	}
}

func TestBatchTimesOutIfGethDoesNotAnswer(t *testing.T) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(string, string) string { return rpctest.NoResponse }
	config := rpctest.Config(methods.NewTable(geth.NewClient(fake.Path), false))
	config.Timeout = 150 * time.Millisecond
	_, text := rpctest.Post(t, rpctest.Serve(t, config).URL, "["+rpctest.Request(1, "eth_call", "[]")+"]")
	if gjson.Get(text, "#.error.code").Raw != "[-32002]" {
		t.Error(text)
	}
}

func TestBatchStopsAtDeadline(t *testing.T) {
	batch := []string{
		rpctest.Request(1, "eth_sendRawTransaction", `["0x01"]`), rpctest.Request(2, "eth_call", "[]"),
		rpctest.Request(3, "eth_sendRawTransaction", `["0x02"]`), rpctest.Request(4, "eth_sendTransaction", "[{}]"),
	}
	fake, text := postUntil(t, batch, func(method string) bool { return method == "eth_call" })
	if gjson.Get(text, "#.id").Raw != "[1,2,3,4]" || gjson.Get(text, "#.error.code").Raw != "[-32002,-32002,-32002]" ||
		!gjson.Get(text, "0.result").Exists() {
		t.Error(text)
	}
	if got := fake.Methods(); got != "eth_sendRawTransaction eth_call" {
		t.Error("geth got", got)
	}
}

func TestBatchSendsTenCallsAtOnce(t *testing.T) {
	batch := make([]string, 30)
	for i := range batch {
		batch[i] = rpctest.Request(i, "eth_call", "[]")
	}
	calls := 0
	fake, text := postUntil(t, batch, func(string) bool { calls++; return calls == 11 })
	if gjson.Get(text, "#.result|#").Int() != 10 || gjson.Get(text, "#.error|#").Int() != 20 {
		t.Error(text)
	}
	if got := len(fake.Requests()); got != 20 {
		t.Errorf("geth got %d calls", got)
	}
}
