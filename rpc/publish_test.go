package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestATransactionOfANewAccountWaitsForTheOneBefore(t *testing.T) {
	path := filepath.Join(t.TempDir(), "geth.ipc")
	geth := listenAsGeth(t, path)
	service := &service{geth: newBackend(path), rules: newRules([]string{"eth"}, false, nil)}
	refusals := []string{
		"in-flight transaction limit reached for delegated accounts", "gapped-nonce tx from delegated accounts",
	}
	geth.results = func(string, string) string {
		if len(refusals) == 0 {
			return `"result":"0x1"`
		}
		text := refusals[0]
		refusals = refusals[1:]
		return fmt.Sprintf(`"error":{"code":-32000,"message":"%s"}`, text)
	}
	answer := func() string {
		var answer strings.Builder
		call := request{Version: "2.0", ID: []byte("7"), Method: "eth_sendRawTransaction", Params: []byte(`["0x2"]`)}
		service.answerOne(context.Background(), &call, &answer)
		return answer.String()
	}
	if text := answer(); text != `{"jsonrpc":"2.0","id":7,"result":"0x1"}`+"\n" {
		t.Error(text)
	}
	refusals = []string{"nonce too low"}
	if text := answer(); !strings.Contains(text, `"error":{"code":-32000,"message":"nonce too low"}`) {
		t.Error(text)
	}
	if sent := geth.methods(); strings.Count(sent, "eth_sendRawTransaction") != 4 {
		t.Error(sent)
	}
}

func TestBlobTransactionsAreRefused(t *testing.T) {
	for params, isRefused := range map[string]bool{`[ "0x03f8"]`: true, `["0X03F8"]`: true, `["0x02f8"]`: false, `[3]`: false, `null`: false} {
		call := request{Version: "2.0", ID: []byte("7"), Method: "eth_sendRawTransaction", Params: []byte(params)}
		answer, _ := newRules([]string{"eth"}, false, nil).settle(&call)
		if strings.Contains(string(answer), "no blob transactions") != isRefused {
			t.Errorf("%s: %s", params, answer)
		}
	}
}
