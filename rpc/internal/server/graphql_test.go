package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

func TestGraphQLMutationUsesMethodTable(t *testing.T) {
	var forwarded []string
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		forwarded = append(forwarded, string(body))
		if r.Host == "other.example" {
			http.Error(w, "invalid host specified", http.StatusForbidden)
			return
		}
		io.WriteString(w, `{"data":"from geth"}`)
	}))
	defer upstream.Close()
	target, _ := url.Parse(upstream.URL)
	table := methods.NewTable(geth.NewClient(""), false)
	hash, sent := common.HexToHash("0x1"), 0
	table.Add("eth_sendRawTransaction", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		if req.FirstParam().Str != "0x01" {
			return nil, errors.New("refused by the table")
		}
		sent++
		return methods.Constant(hash)(req)
	}})
	proxy := newGraphQLProxy(target, func(*auth.Key) *methods.Table { return table })

	for _, tc := range []struct{ host, body, expected string }{
		{"localhost", `{"query":"{block{number}}"}`, "from geth"},
		{"localhost", `{"query":"mutation{sendRawTransaction(data:\"0x01\")}"}`, hash.Hex()},
		{"localhost", `{"QUERY":"mutation($d:Bytes!){x:send\u0052awTransaction(data:$d)}","variables":{"d":"0x02"}}`, "refused by the table"},
		{"localhost", `{"query":"query a{block{number}} mutation b{sendRawTransaction(data:\"0x01\")}","operationName":"b"}`, "without queries"},
		{"other.example", `{"query":"mutation{sendRawTransaction(data:\"0x01\")}"}`, "invalid host"},
	} {
		recorder := httptest.NewRecorder()
		proxy.ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, "http://"+tc.host+graphQLPath, strings.NewReader(tc.body)))
		if !strings.Contains(recorder.Body.String(), tc.expected) {
			t.Errorf("%s: %s", tc.body, recorder.Body)
		}
	}
	if sent != 1 || strings.Contains(fmt.Sprint(forwarded), "awTransaction") {
		t.Error(sent, forwarded)
	}
}

func TestGraphQLForwardsOnlyWhatItHasParsed(t *testing.T) {
	var forwarded graphQLRequest
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		json.NewDecoder(r.Body).Decode(&forwarded)
		io.WriteString(w, `{"data":"from geth"}`)
	}))
	defer upstream.Close()
	target, _ := url.Parse(upstream.URL)
	proxy := newGraphQLProxy(target, func(*auth.Key) *methods.Table { return methods.NewTable(geth.NewClient(""), false) })

	const empty, named = "{__typename}", "query sendRawTransaction{sendRawTransaction:chainID} # before sendRawTransaction"
	for _, tc := range []struct{ query, forwarded, answer string }{
		{named, named, "from geth"},
		{`{a(b:""" " c """)}`, "query {\na(b: \" \\\" c \")\n}\n", "from geth"},
		{"{block{\n  number(}}", empty, `"syntax error: Expected Name, found }","locations":[{"line":2,"column":10}]`},
		{`/* geth skips this */ mutation{sendRawTransaction(data:"0x01")}`, empty, "syntax error"},
		{"{" + strings.Repeat("a ", maxGraphQLTokens) + "}", empty, "more than 50000 tokens"},
		{strings.Repeat("{a", 2000), empty, "more than 64 levels"},
		{"{a(b:" + strings.Repeat("[", 1<<20), empty, "more than 64 levels"},
	} {
		body, _ := json.Marshal(graphQLRequest{Query: tc.query})
		recorder := httptest.NewRecorder()
		proxy.ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, graphQLPath, bytes.NewReader(body)))
		isRefused := recorder.Code == http.StatusBadRequest
		if forwarded.Query != tc.forwarded || isRefused != (tc.forwarded == empty) || !strings.Contains(recorder.Body.String(), tc.answer) {
			t.Errorf("%.80q: forwarded %.80q, answered %d %s", tc.query, forwarded.Query, recorder.Code, recorder.Body)
		}
	}
}
