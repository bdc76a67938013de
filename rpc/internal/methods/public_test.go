package methods_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestNewAccountWaitsInBatchesAndOnWebSockets(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	tried := map[string]bool{`["0x10"]`: true}
	fake.Results = func(_, params string) string {
		if tried[params] {
			return `"result":` + params
		}
		tried[params] = true
		return `"error":{"code":-32000,"message":"in-flight transaction limit reached for delegated accounts"}`
	}
	send := func(i int) string { return rpctest.Request(i, "eth_sendRawTransaction", fmt.Sprintf(`["0x1%d"]`, i)) }
	if _, text := rpctest.Post(t, port.URL, "["+send(1)+","+send(0)+"]"); gjson.Get(text, "#.result.0").Raw != `["0x11","0x10"]` {
		t.Error(text)
	}
	conn, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(port.URL, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.WriteMessage(websocket.TextMessage, []byte(send(2)))
	if _, text, err := conn.ReadMessage(); gjson.GetBytes(text, "result.0").Str != "0x12" {
		t.Error(string(text), err)
	}
}

func TestNewAccountWaitsForPreviousTransaction(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	refusals := []string{"in-flight transaction limit reached for delegated accounts", "gapped-nonce tx from delegated accounts"}
	fake.Results = func(string, string) string {
		if len(refusals) == 0 {
			return `"result":"0x1"`
		}
		message := refusals[0]
		refusals = refusals[1:]
		return fmt.Sprintf(`"error":{"code":-32000,"message":"%s"}`, message)
	}
	if got := rpctest.Call(t, port, "eth_sendRawTransaction", `["0x2"]`); got != `"result":"0x1"` {
		t.Error(got)
	}
	refusals = []string{"nonce too low"}
	if got := rpctest.Call(t, port, "eth_sendRawTransaction", `["0x2"]`); got != `"error":{"code":-32000,"message":"nonce too low"}` {
		t.Error(got)
	}
	if sent := fake.ParamsOf("eth_sendRawTransaction"); len(sent) != 4 {
		t.Error(sent)
	}
}

func TestUsedNonceIsReplacedOnlyIfGethChoseIt(t *testing.T) {
	const refusal = `"error":{"code":-32000,"message":"replacement transaction underpriced"}`
	fake := rpctest.StartGeth(t)
	port := rpctest.Serve(t, rpctest.Config(methods.NewTable(geth.NewClient(fake.Path), true)))
	calls := 0
	fake.Results = func(_, params string) string {
		if calls++; calls < 3 || strings.Contains(params, "nonce") {
			return refusal
		}
		return `"result":"0xabc"`
	}
	first, second, free := `[{"from":"0x1"}]`, `[{"from":"0x2"}]`, `[{"from":"0x2","gasPrice":"0x0"}]`
	batch := "[" + rpctest.Request(1, "eth_sendTransaction", first) + "," + rpctest.Request(2, "eth_sendTransaction", free) + "]"
	if _, text := rpctest.Post(t, port.URL, batch); gjson.Get(text, "#.result").Raw != `["0xabc","0xabc"]` {
		t.Error(text)
	}
	withNonce := `[{"from":"0x2","nonce":"0x0"}]`
	if got := rpctest.Call(t, port, "eth_sendTransaction", withNonce); got != refusal {
		t.Error(got)
	}
	if sent := fake.ParamsOf("eth_sendTransaction"); !slices.Equal(sent, []string{first, first, first, second, withNonce}) {
		t.Error(sent)
	}
}

func TestFreeTransactionGoesToSigner(t *testing.T) {
	client, signer := geth.NewClient(rpctest.StartGeth(t).Path), rpctest.StartGeth(t)
	client.Signer = geth.NewClient(signer.Path)
	port := rpctest.Serve(t, rpctest.Config(methods.NewTable(client, true)))
	for fields, method := range map[string]string{
		`"gasPrice":"0x0"`: "account_signTransaction", `"maxFeePerGas":"0x0","maxPriorityFeePerGas":"0x0"`: "account_signTransaction",
		`"gasPrice":"0x1"`: "eth_signTransaction", `"maxFeePerGas":"0x1","maxPriorityFeePerGas":"0x0"`: "eth_signTransaction",
	} {
		params := fmt.Sprintf(`[{"type":"0x0","gas":"0x5208","nonce":"0x0",%s}]`, fields)
		if got := rpctest.Call(t, port, "eth_signTransaction", params); got != `"result":"`+method+`"` {
			t.Error(fields, got)
		}
	}
	if sent := signer.ParamsOf("account_signTransaction"); len(sent) != 2 || strings.Contains(sent[0], "type") {
		t.Error(sent)
	}
}
