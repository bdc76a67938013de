package server

import (
	"bytes"
	"cmp"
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
	parse := func(query string) *document {
		doc, err := parseDocument(graphQLRequest{Query: query})
		if err != nil {
			t.Fatal(query, err)
		}
		return doc
	}
	for query, expected := range map[string]string{
		`{a{hash isPrivate,data : privateInputData}}`: `{a{hash quorumkit_isPrivate_isPrivate:raw,quorumkit_privateInputData_data:raw}}`,
		`{...on Transaction{isPrivate@skip(if:$b)}}`:  `{...on Transaction{quorumkit_isPrivate_isPrivate:raw@skip(if:$b)}}`,
		`{...f} fragment f on Transaction{isPrivate}`: `{...f} fragment f on Transaction{quorumkit_isPrivate_isPrivate:raw}`,
		"{a: # a comment\n isPrivate b,:,isPrivate}":  `{quorumkit_isPrivate_a:raw quorumkit_isPrivate_b:raw}`,

		`query isPrivate($isPrivate:Boolean){isPrivate:hash ... isPrivate} fragment isPrivate on Block{isPrivateToo}`: "",
		`{a(b:"\" isPrivate",c:""" " isPrivate """)} # isPrivate`:                                                     "",
		"query # a comment\n isPrivate{isPrivate,:hash a(b:isPrivate)}":                                               "",
	} {
		doc := parse(query)
		new(graphQLProxy).replacePrivateFields(doc)
		if doc.String() != parse(cmp.Or(expected, query)).String() {
			t.Errorf("%s: %s", query, doc)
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
		{marker, table, `{"data":{"a":true,"b":"0x5ec2e7","quorumkit_isPrivate_c":"0x1"}}`},
		{ownMarker, table, `{"data":{"a":true,"b":"0x5ec2e7","quorumkit_isPrivate_c":"0x1"}}`},
		{copied, table, `{"data":{"a":false,"b":"0x","quorumkit_isPrivate_c":"0x1"}}`},
		{types.NewTx(&types.LegacyTx{}), table, `{"data":{"a":false,"b":"0x","quorumkit_isPrivate_c":"0x1"}}`},
		{marker, table.WithoutPrivate(), `{"errors":[{"message":"eth_getPrivateTransactionByHash is for private transactions`},
	} {
		raw, _ := tc.tx.MarshalBinary()
		upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"data":{"quorumkit_isPrivate_a":"%v","quorumkit_privateInputData_b":"%[1]v","quorumkit_isPrivate_c":"0x1"}}`, hexutil.Bytes(raw))
		}))
		defer upstream.Close()
		target, _ := url.Parse(upstream.URL)
		recorder, query := httptest.NewRecorder(), strings.NewReader(`{"query":"{a:isPrivate b:privateInputData quorumkit_isPrivate_c:gas}"}`)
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
		{`{"query":"{block{account(address:\"\\u0030` + contract[1:] + `\"){code}}}"}`, "it is private", table},
		{`{"query":"query($f:FilterCriteria!){logs(filter:$f){index}}","variables":{"f":{"addresses":["\u0030` + contract[1:] + `"]}}}`, "it is private", table},
		{`{"query":"query($a:Address=\"` + contract + `\"){block{account(address:$a){code}}}"}`, "it is private", table},
		{`{"query":"{...f} fragment f on Query{logs(filter:{addresses:[\"` + contract + `\"]}){index}}"}`, "it is private", table},
		{`{"query":"{block{number}} # not ` + contract + `"}`, `{"data":{}}`, table},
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
