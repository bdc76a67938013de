package methods

import (
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

func TestPrivateRequestsAreRefused(t *testing.T) {
	for name, message := range map[string]string{
		"as documented":       `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"],"data":"0x5ec2e7"}]}`,
		"with escapes":        `{"jsonrpc":"2.0","id":1,"method":"eth_send\u0054ransaction","params":[{"privat\u0065For":["k"]}]}`,
		"in capitals":         `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"PRIVATEFOR":["k"]}]}`,
		"to nobody":           `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":null}]}`,
		"after a number":      `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[1e999,{"privateFor":["k"]}]}`,
		"sender alone":        `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFrom":"k"}]}`,
		"flag alone":          `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privacyFlag":3}]}`,
		"mandatory":           `{"jsonrpc":"2.0","id":1,"method":"eth_signTransaction","params":[{"mandatoryFor":["k"]}]}`,
		"Besu's":              `{"jsonrpc":"2.0","id":1,"method":"eth_fillTransaction","params":[{"privacyGroupId":"k"}]}`,
		"twice":               `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"],"privateFor":null}]}`,
		"second argument":     `{"jsonrpc":"2.0","id":1,"method":"eth_sendRawTransaction","params":["0x00",{"privateFor":["k"]}]}`,
		"deep":                `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"tx":[{"privateFor":["k"]}]}]}`,
		"by name":             `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":{"privateFor":["k"]}}`,
		"another method":      `{"jsonrpc":"2.0","id":1,"method":"eth_estimateGas","params":[{"privateFor":["k"]}]}`,
		"look-alike method":   `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","Method":"eth_blockNumber","params":[{"privateFor":["k"]}]}`,
		"look-alike params":   `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","Params":[{"privateFor":["k"]}]}`,
		"params twice":        `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":[{"privateFor":["k"]}],"params":[{}]}`,
		"raw":                 `{"jsonrpc":"2.0","id":1,"method":"eth_sendRawPrivateTransaction","params":["0x00"]}`,
		"asynchronous":        `{"jsonrpc":"2.0","id":1,"method":"eth_sendTransactionAsync","params":[{}]}`,
		"distributed":         `{"jsonrpc":"2.0","id":1,"method":"eth_distributePrivateTransaction","params":["0x00"]}`,
		"extension":           `{"jsonrpc":"2.0","id":1,"method":"quorumExtension_extendContract","params":[]}`,
		"Besu's method":       `{"jsonrpc":"2.0","id":1,"method":"eea_sendRawTransaction","params":["0x00"]}`,
		"with a module's own": `{"jsonrpc":"2.0","id":1,"method":"admin_x","params":[{"restriction":"restricted"}]}`,
	} {
		response, sent := route(t, message)
		if sent != "" || !strings.Contains(response, "nothing was sent") || !strings.Contains(response, `"id":1`) {
			t.Errorf("%s: answered %s, sent %s", name, response, sent)
		}
	}
}

// geth gets each key once, whatever the client wrote.
func TestRequestsAreReencoded(t *testing.T) {
	for message, expected := range map[string]string{
		` {"id": "a", "jsonrpc": "2.0", "method": "eth_call", "params": [ {} ] }`: `{"jsonrpc":"2.0","method":"eth_call","id":"a","params":[ {} ]}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_x","Method":"eth_y","METHOD":1}`:   `{"jsonrpc":"2.0","method":"eth_x","id":1}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_\u0078","more":1}`:                 `{"jsonrpc":"2.0","method":"eth_x","id":1}`,
		`{"jsonrpc":"2.0","id":null,"method":"eth_x"}`:                            `{"jsonrpc":"2.0","method":"eth_x","id":null}`,
		`{"jsonrpc":"2.0","method":"eth_x"}`:                                      `{"jsonrpc":"2.0","method":"eth_x"}`,
	} {
		if response, sent := route(t, message); sent != expected {
			t.Errorf("%s: answered %s, sent %s", message, response, sent)
		}
	}
}

// Codes and words are geth's (rpc/errors.go).
func TestErrorsMatchGeth(t *testing.T) {
	for message, expected := range map[string]string{
		`{"jsonrpc":"2.0",`:                   `"id":null,"error":{"code":-32700,"message":"parse error"}`,
		`5`:                                   `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`null`:                                `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`{"id":1,"method":"eth_x"}`:           `"id":1,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":1,"method":5}`: `"id":1,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":[],"method":"eth_x"}`:                                `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":1,"method":"debug_x"}`:                               `"error":{"code":-32601,"message":"the method debug_x does not exist/is not available"}`,
		`{"jsonrpc":"2.0","id":1,"method":"engine_newPayloadV4"}`:                   `"code":-32601`,
		`{"jsonrpc":"2.0","id":1,"method":"admin_startHTTP"}`:                       `rpc.http`,
		`{"jsonrpc":"2.0","id":1,"method":"rpc_modules"}`:                           `"id":1,"result":{"admin":"1.0","eth":"1.0","rpc":"1.0"}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_` + strings.Repeat("x", 2048) + `"}`: `method name too long: 2052 \u003e 2048`,
	} {
		if response, sent := route(t, message); !strings.Contains(response, expected) {
			t.Errorf("%.80s: answered %s, sent %.80s", message, response, sent)
		}
	}
}

func TestZeroPricesAreOmitted(t *testing.T) {
	for params, expected := range map[string]string{
		`[{"to":"0x1","gasPrice":"0x0"}]`:                          `[{"to":"0x1"}]`,
		`[{"gasPrice":"0x00"},"latest"]`:                           `[{},"latest"]`,
		`[{"maxFeePerGas":"0x0","maxPriorityFeePerGas":"0x0"}]`:    `[{}]`,
		`[{"maxFeePerGas": "0x1", "maxPriorityFeePerGas": "0x0"}]`: `[{"maxFeePerGas": "0x1", "maxPriorityFeePerGas": "0x0"}]`,
		`[{"gasPrice":"0x10"}]`:                                    `[{"gasPrice":"0x10"}]`,
		`[{"gasPrice":null}]`:                                      `[{"gasPrice":null}]`,
		`[{"gasPrice":0}]`:                                         `[{"gasPrice":0}]`,
		`[]`:                                                       `[]`,
		`[5]`:                                                      `[5]`,
	} {
		for method, expected := range map[string]string{"eth_fillTransaction": expected, "eth_call": params} {
			_, sent := route(t, `{"jsonrpc":"2.0","id":1,"method":"`+method+`","params":`+params+`}`)
			if got := gjson.Get(sent, "params").Raw; got != expected {
				t.Errorf("%s: %s became %s", method, params, got)
			}
		}
	}
}

// route returns the table's own response to a message, or else the text that geth would get.
func route(t *testing.T, message string) (response, sent string) {
	t.Helper()
	reqs, _, err := jsonrpc.Parse([]byte(message))
	if err != nil {
		return string(jsonrpc.ErrorResponse(err)), ""
	}
	handler, err := NewTable(geth.NewClient(""), true).resolve(t.Context(), reqs[0], []string{"eth", "admin"})
	if err != nil {
		return string(reqs[0].Response(nil, err)), ""
	} else if response := run(t.Context(), reqs[0], handler); response != nil {
		return string(response), ""
	}
	return "", string(reqs[0].Encode())
}
