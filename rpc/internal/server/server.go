// Package server serves JSON-RPC over HTTP, WebSocket and a unix socket, with the checks and limits of geth's own ports.
package server

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

const notReadyMessage = "the node is starting, and answers once it is at its last block again: try again in a moment"

// Config configures a [Server].
type Config struct {
	Settings
	// Table returns the methods that are served at a URL's path, or nil for an unknown path.
	Table       func(path string) *methods.Table
	Batch       methods.BatchLimits
	MaxBodySize int64         // bytes of an HTTP request
	Timeout     time.Duration // of an HTTP request; 0 means geth's
}

// A Server serves the node's JSON-RPC port. It responds with status 503 until [Server.Open] is called.
type Server struct {
	config  Config
	http    http.Handler
	graphQL http.Handler // nil if GraphQL is off
	isOpen  atomic.Bool
}

// New returns a server that serves HTTP and WebSocket on one port, as geth does (node/rpcstack.go).
func New(config Config) *Server {
	if config.Timeout == 0 {
		config.Timeout = geth.RequestTimeout
	}
	s := &Server{config: config}
	s.http = s.newHTTPHandler()
	return s
}

// Open lets the server answer requests.
func (s *Server) Open() { s.isOpen.Store(true) }

// HTTPServer returns an HTTP server for s, with geth's timeouts (rpc/http.go, DefaultHTTPTimeouts).
func (s *Server) HTTPServer() *http.Server {
	return &http.Server{
		Handler: s, ReadTimeout: 30 * time.Second, ReadHeaderTimeout: 30 * time.Second, IdleTimeout: 120 * time.Second,
		// There is time for the request, for a transaction that is being sent at the deadline, and for the response.
		WriteTimeout: 3 * s.config.Timeout,
	}
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case !s.isOpen.Load():
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		w.Write(jsonrpc.ErrorResponse(jsonrpc.Errorf(jsonrpc.CodeServer, notReadyMessage)))
	case s.graphQL != nil && strings.HasPrefix(r.URL.Path, graphQLPath):
		s.graphQL.ServeHTTP(w, r)
	case s.config.WSHost != "" && websocket.IsWebSocketUpgrade(r):
		s.serveWebSocket(w, r)
	default:
		s.http.ServeHTTP(w, r)
	}
}

// endpoint is what one kind of client may use.
type endpoint struct {
	table   *methods.Table
	modules []string
	batch   methods.BatchLimits
}

// endpointFor returns the endpoint at the request's path. If there is none, it responds with status 404 and returns false.
func (s *Server) endpointFor(w http.ResponseWriter, r *http.Request, modules []string) (endpoint, bool) {
	table := s.config.Table(r.URL.Path)
	if table == nil {
		http.Error(w, "not found", http.StatusNotFound)
	}
	return endpoint{table, modules, s.config.Batch}, table != nil
}

// answer returns the response to a parsed message, or nil if the client expects none.
func (e endpoint) answer(ctx context.Context, reqs []*jsonrpc.Request, isBatch bool) []byte {
	if isBatch {
		return e.table.AnswerBatch(ctx, reqs, e.modules, e.batch)
	}
	return e.table.Answer(ctx, reqs[0], e.modules)
}

// AtRoot returns a function for [Config.Table] that serves one table at the path "/".
func AtRoot(table *methods.Table) func(path string) *methods.Table {
	return func(path string) *methods.Table {
		if path != "/" {
			return nil
		}
		return table
	}
}
