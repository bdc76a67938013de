package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/graph-gophers/graphql-go"
	"github.com/graph-gophers/graphql-go/relay"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

const staleSchema = `
	schema { query: Query }
	input CallData { gas: Int }
	type CallResult { data: String! status: String! }
	type Block { number: String! call(data: CallData!): CallResult! estimateGas(data: CallData!): String! }
	type Pending { transactionCount: String! estimateGas(data: CallData!): String! }
	type Query { block(number: Int): Block! pending: Pending! }
`

// stale resolves all types of staleSchema, and answers every field with 0x0.
type stale struct{}

type staleCall struct{ Data struct{ Gas *int32 } }

func (s *stale) Block(struct{ Number *int32 }) *stale { return s }
func (s *stale) Pending() *stale                      { return s }
func (s *stale) Call(staleCall) *stale                { return s }
func (*stale) EstimateGas(staleCall) string           { return "0x0" }
func (*stale) Number() string                         { return "0x0" }
func (*stale) TransactionCount() string               { return "0x0" }
func (*stale) Data() string                           { return "0x0" }
func (*stale) Status() string                         { return "0x0" }

func TestCallsAtTheLatestBlockOfAnIdleChainRunAtThePresentTime(t *testing.T) {
	table := methods.NewTable(geth.NewClient(""), false)
	table.Add("eth_estimateGas", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		return methods.Constant(req.FirstParam().Get("gas").Str)(req)
	}})
	table.Add("eth_simulateV1", methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) {
		time := req.FirstParam().Get("blockStateCalls.0.blockOverrides.time").Str
		return methods.Constant(json.RawMessage(fmt.Sprintf(`[{"calls":[{"returnData":%q,"status":"0x1"}]}]`, time)))(req)
	}})
	upstream := httptest.NewServer(&relay.Handler{Schema: graphql.MustParseSchema(staleSchema, &stale{})})
	defer upstream.Close()
	target, _ := url.Parse(upstream.URL)
	proxy := newGraphQLProxy(target, func(*auth.Key) *methods.Table { return table })
	proxy.idleTime = func() (uint64, bool) { return 0x77, true }

	for query, expected := range map[string]string{
		`{block{number call(data:{}){d:data status}}}`:                                     `{"data":{"block":{"number":"0x0","call":{"d":"0x77","status":"0x1"}}}}`,
		`query($d:CallData!){pending{estimateGas(data:$d)}}`:                               `{"data":{"pending":{"estimateGas":"0x10"}}}`,
		`query($n:Int){block(number:$n){estimateGas(data:{gas:17})}}`:                      `{"data":{"block":{"estimateGas":"0x11"}}}`,
		`{block{number estimateGas(data:{})@skip(if:true)}}`:                               `{"data":{"block":{"number":"0x0"}}}`,
		`{block{estimateGas(data:{wrong:1})}}`:                                             `{"errors"`,
		`{block{...f}} fragment f on Block{...f estimateGas(data:{})}`:                     `{"errors"`,
		`{a:block{...f} b:block(number:1){...f}} fragment f on Block{call(data:{}){data}}`: `{"data":{"a":{"call":{"data":"0x77"}},"b":{"call":{"data":"0x0"}}}}`,
	} {
		body, _ := json.Marshal(graphQLRequest{Query: query, Variables: json.RawMessage(`{"d":{"gas":16}}`)})
		recorder := httptest.NewRecorder()
		proxy.ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, graphQLPath, strings.NewReader(string(body))))
		if !strings.HasPrefix(recorder.Body.String(), expected) {
			t.Errorf("%s: %s", query, recorder.Body)
		}
	}
}
