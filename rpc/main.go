// quorumkit-rpc is the JSON-RPC port of a node that runs go-ethereum. It serves HTTP, WebSocket and a unix socket, and asks
// geth over geth's own socket, which nobody else is to use.
//
// geth ignores fields that it does not know, so it would publish a transaction that GoQuorum's clients mean to be private.
// This program refuses such requests, and it writes every request anew from what it understood (request.go).
package main

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"quorumkit.invalid/rpc/internal/private"
)

const (
	lookEvery  = 20 * time.Millisecond
	stopWithin = 2 * time.Second
)

func main() {
	stop, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer cancel()
	if err := run(stop); err != nil {
		// The node program reads the reason in this line, as it does with geth.
		fmt.Printf("Fatal: %v\n", err)
		os.Exit(1)
	}
}

// run serves until it is told to stop.
func run(stop context.Context) error {
	var (
		config   = flag.String("config", "geth.toml", "geth's configuration: its JSON-RPC settings hold for this program")
		geth     = flag.String("geth", "", "geth's own socket")
		socket   = flag.String("socket", "", "the socket to serve for the console and other programs of the node's owner")
		modules  = flag.String("modules", "", "the API modules of that socket, separated by commas")
		openOnce = flag.String("open-once", "", "a file; HTTP and WebSocket are served once it exists")
		freeGas  = flag.Bool("free-gas", false, "take a gas price of 0 for one that the node is to choose")
		graphQL  = flag.Bool("graphql", false, "serve geth's GraphQL, too")
		calls    = flag.Int("rpc.batch-request-limit", 1000, "requests in a batch")
		answers  = flag.Int("rpc.batch-response-max-size", 25_000_000, "bytes that a batch is answered with")
		body     = flag.Int("rpc.http-body-limit", 5, "MiB of an HTTP request")
		signer   = flag.String("signer", "", "the socket of geth's signer, to sign transactions that pay nothing")
		blocks   = flag.Int("rpc.rangelimit", 0, "blocks that geth reads for a query for logs; 0 for any number")
	)
	unprotected := flag.Bool("rpc.allow-unprotected-txs", false, "publish transactions without a chain id")
	var private private.Settings
	flag.StringVar(&private.Manager, "tm", "", "the socket of the node's transaction manager; switches private transactions on")
	flag.StringVar(&private.Store, "private-state", "data/private", "the directory of the state of private contracts")
	always := flag.String("always-for", "", "keys of the parties of every private contract, separated by commas")
	flag.Parse()
	node, err := readSettings(*config)
	if err != nil {
		return err
	}
	backend := newBackend(*geth)
	backend.limitsRange = *blocks > 0
	if *freeGas && *signer != "" {
		backend.signer = newBackend(*signer)
	}
	ownModules := strings.Split(*modules, ",")
	var own *ownAnswers
	if private.Manager != "" {
		own = &ownAnswers{geth: backend, freeGas: *freeGas, unprotected: *unprotected}
		ownModules = append(ownModules, "quorumkit")
	}
	front := newFront(node, backend, limits{*calls, *answers, int64(*body) << 20}, *freeGas, own)
	// The port is bound before geth runs, so that no other program takes it in the meantime.
	listener, err := net.Listen("tcp", net.JoinHostPort(node.HTTPHost, strconv.Itoa(node.HTTPPort)))
	if err != nil {
		return err
	}
	server := &http.Server{ // geth's own times (rpc/http.go, DefaultHTTPTimeouts)
		Handler: front, ReadTimeout: 30 * time.Second, ReadHeaderTimeout: 30 * time.Second,
		WriteTimeout: answerWithin, IdleTimeout: 120 * time.Second,
	}
	go server.Serve(listener)
	defer func() {
		end, cancel := context.WithTimeout(context.Background(), stopWithin)
		defer cancel()
		server.Shutdown(end)
	}()
	if !waitUntil(stop, backend.isUp) {
		return nil
	}
	if own != nil {
		private.Geth, private.Always = *geth, splitList(*always)
		end, err := own.open(stop, private)
		if err != nil {
			return err
		}
		defer end()
	}
	local, err := listenUnix(*socket)
	if err != nil {
		return err
	}
	defer local.Close()
	go serveSocket(local, &service{geth: backend, rules: newRules(ownModules, *freeGas, own)})
	if *graphQL {
		if front.graphQL, err = proxyGraphQL(backend); err != nil {
			return err
		}
	}
	if waitUntil(stop, func() bool { return *openOnce == "" || exists(*openOnce) }) {
		front.open.Store(true)
		fmt.Printf("INFO ready at http://%s\n", listener.Addr())
		<-stop.Done()
	}
	return nil
}

// splitList returns the items of a list separated by commas.
func splitList(text string) []string {
	return strings.FieldsFunc(text, func(char rune) bool { return char == ',' })
}

// waitUntil returns true once the condition holds, and false if the program is to stop before.
func waitUntil(stop context.Context, holds func() bool) bool {
	for !holds() {
		select {
		case <-stop.Done():
			return false
		case <-time.After(lookEvery):
		}
	}
	return true
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// listenUnix opens a socket that only this user can connect to.
func listenUnix(path string) (net.Listener, error) {
	defer syscall.Umask(syscall.Umask(0o177))
	return net.Listen("unix", path)
}
