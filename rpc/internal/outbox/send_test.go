package outbox

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/permissions"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// withFakeGeth returns an outbox whose geth signs for alice, and has the nonce 5 for every account. results comes first.
func withFakeGeth(t *testing.T, results func(method, params string) string) (*Outbox, *rpctest.FakeGeth, *methods.Table) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, params string) string {
		if result := results(method, params); result != "" {
			return result
		}
		switch method {
		case "eth_accounts":
			return fmt.Sprintf(`"result":["%v"]`, alice)
		case "eth_getTransactionCount":
			return `"result":"0x5"`
		case "eth_fillTransaction", "eth_signTransaction", "personal_signTransaction":
			return rpctest.Completed(gjson.Get(params, "[0]").Raw)
		case "eth_sendRawTransaction":
			return fmt.Sprintf(`"result":"%v"`, crypto.Keccak256Hash(common.FromHex(gjson.Get(params, "0").Str)))
		}
		return ""
	}
	client := geth.NewClient(fake.Path)
	o, err := Open(client, Settings{Directory: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	table := methods.NewTable(client, true)
	o.Register(table)
	return o, fake, table
}

func refusal(message string) string {
	return fmt.Sprintf(`"error":{"code":-32000,"message":%q}`, message)
}

func TestNewAccountWaitsForItsPreviousTransaction(t *testing.T) {
	t.Parallel()
	refusals := []string{"in-flight transaction limit reached for delegated accounts", "", "gapped-nonce tx from delegated accounts"}
	_, fake, table := withFakeGeth(t, func(method, _ string) string {
		if method != "eth_sendRawTransaction" || len(refusals) == 0 {
			return ""
		}
		message := refusals[0]
		if refusals = refusals[1:]; message == "" {
			return ""
		}
		return refusal(message)
	})
	send := func(nonce uint64) string {
		return rpctest.Request(int(nonce), "eth_sendRawTransaction", fmt.Sprintf(`["%v"]`, rawOf(transfer(bobKey, nonce))))
	}
	_, text := rpctest.Post(t, rpctest.Serve(t, rpctest.Config(table)).URL, "["+send(1)+","+send(0)+"]")
	if len(gjson.Get(text, "#.result").Array()) != 2 || len(fake.ParamsOf("eth_sendRawTransaction")) != 4 {
		t.Error(text, fake.Methods())
	}
}

func TestNodeTakesTheNextFreeNonce(t *testing.T) {
	t.Parallel()
	isTaken := false
	_, fake, table := withFakeGeth(t, func(method, _ string) string {
		if method == "eth_sendRawTransaction" && isTaken {
			isTaken = false
			return refusal("replacement transaction underpriced")
		}
		return ""
	})
	port := rpctest.Serve(t, rpctest.Config(table))
	send := func(fields, expected string) {
		t.Helper()
		if got := rpctest.Call(t, port, "eth_sendTransaction", fmt.Sprintf(`[{"From":"%v"%s}]`, alice, fields)); !strings.Contains(got, expected) {
			t.Error(got)
		}
	}
	send("", "result")
	send(`,"gasPrice":"0x0"`, "result") // geth has not counted the first yet
	isTaken = true
	send("", "result")
	isTaken = true
	send(`,"nonce":"0x5"`, "underpriced")
	send(fmt.Sprintf(`,"from":"%v"`, bob), "unknown account")
	var nonces string
	for _, params := range fake.ParamsOf("eth_signTransaction") {
		nonces += gjson.Get(params, "0.nonce").Str[2:]
	}
	if nonces != "56785" || strings.Contains(fmt.Sprint(fake.ParamsOf("eth_fillTransaction")), "gasPrice") {
		t.Error(nonces, fake.ParamsOf("eth_fillTransaction"))
	}
}

func TestPayloadIsNotDeliveredForARefusedTransaction(t *testing.T) {
	t.Parallel()
	var roles atomic.Int32 // the outbox also asks in the background
	o, _, _ := withFakeGeth(t, func(method, _ string) string {
		return map[string]string{"eth_call": fmt.Sprintf(`"result":"0x%0130x"`, roles.Load()), "eth_getBalance": `"result":"0x0"`}[method]
	})
	o.Roles = permissions.Start(t.Context(), o.geth, common.Address{1})
	refuses := func(d Draft, expected string) {
		t.Helper()
		d.Deliver = func(context.Context) error {
			t.Error("delivered in spite of:", expected)
			return nil
		}
		if _, err := o.Send(t.Context(), &d); err == nil || !strings.Contains(err.Error(), expected) {
			t.Error(expected, err)
		}
	}
	from, _ := json.Marshal(alice)
	refuses(Draft{Fields: map[string]json.RawMessage{"from": from, "to": from}}, "may not send")
	refuses(Draft{Signed: transfer(aliceKey, 5)}, "may not send")
	roles.Store(1)
	refuses(Draft{Signed: transfer(aliceKey, 4)}, "nonce too low")
	refuses(Draft{Signed: transfer(aliceKey, 5)}, "insufficient funds")
}

func TestPasswordsAndResendingPassTheChecks(t *testing.T) {
	t.Parallel()
	// The account has no role. The outbox asks for roles only at the end of the test.
	o, fake, table := withFakeGeth(t, func(method, _ string) string {
		return map[string]string{"eth_call": `"result":"0x` + strings.Repeat("00", 65) + `"`}[method]
	})
	call := func(method, params, expected string) {
		t.Helper()
		req := &jsonrpc.Request{Version: "2.0", ID: jsonrpc.Null, Method: method, Params: []byte(params)}
		if got := table.Answer(t.Context(), req, []string{"eth", "personal"}); !strings.Contains(string(got), expected) {
			t.Errorf("%s: %s", params, got)
		}
	}
	tx := func(more string) string { return fmt.Sprintf(`{"from":"%v","to":"%v"%s}`, alice, bob, more) }
	call("personal_sendTransaction", `[`+tx("")+`,"secret"]`, "result")
	if params := fake.ParamsOf("personal_signTransaction"); len(params) != 1 || gjson.Get(params[0], "1").Str != "secret" {
		t.Error(params)
	}
	call("eth_resend", `[`+tx("")+`,"0x7"]`, "missing transaction nonce")
	call("eth_resend", `[`+tx(`,"nonce":"0x6"`)+`,"0x7"]`, "not found")
	call("eth_resend", `[`+tx(`,"nonce":"0x5","data":"0x01"`)+`,"0x7"]`, "not found")
	call("eth_resend", `[`+tx(`,"nonce":"0x5","gasPrice":"0x0"`)+`,"0x7","0x9000"]`, "result")
	if fills := fake.ParamsOf("eth_fillTransaction"); gjson.Get(fills[len(fills)-1], "0.[gasPrice,gas]").Raw != `["0x7","0x9000"]` ||
		strings.Contains(fmt.Sprint(fills), `"gasPrice":"0x0"`) {
		t.Error(fills)
	}

	o.Roles = permissions.Start(t.Context(), o.geth, common.Address{1})
	call("personal_sendTransaction", `[`+tx("")+`,"secret"]`, "may not send")
	call("eth_resend", `[`+tx(`,"nonce":"0x5"`)+`,"0x8"]`, "may not send")
}

func TestBlobTransactionsAreRefused(t *testing.T) {
	t.Parallel()
	_, fake, table := withFakeGeth(t, func(string, string) string { return "" })
	port := rpctest.Serve(t, rpctest.Config(table))
	for params, isBlob := range map[string]bool{`[ "0x03f8"]`: true, `["0X03F8"]`: true, `["0x02f8"]`: false, `[3]`: false, `null`: false} {
		for _, method := range []string{"eth_sendRawTransaction", "eth_sendRawTransactionSync"} {
			if response := rpctest.Call(t, port, method, params); strings.Contains(response, "no blob transactions") != isBlob {
				t.Errorf("%s: %s", params, response)
			}
		}
	}
	if fake.Methods() != "" {
		t.Error("geth got", fake.Methods())
	}
}

func TestPayloadOnItsWayDelaysNoOtherTransactionOfTheAccount(t *testing.T) {
	t.Parallel()
	o, fake, _ := withFakeGeth(t, func(method, _ string) string {
		return map[string]string{"eth_getBalance": `"result":"0xffffffffffffffffff"`}[method]
	})
	from, _ := json.Marshal(alice)
	draft := func() *Draft { return &Draft{Fields: map[string]json.RawMessage{"from": from, "to": from}} }
	private := draft()
	private.Deliver = func(ctx context.Context) error {
		_, err := o.Send(ctx, draft())
		return err
	}
	if _, err := o.Send(t.Context(), private); err != nil || len(fake.ParamsOf("eth_sendRawTransaction")) != 2 {
		t.Error(err, fake.Methods())
	}
}
