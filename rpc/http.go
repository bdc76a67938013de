package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
	"github.com/klauspost/compress/gzhttp"
	"github.com/rs/cors"
)

var contentTypes = []string{"application/json", "application/json-rpc", "application/jsonrequest"}

const notReady = "the node is starting, and answers once it is at its last block again: try again in a moment"

// front answers at the node's port, once it is open.
type front struct {
	open    atomic.Bool
	calls   http.Handler
	sockets http.Handler // nil where WebSocket is off, as is graphQL
	graphQL http.Handler
}

// newFront serves HTTP, and WebSocket at the same port, as geth would with those settings (node/rpcstack.go).
func newFront(node *settings, geth *backend, limits limits, freeGas bool, own *ownAnswers) *front {
	calls := http.Handler(&httpCalls{&service{geth, newRules(node.HTTPModules, freeGas, own), limits}})
	if len(node.HTTPCors) > 0 {
		calls = cors.New(cors.Options{
			AllowedOrigins: node.HTTPCors, AllowedMethods: []string{http.MethodPost, http.MethodGet},
			AllowedHeaders: []string{"*"}, MaxAge: 600,
		}).Handler(calls)
	}
	calls = gzhttp.GzipHandler(onlyHosts(node.HTTPVirtualHosts, calls))
	var sockets http.Handler
	if node.WSHost != "" {
		sockets = webSockets(&service{geth, newRules(node.WSModules, freeGas, own), limits}, node.WSOrigins)
	}
	return &front{calls: calls, sockets: sockets}
}

func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case !f.open.Load():
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
		w.Write(errorf(codeServer, notReady).answer(null))
	case f.graphQL != nil && strings.HasPrefix(r.URL.Path, graphQLPath):
		f.graphQL.ServeHTTP(w, r)
	case r.URL.Path != "/":
		http.Error(w, "not found", http.StatusNotFound)
	case f.sockets != nil && websocket.IsWebSocketUpgrade(r):
		f.sockets.ServeHTTP(w, r)
	default:
		f.calls.ServeHTTP(w, r)
	}
}

// onlyHosts refuses requests for other host names, so that no web page reaches the port through a name of its own. Addresses
// always pass.
func onlyHosts(names []string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, err := net.SplitHostPort(r.Host)
		if err != nil {
			host = r.Host // without a port
		}
		isName := host != "" && net.ParseIP(strings.Trim(host, "[]")) == nil
		if isName && !slices.Contains(names, "*") && !slices.Contains(names, strings.ToLower(host)) {
			http.Error(w, "invalid host specified", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// httpCalls answers JSON-RPC over HTTP.
type httpCalls struct{ *service }

func (s *httpCalls) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && r.ContentLength == 0 && r.URL.RawQuery == "" {
		return // a load balancer looks whether the port is open
	}
	if code, problem := s.problem(r); problem != "" {
		http.Error(w, problem, code)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	var body bytes.Buffer
	if r.ContentLength > 0 {
		body.Grow(int(r.ContentLength) + bytes.MinRead)
	}
	if _, err := body.ReadFrom(io.LimitReader(r.Body, s.limits.body)); err != nil {
		return // the client has gone
	}
	// A moment before the server closes the connection, so that the client learns the reason.
	ctx, cancel := context.WithTimeout(r.Context(), answerWithin-100*time.Millisecond)
	defer cancel()
	calls, isBatch, problem := parse(body.Bytes())
	switch {
	case problem != nil:
		w.Write(problem.answer(null))
	case isBatch:
		w.Write(s.answerBatch(ctx, calls))
	default:
		s.answerOne(ctx, &calls[0], w)
	}
}

func (s *httpCalls) problem(r *http.Request) (code int, text string) {
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		return http.StatusMethodNotAllowed, "method not allowed"
	}
	if r.ContentLength > s.limits.body {
		text := fmt.Sprintf("content length too large (%d>%d)", r.ContentLength, s.limits.body)
		return http.StatusRequestEntityTooLarge, text
	}
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if r.Method != http.MethodOptions && !slices.Contains(contentTypes, kind) {
		return http.StatusUnsupportedMediaType, "invalid content type, only application/json is supported"
	}
	return 0, ""
}
