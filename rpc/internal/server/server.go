// Package server serves JSON-RPC over HTTP, WebSocket and a unix socket, with the checks and limits of geth's own ports.
package server

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

const readTimeout = 30 * time.Second

const notReadyMessage = "the node is starting, and answers once it is at its last block again: try again in a moment"

// Config configures a [Server].
type Config struct {
	Settings
	// Table returns the methods that are served at a URL's path, or nil for an unknown path.
	Table func(path string) *methods.Table
	// PathPrefixes are paths such as /rpc, below which the server answers too. Other unknown paths are refused, as a mistyped
	// private URL must not publish a transaction.
	PathPrefixes []string
	// Auth authenticates clients. If it is nil, every client may do everything.
	Auth *auth.Authenticator
	// Certificate is nil if the port has no TLS.
	Certificate *Certificate

	Batch       methods.BatchLimits
	MaxBodySize int64         // bytes of an HTTP request
	Timeout     time.Duration // of an HTTP request; 0 means geth's
}

// A Server serves the node's JSON-RPC port. It responds with status 503 until [Server.Open] is called.
type Server struct {
	config   Config
	http     http.Handler
	graphQL  http.Handler   // nil if GraphQL is off
	nonParty *methods.Table // for API keys without the right "private"
	isOpen   atomic.Bool
	requests requests
}

// New returns a server that serves HTTP and WebSocket on one port, as geth does (node/rpcstack.go).
func New(config Config) *Server {
	if config.Timeout == 0 {
		config.Timeout = geth.RequestTimeout
	}
	s := &Server{config: config}
	s.requests.ctx, s.requests.interrupt = context.WithCancel(context.Background())
	s.http = s.newHTTPHandler()
	return s
}

// Open lets the server answer requests. The tables must be complete.
func (s *Server) Open() {
	s.nonParty = s.config.Table("/").WithoutPrivate()
	s.isOpen.Store(true)
}

// Start serves a listener in the background, and returns the HTTP server to shut down.
func (s *Server) Start(listener net.Listener) *http.Server {
	if s.config.Certificate != nil {
		listener = newTLSListener(listener, s.config.Certificate)
	}
	httpServer := &http.Server{ // with geth's timeouts (rpc/http.go, DefaultHTTPTimeouts)
		Handler: s, ReadTimeout: readTimeout, ReadHeaderTimeout: readTimeout, IdleTimeout: 120 * time.Second,
		// There is time for the request, for a transaction that is being sent at the deadline, and for the response.
		WriteTimeout: 3 * s.config.Timeout,
		BaseContext:  func(net.Listener) context.Context { return s.requests.ctx },
	}
	go httpServer.Serve(listener)
	return httpServer
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.URL.Path, r.URL.RawPath = s.withoutPrefix(r.URL.Path), ""
	if !s.isOpen.Load() {
		w.Header().Set("Retry-After", "1")
		writeError(w, http.StatusServiceUnavailable, jsonrpc.Errorf(jsonrpc.CodeServer, notReadyMessage))
		return
	}
	switch isGraphQL := s.graphQL != nil && strings.HasPrefix(r.URL.Path, graphQLPath); {
	case !isGraphQL && s.config.WSHost != "" && websocket.IsWebSocketUpgrade(r):
		s.serveWebSocket(w, r)
	case !s.requests.begin():
		w.Header().Set("Connection", "close")
		writeError(w, http.StatusServiceUnavailable, errStopping)
	case isGraphQL:
		defer s.requests.end()
		s.serveGraphQL(w, r)
	default:
		defer s.requests.end()
		s.http.ServeHTTP(w, r)
	}
}

// withoutPrefix returns a path without the longest of the path prefixes that it has.
func (s *Server) withoutPrefix(path string) string {
	shortest := path
	for _, prefix := range s.config.PathPrefixes {
		if rest, ok := strings.CutPrefix(path, prefix); ok && (rest == "" || rest[0] == '/') && len(rest) < len(shortest) {
			shortest = rest
		}
	}
	return cmp.Or(shortest, "/")
}

// endpoint is what one kind of client may use.
type endpoint struct {
	table     *methods.Table
	modules   []string
	batch     methods.BatchLimits
	key       *auth.Key
	userAgent string
}

// endpointFor returns the endpoint for a request's client and path. If there is none, it responds and returns false.
func (s *Server) endpointFor(w http.ResponseWriter, r *http.Request, modules []string) (endpoint, bool) {
	key, ok := s.authenticate(w, r)
	if !ok {
		return endpoint{}, false
	}
	table, err := s.tableFor(key, r.URL.Path)
	if err != nil {
		writeError(w, http.StatusForbidden, err)
	} else if table == nil {
		http.Error(w, "not found: JSON-RPC is at /, and below the paths in rpc.path_prefixes", http.StatusNotFound)
	}
	return endpoint{table, modules, s.config.Batch, key, r.UserAgent()}, table != nil
}

// answer returns the response to a parsed message, or nil if the client expects none.
func (e endpoint) answer(ctx context.Context, reqs []*jsonrpc.Request, isBatch bool) []byte {
	ctx = methods.WithUserAgent(ctx, e.userAgent)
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
