package methods_test

import (
	"encoding/json"
	"fmt"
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

func TestBatchStopsAtDeadline(t *testing.T) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, _ string) string {
		if method == "eth_call" {
			time.Sleep(1500 * time.Millisecond)
		}
		return ""
	}
	config := rpctest.Config(methods.NewTable(geth.NewClient(fake.Path), false))
	config.Timeout = time.Second
	port := rpctest.Serve(t, config)
	batch := []string{
		rpctest.Request(1, "eth_sendRawTransaction", `["0x01"]`), rpctest.Request(2, "eth_call", "[]"),
		rpctest.Request(3, "eth_sendRawTransaction", `["0x02"]`), rpctest.Request(4, "eth_sendTransaction", "[{}]"),
	}
	_, text := rpctest.Post(t, port.URL, "["+strings.Join(batch, ",")+"]")
	if gjson.Get(text, "#.id").Raw != "[1,2,3,4]" || gjson.Get(text, "#.error.code").Raw != "[-32002,-32002,-32002]" ||
		!gjson.Get(text, "0.result").Exists() {
		t.Error(text)
	}
	if got := fake.Methods(); got != "eth_sendRawTransaction eth_call" {
		t.Error("geth got", got)
	}
}

func TestBatchSendsTenCallsAtOnce(t *testing.T) {
	fake := rpctest.StartGeth(t)
	calls := 0
	fake.Results = func(string, string) string {
		if calls++; calls == 11 {
			time.Sleep(1500 * time.Millisecond)
		}
		return ""
	}
	config := rpctest.Config(methods.NewTable(geth.NewClient(fake.Path), false))
	config.Timeout = time.Second
	port := rpctest.Serve(t, config)
	batch := make([]string, 30)
	for i := range batch {
		batch[i] = rpctest.Request(i, "eth_call", "[]")
	}
	_, text := rpctest.Post(t, port.URL, "["+strings.Join(batch, ",")+"]")
	if gjson.Get(text, "#.result|#").Int() != 10 || gjson.Get(text, "#.error|#").Int() != 20 {
		t.Error(text)
	}
	if got := len(fake.Requests()); got != 20 {
		t.Errorf("geth got %d calls", got)
	}
}
