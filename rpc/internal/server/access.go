package server

import (
	"errors"
	"net/http"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// authenticate returns the key of a request's client. If the client may not enter, it responds and returns false.
func (s *Server) authenticate(w http.ResponseWriter, r *http.Request) (*auth.Key, bool) {
	key, err := s.config.Auth.Authenticate(r)
	if s.config.Certificate != nil && r.TLS == nil && !s.config.Auth.IsOperator(r) {
		err = errors.New("this node requires TLS: use https:// or wss://")
	}
	if err != nil {
		w.Header().Set("WWW-Authenticate", "Bearer")
		writeError(w, http.StatusUnauthorized, jsonrpc.Errorf(methods.CodeUnauthorized, "%v", err))
	}
	return key, err == nil
}

// tableFor returns the methods that a key gets at a path, or nil for an unknown path.
func (s *Server) tableFor(key *auth.Key, path string) (*methods.Table, error) {
	table := s.config.Table(path)
	switch {
	case table == nil || key.Has(auth.Private):
		return table, nil
	case path == "/":
		return s.nonParty, nil
	case table.HasPrivate():
		return nil, methods.Authorize(key, auth.Private)
	}
	return table, nil
}

// writeError responds with an HTTP status and a JSON-RPC error.
func writeError(w http.ResponseWriter, status int, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(jsonrpc.ErrorResponse(err))
}
