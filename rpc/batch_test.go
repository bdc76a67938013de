package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private"
)

func callWith(id int, method, params string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%d,"method":%q,"params":%s}`, id, method, params)
}

func TestClientsWithTheSameIdGetTheirOwnAnswers(t *testing.T) {
	geth, _, server := serving(t, served)
	geth.results = func(_, params string) string {
		time.Sleep(time.Millisecond) // others wait, and share a message
		return `"result":` + params
	}
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			if params := fmt.Sprintf("[%d]", i); ask(t, server, "eth_getBalance", params) != `"result":`+params {
				t.Errorf("client %d got another answer", i)
			}
		})
	}
	all.Wait()
}

func TestRequestsThatMayTakeLongShareNoMessage(t *testing.T) {
	for _, call := range []request{
		{Method: "eth_call"}, {Method: "eth_getLogs"}, {Method: "eth_sendRawTransactionSync"},
		{Method: "eth_fillTransaction", Params: []byte(`[{"gas":null}]`)},
		{Method: "eth_getBalance", Params: []byte(`["0x1","pending"]`)},
		{Method: "eth_chainId", ID: []byte(long(longestQuick + 1))},
	} {
		if call.isQuick() {
			t.Error(call.Method)
		}
	}
}

// meetingExecutor seals no payload before it has been given all that it expects.
type meetingExecutor struct {
	fakeExecutor
	expected atomic.Int32
	met      chan struct{}
}

func (x *meetingExecutor) Seal(ctx context.Context, t *private.Transaction, _ string, _ []string) ([]byte, error) {
	if x.expected.Add(-1) == 0 {
		close(x.met)
	}
	select {
	case <-x.met:
	case <-ctx.Done():
	}
	return payloadHash(t.Nonce), ctx.Err()
}

func TestPayloadsOfABatchAreSentConcurrentlyBetweenTheirNeighbours(t *testing.T) {
	geth, backend, _ := serving(t, served)
	geth.results = func(_, params string) string { return `"result":` + params }
	x := &meetingExecutor{met: make(chan struct{})}
	x.expected.Store(3)
	server := servePort(t, served, backend, &ownAnswers{executor: x, geth: backend})
	batch := callWith(9, "eth_before", "[]")
	for i := range 3 {
		batch += "," + callWith(i, "eth_fillTransaction", transaction(fmt.Sprintf(`%s,"nonce":"0x%d"`, privately, i)))
	}
	_, text := post(t, server.URL, "["+batch+","+callWith(8, "eth_after", "[]")+"]")
	if gjson.Get(text, "#.id").Raw != "[9,0,1,2,8]" || gjson.Get(text, "#.result.0.nonce").Raw != `["0x0","0x1","0x2"]` {
		t.Error(text)
	}
	if got := geth.methods(); got != "eth_before "+strings.Repeat("eth_fillTransaction ", 3)+"eth_after" {
		t.Error(got)
	}
}

func TestPrivateAndPublicTransactionsOfABatchKeepTheirOrder(t *testing.T) {
	geth, _, server := servingPrivate(t)
	var batch []string
	for i := range 20 {
		more := fmt.Sprintf(`,"nonce":"0x%x"`, i)
		if i%5 > 1 {
			more += privately
		}
		batch = append(batch, callWith(i, "eth_sendTransaction", transaction(more)))
	}
	post(t, server.URL, "["+strings.Join(batch, ",")+"]")
	sent := geth.sentTo("eth_sendTransaction")
	for i := range batch {
		if gjson.Get(sent[i], "0.nonce").Str != fmt.Sprintf("0x%x", i) || strings.Contains(sent[i], secret) == (i%5 > 1) {
			t.Error(i, sent[i])
		}
	}
}

func TestANewAccountWaitsInBatchesAndOnWebSockets(t *testing.T) {
	geth, _, server := serving(t, served)
	tried := map[string]bool{`["0x10"]`: true}
	geth.results = func(_, params string) string {
		if tried[params] {
			return `"result":` + params
		}
		tried[params] = true
		return `"error":{"code":-32000,"message":"in-flight transaction limit reached for delegated accounts"}`
	}
	send := func(i int) string { return callWith(i, "eth_sendRawTransaction", fmt.Sprintf(`["0x1%d"]`, i)) }
	if _, text := post(t, server.URL, "["+send(1)+","+send(0)+"]"); gjson.Get(text, "#.result.0").Raw != `["0x11","0x10"]` {
		t.Error(text)
	}
	connection, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(server.URL, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	connection.WriteMessage(websocket.TextMessage, []byte(send(2)))
	if _, text, err := connection.ReadMessage(); gjson.GetBytes(text, "result.0").Str != "0x12" {
		t.Error(string(text), err)
	}
}
