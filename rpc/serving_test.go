package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

const privateRequest = `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"]}]}`

// fakeGeth answers each request with its method's name, and `eth_large` with a long text.
type fakeGeth struct {
	sync.Mutex
	got     []string
	sent    []request
	results func(method string, params string) string // in JSON; none for the method's name
}

func (g *fakeGeth) methods() string {
	g.Lock()
	defer g.Unlock()
	return strings.Join(g.got, " ")
}

func (g *fakeGeth) answer(call request) string {
	g.Lock()
	defer g.Unlock()
	g.got = append(g.got, call.Method)
	g.sent = append(g.sent, call)
	if call.isNotification() {
		return ""
	}
	if g.results != nil {
		if answer := g.results(call.Method, string(call.Params)); answer != "" {
			return fmt.Sprintf(`{"jsonrpc":"2.0","id":%s,%s}`, call.ID, answer)
		}
	}
	result := call.Method
	if call.Method == "eth_large" {
		result = strings.Repeat("x", 1<<20)
	}
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%s,"result":"%s"}`, call.ID, result)
}

func (g *fakeGeth) serve(connection net.Conn) {
	messages := json.NewDecoder(connection)
	for {
		var message json.RawMessage
		if messages.Decode(&message) != nil {
			return
		}
		calls, isBatch, _ := parse(message)
		var answers []string
		for _, call := range calls {
			if answer := g.answer(call); answer != "" {
				answers = append(answers, answer)
			}
		}
		if text := strings.Join(answers, ","); text != "" && isBatch {
			fmt.Fprintf(connection, "[%s]\n", text)
		} else if text != "" {
			fmt.Fprintln(connection, text)
		}
	}
}

// listenAsGeth starts a geth that listens on that socket.
func listenAsGeth(t *testing.T, path string) *fakeGeth {
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	geth := &fakeGeth{}
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go geth.serve(connection)
		}
	}()
	return geth
}

// serving starts a geth and the port before it.
func serving(t *testing.T, node settings) (*fakeGeth, *backend, *httptest.Server) {
	path := filepath.Join(t.TempDir(), "geth.ipc")
	geth := listenAsGeth(t, path)
	backend := newBackend(path)
	return geth, backend, servePort(t, node, backend, nil)
}

// servePort starts the port before a geth, with the answers of `own` if it is not nil.
func servePort(t *testing.T, node settings, backend *backend, own *ownAnswers) *httptest.Server {
	front := newFront(&node, backend, limits{calls: 80, answers: 6 << 20, body: 1 << 20}, own != nil, own)
	front.open.Store(true)
	server := httptest.NewServer(front)
	t.Cleanup(server.Close)
	return server
}

var served = settings{
	HTTPModules: []string{"eth"}, HTTPCors: []string{"http://app.example"}, HTTPVirtualHosts: []string{"localhost"},
	WSHost: "127.0.0.1", WSModules: []string{"eth"}, WSOrigins: []string{"http://app.example"},
}

func post(t *testing.T, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	request, _ := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	request.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
		if headers[i] == "Host" {
			request.Host = headers[i+1]
		}
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response, string(text)
}

func call(id int, method string) string {
	return fmt.Sprintf(`{"jsonrpc":"2.0","id":%d,"method":"%s"}`, id, method)
}

func TestHTTP(t *testing.T) {
	geth, _, server := serving(t, served)
	if _, text := post(t, server.URL, call(7, "eth_a")); text != `{"jsonrpc":"2.0","id":7,"result":"eth_a"}`+"\n" {
		t.Error(text)
	}
	if _, text := post(t, server.URL, call(1, "eth_large")); len(text) < 1<<20 || !strings.HasSuffix(text, "\"}\n") {
		t.Errorf("%d bytes", len(text))
	}
	if _, text := post(t, server.URL, `{"jsonrpc":"2.0","method":"eth_b"}`); text != "" {
		t.Error(text)
	}
	if _, text := post(t, server.URL, call(1, "eth_subscribe")); !strings.Contains(text, notSubscribing) {
		t.Error(text)
	}
	if _, text := post(t, server.URL, privateRequest); !strings.Contains(text, "nothing was sent") {
		t.Error(text)
	}
	// The notification has gone by another connection, or by the same one before.
	post(t, server.URL, call(1, "eth_c"))
	if got := geth.methods(); !strings.Contains(got, "eth_b") || strings.Contains(got, "send") || strings.Contains(got, "subscribe") {
		t.Error(got)
	}
}

func TestHTTPChecksAsGethDoes(t *testing.T) {
	_, _, server := serving(t, served)
	for name, each := range map[string]struct {
		headers []string
		code    int
	}{
		"address":      {nil, 200},
		"host name":    {[]string{"Host", "LOCALHOST:8545"}, 200},
		"other host":   {[]string{"Host", "evil.example"}, 403},
		"content type": {[]string{"Content-Type", "text/plain"}, 415},
	} {
		if response, text := post(t, server.URL, call(1, "eth_a"), each.headers...); response.StatusCode != each.code {
			t.Errorf("%s: %d %s", name, response.StatusCode, text)
		}
	}
	if response, _ := post(t, server.URL+"/other", call(1, "eth_a")); response.StatusCode != 404 {
		t.Error(response.Status)
	}
	if response, _ := post(t, server.URL, strings.Repeat(" ", 1<<20+1)); response.StatusCode != 413 {
		t.Error(response.Status)
	}
	for origin, allowed := range map[string]string{"http://app.example": "http://app.example", "http://evil.example": ""} {
		response, _ := post(t, server.URL, call(1, "eth_a"), "Origin", origin)
		if got := response.Header.Get("Access-Control-Allow-Origin"); got != allowed {
			t.Errorf("%s: %s", origin, got)
		}
	}
}

func TestNothingIsAnsweredBeforeItIsOpen(t *testing.T) {
	front := newFront(&served, nil, limits{}, false, nil)
	recorder := httptest.NewRecorder()
	front.ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(call(1, "eth_a"))))
	if recorder.Code != http.StatusServiceUnavailable || !strings.Contains(recorder.Body.String(), `"error"`) {
		t.Error(recorder.Code, recorder.Body)
	}
}

func TestBatches(t *testing.T) {
	geth, _, server := serving(t, served)
	many := make([]string, 40)
	for i := range many {
		many[i] = call(i, fmt.Sprint("eth_", i))
	}
	many[20], many[30] = privateRequest, `{"jsonrpc":"2.0","method":"eth_quiet"}`
	_, text := post(t, server.URL, "["+strings.Join(many, ",")+"]")
	var answers []struct {
		ID     int
		Result string
		Error  *failure
	}
	if err := json.Unmarshal([]byte(text), &answers); err != nil || len(answers) != 39 {
		t.Fatal(len(answers), text)
	}
	for i, each := range answers {
		switch {
		case i == 20 && each.Error == nil:
			t.Error(each)
		case i != 20 && i < 30 && (each.ID != i || each.Result != fmt.Sprint("eth_", i)):
			t.Error(i, each)
		}
	}
	if got := geth.methods(); strings.Contains(got, "send") || !strings.Contains(got, "eth_quiet") {
		t.Error(got)
	}
	for body, expected := range map[string]string{
		"[]": "empty batch",
		"[" + strings.Repeat(call(1, "eth_a")+",", 80) + call(1, "eth_a") + "]":                                 "batch too large",
		"[" + strings.Repeat(call(1, "eth_large")+",", 10) + strings.Repeat(call(1, "eth_a")+",", chunk) + "5]": "response too large",
	} {
		if _, text := post(t, server.URL, body); !strings.Contains(text, expected) {
			t.Errorf("%s: %.200s", expected, text)
		}
	}
	if _, text := post(t, server.URL, `[{"jsonrpc":"2.0","method":"eth_b"}]`); text != "" {
		t.Error(text)
	}
}

func TestWebSocket(t *testing.T) {
	geth, _, server := serving(t, served)
	url := "ws" + strings.TrimPrefix(server.URL, "http")
	if _, _, err := websocket.DefaultDialer.Dial(url, http.Header{"Origin": {"http://evil.example"}}); err == nil {
		t.Error("a page of another origin was let in")
	}
	connection, _, err := websocket.DefaultDialer.Dial(url, http.Header{"Origin": {"http://app.example"}})
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	connection.SetReadDeadline(time.Now().Add(10 * time.Second))
	for _, each := range []struct{ message, answer string }{
		{call(1, "eth_subscribe"), `"result":"eth_subscribe"`},
		{privateRequest, "nothing was sent"},
		{"[" + privateRequest + "," + call(2, "eth_a") + "]", `"result":"eth_a"`},
		{call(1, "eth_large"), "xxx"},
	} {
		connection.WriteMessage(websocket.TextMessage, []byte(each.message))
		if _, text, err := connection.ReadMessage(); err != nil || !strings.Contains(string(text), each.answer) {
			t.Errorf("%.100s: %.200s %v", each.message, text, err)
		}
	}
	if got := geth.methods(); strings.Contains(got, "eth_send") {
		t.Error(got)
	}
}

func TestUnixSocket(t *testing.T) {
	geth, backend, _ := serving(t, served)
	path := filepath.Join(t.TempDir(), "owner.ipc")
	listener, err := listenUnix(path)
	if err != nil {
		t.Fatal(err)
	}
	go serveSocket(listener, &service{geth: backend, rules: newRules([]string{"eth", "admin"}, false, nil)})
	connection, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(10 * time.Second))
	answers := bufio.NewReader(connection)
	for _, each := range []struct{ message, answer string }{
		{call(1, "admin_peers"), `"result":"admin_peers"`},
		{privateRequest, "nothing was sent"},
		{"\n[" + privateRequest + "]", "nothing was sent"},
		{call(1, "engine_x"), "-32601"},
		{"}", "parse error"},
	} {
		io.WriteString(connection, each.message)
		if text, err := answers.ReadString('\n'); err != nil || !strings.Contains(text, each.answer) {
			t.Errorf("%s: %s %v", each.message, text, err)
		}
	}
	if got := geth.methods(); got != "admin_peers" {
		t.Error(got)
	}
}

func TestSettingsAreGeths(t *testing.T) {
	path := filepath.Join(t.TempDir(), "geth.toml")
	text := "[Eth]\nSyncMode = \"full\"\n[Node]\nHTTPHost = \"127.0.0.1\"\nHTTPPort = 8545\nHTTPModules = [\"eth\"]\n" +
		"[Node.P2P]\nMaxPeers = 1\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if node, err := readSettings(path); err != nil || node.HTTPPort != 8545 || node.HTTPModules[0] != "eth" || node.WSHost != "" {
		t.Error(node, err)
	}
}

func TestThePortIsBoundBeforeGethRuns(t *testing.T) {
	for _, more := range [][]string{nil, {"--tm", "tm.ipc"}} {
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		address := free.Addr().(*net.TCPAddr)
		free.Close()
		folder := t.TempDir()
		config, path, socket := filepath.Join(folder, "geth.toml"), filepath.Join(folder, "geth.ipc"), filepath.Join(folder, "rpc.ipc")
		text := fmt.Sprintf("[Node]\nHTTPHost = \"127.0.0.1\"\nHTTPPort = %d\nHTTPModules = [\"eth\"]\n", address.Port)
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		arguments, flags := os.Args, flag.CommandLine
		defer func() { os.Args, flag.CommandLine = arguments, flags }()
		os.Args = append([]string{"quorumkit-rpc", "--config", config, "--geth", path, "--socket", socket, "--modules", "eth"}, more...)
		flag.CommandLine = flag.NewFlagSet(os.Args[0], flag.ContinueOnError)
		stop, cancel := context.WithCancel(context.Background())
		ended := make(chan error)
		go func() { ended <- run(stop) }()

		within := func(expected int) (code int, text string) {
			for deadline := time.Now().Add(10 * time.Second); code != expected && time.Now().Before(deadline); time.Sleep(lookEvery) {
				response, err := http.Post("http://"+address.String(), "application/json", strings.NewReader(call(1, "eth_a")))
				if err == nil {
					answer, _ := io.ReadAll(response.Body)
					response.Body.Close()
					code, text = response.StatusCode, string(answer)
				}
			}
			return code, text
		}
		if code, text := within(http.StatusServiceUnavailable); code != http.StatusServiceUnavailable || !strings.Contains(text, notReady) {
			t.Error(code, text)
		}
		if exists(socket) {
			t.Error("the owner's socket is there before geth answers")
		}
		if more == nil {
			listenAsGeth(t, path)
			if code, text := within(http.StatusOK); code != http.StatusOK || !strings.Contains(text, `"result":"eth_a"`) {
				t.Error(code, text)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}
