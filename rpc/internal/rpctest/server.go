package rpctest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/server"
)

// Config returns the configuration of a test server: the module eth over HTTP and WebSocket, with small limits.
func Config(table *methods.Table) server.Config {
	return server.Config{
		Settings: server.Settings{
			HTTPModules: []string{"eth"}, HTTPCors: []string{"http://app.example"}, HTTPVirtualHosts: []string{"localhost"},
			WSHost: "127.0.0.1", WSModules: []string{"eth"}, WSOrigins: []string{"http://app.example"},
		},
		Table: server.AtRoot(table), Batch: methods.BatchLimits{MaxRequests: 80, MaxResponseSize: 6 << 20}, MaxBodySize: 1 << 20,
	}
}

// Serve starts an open server.
func Serve(t *testing.T, config server.Config) *httptest.Server {
	s := server.New(config)
	s.Open()
	port := httptest.NewServer(s)
	t.Cleanup(port.Close)
	return port
}

// ServePublic starts a fake geth, and a server without private transactions in front of it.
func ServePublic(t *testing.T) (*FakeGeth, *httptest.Server) {
	fake := StartGeth(t)
	return fake, Serve(t, Config(methods.NewTable(geth.NewClient(fake.Path), false)))
}

// Request returns the text of a request. params is a JSON array.
func Request(id int, method, params string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%d,"method":%q,"params":%s}`, id, method, params)
}

// Post posts JSON, and returns the response with its body. headers are pairs of name and value.
func Post(t *testing.T, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	req, _ := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			req.Host = headers[i+1]
		}
	}
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response, string(text)
}

// Call sends a request over HTTP, and returns its result or error, such as `"result":"0x1"`.
func Call(t *testing.T, port *httptest.Server, method, params string) string {
	t.Helper()
	_, text := Post(t, port.URL, Request(1, method, params))
	return strings.TrimSuffix(strings.TrimPrefix(text, `{"jsonrpc":"2.0","id":1,`), "}\n")
}

// A WebSocket is a test's connection to a server.
type WebSocket struct {
	*websocket.Conn
	t *testing.T
}

// Dial opens a WebSocket to an http:// URL.
func Dial(t *testing.T, url string) *WebSocket {
	t.Helper()
	conn, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(url, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetReadDeadline(time.Now().Add(Patience))
	return &WebSocket{conn, t}
}

// Read returns the next message.
func (ws *WebSocket) Read() string {
	ws.t.Helper()
	_, text, err := ws.ReadMessage()
	if err != nil {
		ws.t.Fatal(err)
	}
	return string(text)
}

// Send sends a message, and returns the next message from the server.
func (ws *WebSocket) Send(message string) string {
	ws.t.Helper()
	ws.WriteMessage(websocket.TextMessage, []byte(message))
	return ws.Read()
}
