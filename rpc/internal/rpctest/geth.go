// Package rpctest has a fake geth and a test server, for the tests of the other packages.
package rpctest

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// NoResponse is the result of a request that geth is busy with until the test ends. Its whole message gets no response.
const NoResponse = "no response"

// FakeGeth serves a unix socket. It responds to a request with the method's name, and to eth_large with a long text.
type FakeGeth struct {
	Path string
	// Results returns the result or error of a request, such as `"result":"0x1"`, or "" for the default response.
	Results func(method, params string) string

	mu          sync.Mutex
	requests    []*jsonrpc.Request
	subscribers map[net.Conn]string // IDs of their subscriptions
}

// StartGeth starts a fake geth in a temporary directory.
func StartGeth(t *testing.T) *FakeGeth {
	return StartGethAt(t, SocketPath(t, "geth.ipc"))
}

// StartGethAt starts a fake geth on the socket at path.
func StartGethAt(t *testing.T, path string) *FakeGeth {
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	g := &FakeGeth{Path: path, subscribers: map[net.Conn]string{}}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go g.serve(conn)
		}
	}()
	return g
}

// Requests returns the requests so far.
func (g *FakeGeth) Requests() []*jsonrpc.Request {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.requests)
}

// Methods returns the methods of the requests so far, separated by spaces.
func (g *FakeGeth) Methods() string {
	var names []string
	for _, req := range g.Requests() {
		names = append(names, req.Method)
	}
	return strings.Join(names, " ")
}

// ParamsOf returns the parameters of the requests with that method.
func (g *FakeGeth) ParamsOf(method string) (params []string) {
	for _, req := range g.Requests() {
		if req.Method == method {
			params = append(params, string(req.Params))
		}
	}
	return params
}

// Notify sends an event to all subscribers. Like geth, it gives up a write after a while and keeps the connection.
func (g *FakeGeth) Notify(event any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for conn, id := range g.subscribers {
		conn.SetWriteDeadline(time.Now().Add(Patience))
		conn.Write(jsonrpc.Notification("eth_subscription", id, event))
	}
}

// WriteRaw writes a text to all subscribers.
func (g *FakeGeth) WriteRaw(text string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for conn := range g.subscribers {
		io.WriteString(conn, text)
	}
}

// NumSubscribers returns the number of open subscriptions.
func (g *FakeGeth) NumSubscribers() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.subscribers)
}

func (g *FakeGeth) serve(conn net.Conn) {
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.subscribers, conn)
	}()
	for decoder := json.NewDecoder(conn); ; {
		var message json.RawMessage
		if decoder.Decode(&message) != nil {
			return
		}
		reqs, isBatch, _ := jsonrpc.Parse(message)
		responses := make([][]byte, len(reqs))
		g.mu.Lock()
		for i, req := range reqs {
			responses[i] = g.respond(conn, req)
		}
		if !slices.ContainsFunc(responses, func(response []byte) bool { return string(response) == NoResponse }) {
			if isBatch {
				responses[0] = jsonrpc.Join(responses)
			}
			conn.Write(responses[0])
		}
		g.mu.Unlock()
	}
}

func (g *FakeGeth) respond(conn net.Conn, req *jsonrpc.Request) []byte {
	g.requests = append(g.requests, req)
	if req.IsNotification() {
		return nil
	}
	if g.Results != nil {
		if outcome := g.Results(req.Method, string(req.Params)); outcome == NoResponse {
			return []byte(NoResponse)
		} else if outcome != "" {
			return fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%s,%s}`+"\n", req.ID, outcome)
		}
	}
	switch req.Method {
	case "eth_getHeaderByNumber":
		return req.Response(nil, nil)
	case "eth_large":
		return req.Response(strings.Repeat("x", 1<<20), nil)
	case "eth_subscribe":
		g.subscribers[conn] = fmt.Sprintf("%#x", len(g.requests))
		return req.Response(g.subscribers[conn], nil)
	}
	return req.Response(req.Method, nil)
}
