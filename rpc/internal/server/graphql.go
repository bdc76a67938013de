package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/graph-gophers/graphql-go"
	"github.com/vektah/gqlparser/v2/gqlerror"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

const (
	graphQLPath        = "/graphql"
	maxGraphQLBodySize = 5 << 20 // as in geth
	maxGraphQLDepth    = 20      // as in geth
)

// mutationSchema is the part of geth's schema (graphql/schema.go) that sends transactions.
const mutationSchema = `
	scalar Bytes
	scalar Bytes32
	schema { query: Query mutation: Mutation }
	type Query {}
	type Mutation { sendRawTransaction(data: Bytes!): Bytes32! }
`

// EnableGraphQL serves geth's GraphQL. It must be called before [Server.Open]. idleTime returns the present time while
// the chain makes no blocks.
//
// geth serves GraphQL only on a TCP port, which can require no secret (graphql/service.go, node/rpcstack.go). So it is told to
// open one on loopback. Every program on the machine can query and send signed transactions there; SECURITY.md lists the port.
func (s *Server) EnableGraphQL(ctx context.Context, client *geth.Client, idleTime func() (uint64, bool)) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	address := listener.Addr().(*net.TCPAddr)
	listener.Close()
	// A port is open already if only this program was restarted.
	if err = client.Call(ctx, new(any), "admin_stopHTTP"); err == nil {
		err = client.Call(ctx, new(any), "admin_startHTTP", "127.0.0.1", address.Port, "", "web3", "localhost")
	}
	if err != nil {
		return fmt.Errorf("GraphQL: %w", err)
	}
	if s.config.Auth != nil && s.config.Auth.Keys != nil {
		fmt.Printf("WARN geth serves GraphQL at %s without an API key, to every program on this machine\n", address)
	}
	proxy := newGraphQLProxy(&url.URL{Scheme: "http", Host: address.String()}, func(key *auth.Key) *methods.Table {
		table, _ := s.tableFor(key, "/")
		return table
	})
	proxy.idleTime, s.graphQL = idleTime, proxy
	return nil
}

func (s *Server) serveGraphQL(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodOptions && r.ContentLength == 0 { // a CORS preflight has no credentials
		s.graphQL.ServeHTTP(w, r)
		return
	}
	key, ok := s.authenticate(w, r)
	if !ok {
		return
	}
	if err := methods.Authorize(key, auth.Read); err != nil {
		writeError(w, http.StatusForbidden, err)
		return
	}
	r.Header.Del("Authorization")
	r.URL.RawQuery = ""
	s.graphQL.ServeHTTP(w, r.WithContext(auth.NewContext(r.Context(), key)))
}

// graphQLProxy forwards queries to geth. It runs the mutation sendRawTransaction itself, as eth_sendRawTransaction, and
// adds GoQuorum's private fields.
type graphQLProxy struct {
	target    *url.URL
	table     tableOfKey
	mutations *graphql.Schema
	idleTime  func() (seconds uint64, ok bool)
}

type graphQLRequest struct {
	Query         string          `json:"query"`
	OperationName string          `json:"operationName"`
	Variables     json.RawMessage `json:"variables"`
}

func newGraphQLProxy(target *url.URL, table tableOfKey) *graphQLProxy {
	mutations := graphql.MustParseSchema(mutationSchema, &mutationResolver{table}, graphql.MaxDepth(maxGraphQLDepth))
	return &graphQLProxy{target, table, mutations, func() (uint64, bool) { return 0, false }}
}

func (p *graphQLProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxGraphQLBodySize))
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(p.target)
		r.Out.Host = r.In.Host // geth checks it
	}}
	if len(body) > 0 {
		var req graphQLRequest
		if err := json.Unmarshal(body, &req); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if req, proxy.ModifyResponse = p.route(r.Context(), req); proxy.ModifyResponse != nil {
			r.Header.Del("Accept-Encoding")
		}
		body, _ = json.Marshal(req)
	}
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(body)), int64(len(body)), nil
	proxy.ServeHTTP(w, r)
}

