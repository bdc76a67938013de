package server

import (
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
