package server_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/server"
)

func TestStopAnswersTheRequestsThatWait(t *testing.T) {
	t.Parallel()
	table, arrived := methods.NewTable(geth.NewClient(rpctest.StartGeth(t).Path), false), make(chan struct{})
	table.Add("eth_wait", methods.Method{Route: func(*jsonrpc.Request) (methods.Handler, error) {
		return func(ctx context.Context) (any, error) {
			arrived <- struct{}{}
			<-ctx.Done()
			return nil, ctx.Err()
		}, nil
	}})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := server.New(rpctest.Config(table))
	s.Open()
	defer s.Start(listener).Close()
	url, request := "://"+listener.Addr().String(), rpctest.Request(1, "eth_wait", "[]")
	conn, _, err := websocket.DefaultDialer.Dial("ws"+url, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	overWebSocket := func() string {
		conn.WriteMessage(websocket.TextMessage, []byte(request))
		_, text, _ := conn.ReadMessage()
		return string(text)
	}
	var answers [3]string
	var clients sync.WaitGroup
	clients.Go(func() { _, answers[0] = rpctest.Post(t, "http"+url, request) })
	clients.Go(func() { _, answers[1] = rpctest.Post(t, "http"+url, "["+request+","+request+"]") })
	clients.Go(func() { answers[2] = overWebSocket() })
	for range answers {
		<-arrived
	}

	s.Stop()

	clients.Wait()
	if all := strings.Join(answers[:], ""); strings.Count(all, `"message":"the node is stopping"`) != 4 {
		t.Error(all)
	}
	response, text := rpctest.Post(t, "http"+url, request)
	if text += overWebSocket(); response.StatusCode != http.StatusServiceUnavailable || strings.Count(text, "nothing was done") != 2 {
		t.Error(response.Status, text)
	}
}
