package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/server"
)

const privateRequest = `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"]}]}`

func TestHTTP(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	if _, text := rpctest.Post(t, port.URL, rpctest.Request(7, "eth_a", "[]")); text != `{"jsonrpc":"2.0","id":7,"result":"eth_a"}`+"\n" {
		t.Error(text)
	}
	if _, text := rpctest.Post(t, port.URL, rpctest.Request(1, "eth_large", "[]")); len(text) < 1<<20 || !strings.HasSuffix(text, "\"}\n") {
		t.Errorf("%d bytes", len(text))
	}
	if _, text := rpctest.Post(t, port.URL, `{"jsonrpc":"2.0","method":"eth_b"}`); text != "" {
		t.Error(text)
	}
	if _, text := rpctest.Post(t, port.URL, rpctest.Request(1, "eth_subscribe", "[]")); !strings.Contains(text, "notifications not supported") {
		t.Error(text)
	}
	if _, text := rpctest.Post(t, port.URL, privateRequest); !strings.Contains(text, "nothing was sent") {
		t.Error(text)
	}
	// The server does not wait until geth has read a notification.
	rpctest.Eventually(func() bool { return strings.Contains(fake.Methods(), "eth_b") })
	if got := fake.Methods(); !strings.Contains(got, "eth_b") || strings.Contains(got, "send") || strings.Contains(got, "subscribe") {
		t.Error(got)
	}
}

func TestHTTPValidation(t *testing.T) {
	_, port := rpctest.ServePublic(t)
	for name, tc := range map[string]struct {
		headers []string
		code    int
	}{
		"address":      {nil, 200},
		"host name":    {[]string{"Host", "LOCALHOST:8545"}, 200},
		"other host":   {[]string{"Host", "evil.example"}, 403},
		"content type": {[]string{"Content-Type", "text/plain"}, 415},
	} {
		if response, text := rpctest.Post(t, port.URL, rpctest.Request(1, "eth_a", "[]"), tc.headers...); response.StatusCode != tc.code {
			t.Errorf("%s: %d %s", name, response.StatusCode, text)
		}
	}
	if response, _ := rpctest.Post(t, port.URL+"/other", rpctest.Request(1, "eth_a", "[]")); response.StatusCode != 404 {
		t.Error(response.Status)
	}
	if response, _ := rpctest.Post(t, port.URL, strings.Repeat(" ", 1<<20+1)); response.StatusCode != 413 {
		t.Error(response.Status)
	}
	for origin, allowed := range map[string]string{"http://app.example": "http://app.example", "http://evil.example": ""} {
		response, _ := rpctest.Post(t, port.URL, rpctest.Request(1, "eth_a", "[]"), "Origin", origin)
		if got := response.Header.Get("Access-Control-Allow-Origin"); got != allowed {
			t.Errorf("%s: %s", origin, got)
		}
	}
}

func TestConcurrentClientsWithSameID(t *testing.T) {
	fake, port := rpctest.ServePublic(t)
	fake.Results = func(_, params string) string {
		time.Sleep(time.Millisecond) // others wait, and share a message
		return `"result":` + params
	}
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			if params := fmt.Sprintf("[%d]", i); rpctest.Call(t, port, "eth_getBalance", params) != `"result":`+params {
				t.Errorf("client %d got another response", i)
			}
		})
	}
	all.Wait()
}

func TestUnavailableBeforeOpen(t *testing.T) {
	recorder := httptest.NewRecorder()
	body := strings.NewReader(rpctest.Request(1, "eth_a", "[]"))
	server.New(rpctest.Config(nil)).ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, "/", body))
	if recorder.Code != http.StatusServiceUnavailable || !strings.Contains(recorder.Body.String(), `"error"`) {
		t.Error(recorder.Code, recorder.Body)
	}
}

func TestReadSettings(t *testing.T) {
	path := filepath.Join(t.TempDir(), "geth.toml")
	text := "[Eth]\nSyncMode = \"full\"\n[Node]\nHTTPHost = \"127.0.0.1\"\nHTTPPort = 8545\nHTTPModules = [\"eth\"]\n" +
		"[Node.P2P]\nMaxPeers = 1\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if node, err := server.ReadSettings(path); err != nil || node.HTTPPort != 8545 || node.HTTPModules[0] != "eth" || node.WSHost != "" {
		t.Error(node, err)
	}
}