// route returns the request for geth, and the change to geth's response if one is needed.
func (p *graphQLProxy) route(ctx context.Context, req graphQLRequest) (graphQLRequest, func(*http.Response) error) {
	// geth gets this in place of a request that is answered here, to check the host name and to set the CORS headers.
	empty := graphQLRequest{Query: "{__typename}"}
	doc, err := parseDocument(req)
	if err == nil && doc.hasMutation() {
		return empty, func(response *http.Response) error { return p.mutate(ctx, req, response) }
	}
	if err == nil {
		err = p.checkNewBlocks(ctx, doc)
	}
	if err != nil {
		return empty, func(response *http.Response) error { return refuseQuery(response, err) }
	}
	replaced := p.replacePrivateFields(doc)
	if now, isIdle := p.idleTime(); isIdle {
		calls, err := replaceCalls(doc, req, p.table, now)
		if err != nil {
			return empty, func(response *http.Response) error { return refuseQuery(response, err) }
		}
		maps.Copy(replaced, calls)
	}
	// geth does not know block strings, and would read their content as a part of the document. Other queries keep their text, so
	// that the positions in geth's errors are right.
	if len(replaced) > 0 || strings.Contains(req.Query, `"""`) {
		req.Query = doc.String()
	}
	if len(replaced) == 0 && doc.addresses == nil {
		return req, nil
	}
	return req, func(response *http.Response) error {
		if err := p.checkPublic(ctx, doc.addresses); err != nil { // only now, as geth may have answered from a new block
			return refuseQuery(response, err)
		} else if len(replaced) == 0 {
			return nil
		}
		return p.fillFields(ctx, replaced, response)
	}
}

// refuseQuery puts an error into geth's response, unless geth has refused the client.
func refuseQuery(response *http.Response, reason error) error {
	if response.StatusCode == http.StatusForbidden {
		return nil
	}
	refusal := &gqlerror.Error{Message: reason.Error()}
	if syntax := new(gqlerror.Error); errors.As(reason, &syntax) {
		refusal = &gqlerror.Error{Message: "syntax error: " + syntax.Message, Locations: syntax.Locations}
	}
	body, err := json.Marshal(map[string]any{"errors": gqlerror.List{refusal}})
	response.StatusCode = http.StatusBadRequest
	replaceBody(response, body)
	return err
}

// mutate runs a mutation and puts its result into geth's response, unless geth has refused the client.
func (p *graphQLProxy) mutate(ctx context.Context, req graphQLRequest, response *http.Response) error {
	if response.StatusCode != http.StatusOK {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, geth.RequestTimeout)
	defer cancel()
	var variables map[string]any
	json.Unmarshal(req.Variables, &variables) // Exec reports missing variables
	result := p.mutations.Exec(ctx, req.Query, req.OperationName, variables)
	for _, err := range result.Errors {
		response.StatusCode = http.StatusBadRequest
		if strings.HasSuffix(err.Message, `on type "Query".`) {
			err.Message += " Send sendRawTransaction in a document without queries."
		}
	}
	body, err := json.Marshal(result)
	replaceBody(response, body)
	return err
}

func replaceBody(response *http.Response, body []byte) {
	response.Body.Close()
	response.Body, response.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	response.Header.Del("Content-Length")
}

type mutationResolver struct {
	table tableOfKey
}

func (m *mutationResolver) SendRawTransaction(ctx context.Context, args struct{ Data hexutil.Bytes }) (hash common.Hash, err error) {
	err = m.table.call(ctx, &hash, "eth_sendRawTransaction", args.Data)
	return hash, err
}

// A tableOfKey returns the methods for an API key.
type tableOfKey func(*auth.Key) *methods.Table

// call calls a method of the module eth, with the rights of the client's key.
func (table tableOfKey) call(ctx context.Context, result any, method string, params ...any) error {
	req, err := jsonrpc.NewRequest(method, params...)
	if err != nil {
		return err
	}
	return jsonrpc.DecodeResult(table(auth.FromContext(ctx)).Answer(ctx, req, []string{"eth"}), result)
}
