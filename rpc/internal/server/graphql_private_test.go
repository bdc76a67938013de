package server

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

func TestOnlyPrivateFieldsAreReplacedInQueries(t *testing.T) {
	for query, expected := range map[string]string{
		`{a{hash isPrivate,data : privateInputData}}`: `{a{hash quorumkit_isPrivate_isPrivate:raw,quorumkit_privateInputData_data:raw}}`,
		`{...on Transaction{isPrivate@skip(if:$b)}}`:  `{...on Transaction{quorumkit_isPrivate_isPrivate:raw@skip(if:$b)}}`,
	} {
		if got := withoutPrivateFields(query); got != expected {
			t.Error(got)
		}
	}
	for _, query := range []string{
		`query isPrivate($isPrivate:Boolean){isPrivate:hash ... isPrivate} fragment isPrivate on Block{isPrivateToo}`,
		`{a(b:"\" isPrivate",c:""" " isPrivate """)} # isPrivate`,
	} {
		if got := withoutPrivateFields(query); got != query {
			t.Error(got)
		}
	}
}

func TestGraphQLHasPrivateFields(t *testing.T) {
	markerAddress, payloadHash := common.Address{19: 0x7a}, bytes.Repeat([]byte{1}, payloadHashLength)
	marker := types.NewTx(&types.LegacyTx{To: &markerAddress, Data: payloadHash})
	ownMarker := types.NewTx(&types.LegacyTx{Data: payloadHash})
	copied := types.NewTx(&types.LegacyTx{Nonce: 1, Data: payloadHash})

	table := methods.NewTable(geth.NewClient(""), false)
	for name, route := range map[string]methods.Route{
		"eth_getPrivacyPrecompileAddress": methods.Constant(markerAddress),
		"eth_getQuorumPayload":            methods.Constant("0x5ec2e7"),
		"eth_getPrivateTransactionByHash": func(req *jsonrpc.Request) (methods.Handler, error) {
			if req.FirstParam().Str == ownMarker.Hash().Hex() {
				return methods.Constant(struct{}{})(req)
			}
			return methods.Constant(nil)(req)
		},
	} {
		table.Add(name, methods.Method{Route: route, Private: true})
	}
	for _, tc := range []struct {
		tx       *types.Transaction
		table    *methods.Table
		expected string
	}{
		{marker, table, `{"data":{"a":true,"b":"0x5ec2e7"}}`},
		{ownMarker, table, `{"data":{"a":true,"b":"0x5ec2e7"}}`},
		{copied, table, `{"data":{"a":false,"b":"0x"}}`},
		{types.NewTx(&types.LegacyTx{}), table, `{"data":{"a":false,"b":"0x"}}`},
		{marker, table.WithoutPrivate(), `{"errors":[{"message":"eth_getPrivateTransactionByHash is for private transactions`},
	} {
		raw, _ := tc.tx.MarshalBinary()
		upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"data":{"quorumkit_isPrivate_a":"%v","quorumkit_privateInputData_b":"%[1]v"}}`, hexutil.Bytes(raw))
		}))
		defer upstream.Close()
		target, _ := url.Parse(upstream.URL)
		recorder, query := httptest.NewRecorder(), strings.NewReader(`{"query":"{a:isPrivate b:privateInputData}"}`)
		newGraphQLProxy(target, func(*auth.Key) *methods.Table { return tc.table }).
			ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, graphQLPath, query))
		if !strings.HasPrefix(recorder.Body.String(), tc.expected) {
			t.Errorf("got %s, want %s", recorder.Body, tc.expected)
		}
	}
}

func TestGraphQLRefusesPrivateContracts(t *testing.T) {
	contract, other := "0x"+strings.Repeat("c", 40), "0x"+strings.Repeat("b", 40)
	table := methods.NewTable(geth.NewClient(""), false)
	table.Add("quorumkit_checkPublic", methods.Method{Module: "eth", Private: true, Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		if strings.Contains(string(req.Params), contract) {
			return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "it is private")
		}
		return methods.Constant(true)(req)
	}})
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"data":{}}`) }))
	defer upstream.Close()
	target, _ := url.Parse(upstream.URL)
	for _, tc := range []struct {
		body, expected string
		table          *methods.Table
	}{
		{`{"query":"{block{account(address:\"` + contract + `\"){code}}}"}`, "it is private", table},
		{`{"query":"query($a:Address!){block{account(address:$a){code}}}","variables":{"a":"` + contract + `"}}`, "it is private", table},
		{`{"query":"{block{account(address:\"` + other + `\"){code}}}"}`, `{"data":{}}`, table},
		{`{"query":"{block{account(address:\"` + contract + `\"){code}}}"}`, `{"data":{}}`, table.WithoutPrivate()},
	} {
		recorder := httptest.NewRecorder()
		newGraphQLProxy(target, func(*auth.Key) *methods.Table { return tc.table }).
			ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, graphQLPath, strings.NewReader(tc.body)))
		if !strings.Contains(recorder.Body.String(), tc.expected) {
			t.Errorf("%s: %s", tc.body, recorder.Body)
		}
	}
}
