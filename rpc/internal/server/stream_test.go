package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/server"
	"quorumkit.invalid/rpc/internal/subscription"
)

func TestWebSocket(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	url := "ws" + strings.TrimPrefix(port.URL, "http")
	if _, _, err := websocket.DefaultDialer.Dial(url, http.Header{"Origin": {"http://evil.example"}}); err == nil {
		t.Error("a page of another origin was let in")
	}
	conn, _, err := websocket.DefaultDialer.Dial(url, http.Header{"Origin": {"http://app.example"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(rpctest.Patience))
	for _, tc := range []struct{ message, response string }{
		{rpctest.Request(1, "eth_subscribe", "[]"), `"result":"0x`},
		{privateRequest, "nothing was sent"},
		{"[" + privateRequest + "," + rpctest.Request(2, "eth_a", "[]") + "]", `"result":"eth_a"`},
		{rpctest.Request(1, "eth_large", "[]"), "xxx"},
	} {
		conn.WriteMessage(websocket.TextMessage, []byte(tc.message))
		if _, text, err := conn.ReadMessage(); err != nil || !strings.Contains(string(text), tc.response) {
			t.Errorf("%.100s: %.200s %v", tc.message, text, err)
		}
	}
	if got := fake.Methods(); strings.Contains(got, "eth_send") {
		t.Error(got)
	}
}

func TestUnixSocket(t *testing.T) {
	fake := rpctest.StartGeth(t)
	path := rpctest.SocketPath(t, "owner.ipc")
	listener, err := server.ListenUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	go server.New(server.Config{}).ServeSocket(listener, methods.NewTable(geth.NewClient(fake.Path), false), []string{"eth", "admin"})
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(rpctest.Patience))
	responses := bufio.NewReader(conn)
	for _, tc := range []struct{ message, response string }{
		{rpctest.Request(1, "admin_peers", "[]"), `"result":"admin_peers"`},
		{privateRequest, "nothing was sent"},
		{"\n[" + privateRequest + "]", "nothing was sent"},
		{rpctest.Request(1, "engine_x", "[]"), "-32601"},
		{"}", "parse error"},
	} {
		io.WriteString(conn, tc.message)
		if text, err := responses.ReadString('\n'); err != nil || !strings.Contains(text, tc.response) {
			t.Errorf("%s: %s %v", tc.message, text, err)
		}
	}
	if got := fake.Methods(); got != "admin_peers" {
		t.Error(got)
	}
}

func TestPausedClientGetsEveryEvent(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	ws := rpctest.Dial(t, port.URL)
	ws.Send(rpctest.Request(1, "eth_subscribe", `["logs",{}]`))
	// The events exceed all socket buffers, so a write would time out if the server waited for the client.
	padding := strings.Repeat("x", 100_000)
	for i := range 200 {
		fake.Notify([]any{i, padding})
	}
	for i := range 200 {
		if text := ws.Read(); !json.Valid([]byte(text)) || gjson.Get(text, "params.result.0").Int() != int64(i) {
			t.Fatalf("event %d: %.100s", i, text)
		}
	}
}

func TestConnectionClosesIfEventsAreLost(t *testing.T) {
	for name, lose := range map[string]func(*rpctest.FakeGeth){
		"truncated by geth": func(fake *rpctest.FakeGeth) {
			fake.WriteRaw(`{"jsonrpc":"2.0","method":"eth_subscription","params":{"res`)
			fake.Notify("next")
		},
		"backlog too large": func(fake *rpctest.FakeGeth) {
			event := json.RawMessage(`"` + strings.Repeat("x", 1<<20) + `"`)
			for i := 0; i < 2*subscription.MaxBacklog>>20 && fake.NumSubscribers() > 0; i++ {
				fake.Notify(event)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fake, port := rpctest.ServePublic(t)
			ws := rpctest.Dial(t, port.URL)
			ws.Send(rpctest.Request(1, "eth_subscribe", `["logs",{}]`))
			lose(fake)
			for {
				_, text, err := ws.ReadMessage()
				if os.IsTimeout(err) {
					t.Fatal("the connection stayed open")
				}
				if err != nil {
					return
				}
				if !json.Valid(text) {
					t.Fatalf("%.100s", text)
				}
			}
		})
	}
}

func TestSubscriptionsInBatch(t *testing.T) {
	fake := rpctest.StartGeth(t)
	table := methods.NewTable(geth.NewClient(fake.Path), false)
	table.Add("eth_emit", methods.Method{Route: func(*jsonrpc.Request) (methods.Handler, error) {
		return func(context.Context) (any, error) {
			fake.Notify("early")
			time.Sleep(50 * time.Millisecond)
			return true, nil
		}, nil
	}})
	ws := rpctest.Dial(t, rpctest.Serve(t, rpctest.Config(table)).URL)

	response := ws.Send("[" + rpctest.Request(1, "eth_subscribe", `["newHeads"]`) + "," + rpctest.Request(2, "eth_emit", "[]") + "]")
	id := gjson.Get(response, "0.result").Str
	if id == "" {
		t.Fatal("the first message is not the response:", response)
	}
	if event := ws.Read(); gjson.Get(event, "params.subscription").Str != id || gjson.Get(event, "params.result").Str != "early" {
		t.Error(event)
	}
	if response := ws.Send("[" + rpctest.Request(3, "eth_unsubscribe", `["`+id+`"]`) + "]"); !gjson.Get(response, "0.result").Bool() {
		t.Error(response)
	}
	if !rpctest.Eventually(func() bool { return fake.NumSubscribers() == 0 }) {
		t.Fatal("geth still has the subscription")
	}
}
