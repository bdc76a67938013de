package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestPortIsBoundBeforeGethRuns(t *testing.T) {
	for _, more := range [][]string{nil, {"--tm", "tm.ipc"}} {
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		address := free.Addr().(*net.TCPAddr)
		free.Close()
		folder := t.TempDir()
		config, path, socket := filepath.Join(folder, "geth.toml"), rpctest.SocketPath(t, "geth.ipc"), rpctest.SocketPath(t, "rpc.ipc")
		text := fmt.Sprintf("[Node]\nHTTPHost = \"127.0.0.1\"\nHTTPPort = %d\nHTTPModules = [\"eth\"]\n", address.Port)
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		args := append([]string{"--config", config, "--geth", path, "--socket", socket, "--modules", "eth", "--outbox", folder}, more...)
		stop, cancel := context.WithCancel(context.Background())
		ended := make(chan error)
		go func() { ended <- run(stop, parseFlags(args)) }()

		waitForStatus := func(expected int) (code int, text string) {
			for deadline := time.Now().Add(rpctest.Patience); code != expected && time.Now().Before(deadline); time.Sleep(pollInterval) {
				response, err := http.Post("http://"+address.String(), "application/json", strings.NewReader(rpctest.Request(1, "eth_a", "[]")))
				if err == nil {
					answer, _ := io.ReadAll(response.Body)
					response.Body.Close()
					code, text = response.StatusCode, string(answer)
				}
			}
			return code, text
		}
		if code, text := waitForStatus(http.StatusServiceUnavailable); code != http.StatusServiceUnavailable || !strings.Contains(text, "the node is starting") {
			t.Error(code, text)
		}
		if exists(socket) {
			t.Error("the owner's socket is there before geth answers")
		}
		if more == nil {
			rpctest.StartGethAt(t, path)
			if code, text := waitForStatus(http.StatusOK); code != http.StatusOK || !strings.Contains(text, `"result":"eth_a"`) {
				t.Error(code, text)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}
