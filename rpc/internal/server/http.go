package server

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
	"time"

	"github.com/klauspost/compress/gzhttp"
	"github.com/rs/cors"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// timeoutMargin ends a request a moment early, as geth does, so that a client with the same timeout gets the response.
const timeoutMargin = 100 * time.Millisecond

var contentTypes = []string{"application/json", "application/json-rpc", "application/jsonrequest"}

func (s *Server) newHTTPHandler() http.Handler {
	handler := http.Handler(http.HandlerFunc(s.serveJSONRPC))
	if origins := s.config.HTTPCors; len(origins) > 0 {
		handler = cors.New(cors.Options{
			AllowedOrigins: origins, AllowedMethods: []string{http.MethodPost, http.MethodGet},
			AllowedHeaders: []string{"*"}, MaxAge: 600,
		}).Handler(handler)
	}
	return gzhttp.GzipHandler(allowHosts(s.config.HTTPVirtualHosts, handler))
}

// allowHosts refuses requests for other host names, so that no web page reaches the port by DNS rebinding. IP addresses always
// pass.
func allowHosts(names []string, next http.Handler) http.Handler {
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

func (s *Server) serveJSONRPC(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && r.ContentLength == 0 && r.URL.RawQuery == "" && s.config.Table(r.URL.Path) != nil {
		return // a load balancer's health check
	}
	endpoint, ok := s.endpointFor(w, r, s.config.HTTPModules)
	if !ok {
		return
	}
	if r.Method == http.MethodGet && r.URL.Query().Has("ready") {
		serveCheck(w, r, endpoint.table)
		return
	}
	if status, message := s.validate(r); message != "" {
		http.Error(w, message, status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	var body bytes.Buffer
	if r.ContentLength > 0 {
		body.Grow(int(r.ContentLength) + bytes.MinRead)
	}
	if _, err := body.ReadFrom(io.LimitReader(r.Body, s.config.MaxBodySize)); err != nil {
		return // the client has left
	}
	reqs, isBatch, err := jsonrpc.Parse(body.Bytes())
	if err != nil {
		w.Write(jsonrpc.ErrorResponse(err))
		return
	}
	ctx, cancel := context.WithTimeout(auth.NewContext(r.Context(), endpoint.key), s.config.Timeout-timeoutMargin)
	defer cancel()
	w.Write(endpoint.answer(ctx, reqs, isBatch))
}

// serveCheck tells a load balancer whether the node can serve a URL. The request has a query and no path of its own, because earlier
// releases answer 200 to a GET without a query at any path below /private/.
func serveCheck(w http.ResponseWriter, r *http.Request, table *methods.Table) {
	if table.Obstacle == nil {
		http.Error(w, "not found: only a group's URL, /private/group/CHAIN_ID, has this check", http.StatusNotFound)
	} else if obstacle := table.Obstacle(r.Context()); obstacle != "" {
		http.Error(w, obstacle, http.StatusServiceUnavailable)
	} else {
		fmt.Fprintln(w, "ready")
	}
}

// validate returns the status and message with which a request is refused. The message is empty for a valid request.
func (s *Server) validate(r *http.Request) (status int, message string) {
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		return http.StatusMethodNotAllowed, "method not allowed"
	}
	if limit := s.config.MaxBodySize; r.ContentLength > limit {
		return http.StatusRequestEntityTooLarge, fmt.Sprintf("content length too large (%d>%d)", r.ContentLength, limit)
	}
	contentType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if r.Method != http.MethodOptions && !slices.Contains(contentTypes, contentType) {
		return http.StatusUnsupportedMediaType, "invalid content type, only application/json is supported"
	}
	return 0, ""
}
