package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

var plain = newRules([]string{"eth", "admin"}, true, nil)

// settled gives the answer to a message, or else what geth is sent.
func settled(t *testing.T, message string) (answer, sent string) {
	t.Helper()
	calls, _, problem := parse([]byte(message))
	if problem != nil {
		return string(problem.answer(null)), ""
	}
	if text, _ := plain.settle(&calls[0]); text != nil {
		return string(text), ""
	}
	return "", string(calls[0].appendTo(nil))
}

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
		answer, sent := settled(t, message)
		if sent != "" || !strings.Contains(answer, "nothing was sent") || !strings.Contains(answer, `"id":1`) {
			t.Errorf("%s: answered %s, sent %s", name, answer, sent)
		}
	}
}

// What geth is sent holds one of each key, whatever the client wrote.
func TestRequestsAreWrittenAnew(t *testing.T) {
	for message, expected := range map[string]string{
		` {"id": "a", "jsonrpc": "2.0", "method": "eth_call", "params": [ {} ] }`: `{"jsonrpc":"2.0","method":"eth_call","id":"a","params":[ {} ]}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_x","Method":"eth_y","METHOD":1}`:   `{"jsonrpc":"2.0","method":"eth_x","id":1}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_\u0078","more":1}`:                 `{"jsonrpc":"2.0","method":"eth_x","id":1}`,
		`{"jsonrpc":"2.0","id":null,"method":"eth_x"}`:                            `{"jsonrpc":"2.0","method":"eth_x","id":null}`,
		`{"jsonrpc":"2.0","method":"eth_x"}`:                                      `{"jsonrpc":"2.0","method":"eth_x"}`,
	} {
		if answer, sent := settled(t, message); sent != expected {
			t.Errorf("%s: answered %s, sent %s", message, answer, sent)
		}
	}
}

// Codes and words are geth's (rpc/errors.go).
func TestOtherErrors(t *testing.T) {
	for message, expected := range map[string]string{
		`{"jsonrpc":"2.0",`:                   `"id":null,"error":{"code":-32700,"message":"parse error"}`,
		`5`:                                   `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`null`:                                `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`{"id":1,"method":"eth_x"}`:           `"id":1,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":1,"method":5}`: `"id":1,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":[],"method":"eth_x"}`:                 `"id":null,"error":{"code":-32600,"message":"invalid request"}`,
		`{"jsonrpc":"2.0","id":1,"method":"debug_x"}`:                `"error":{"code":-32601,"message":"the method debug_x does not exist/is not available"}`,
		`{"jsonrpc":"2.0","id":1,"method":"engine_newPayloadV4"}`:    `"code":-32601`,
		`{"jsonrpc":"2.0","id":1,"method":"admin_startHTTP"}`:        `rpc.http`,
		`{"jsonrpc":"2.0","id":1,"method":"rpc_modules"}`:            `"id":1,"result":{"admin":"1.0","eth":"1.0","rpc":"1.0"}`,
		`{"jsonrpc":"2.0","id":1,"method":"eth_` + long(2048) + `"}`: `method name too long: 2052 \u003e 2048`,
	} {
		if answer, sent := settled(t, message); !strings.Contains(answer, expected) {
			t.Errorf("%.80s: answered %s, sent %.80s", message, answer, sent)
		}
	}
}

func TestPricesOfZeroAreLeftOut(t *testing.T) {
	for params, expected := range map[string]string{
		`[{"from":"0x1","gasPrice":"0x0"}]`:                        `[{"from":"0x1"}]`,
		`[{"gasPrice":"0x00"},"latest"]`:                           `[{},"latest"]`,
		`[{"maxFeePerGas":"0x0","maxPriorityFeePerGas":"0x0"}]`:    `[{}]`,
		`[{"maxFeePerGas": "0x1", "maxPriorityFeePerGas": "0x0"}]`: `[{"maxFeePerGas": "0x1", "maxPriorityFeePerGas": "0x0"}]`,
		`[{"gasPrice":"0x10"}]`:                                    `[{"gasPrice":"0x10"}]`,
		`[{"gasPrice":null}]`:                                      `[{"gasPrice":null}]`,
		`[{"gasPrice":0}]`:                                         `[{"gasPrice":0}]`,
		`[]`:                                                       `[]`,
		`[5]`:                                                      `[5]`,
	} {
		call := request{Method: "eth_sendTransaction", Params: []byte(params)}
		leavePriceOut(&call)
		if string(call.Params) != expected {
			t.Errorf("%s became %s", params, call.Params)
		}
		call = request{Method: "eth_call", Params: []byte(params)}
		if leavePriceOut(&call); string(call.Params) != params {
			t.Errorf("eth_call: %s became %s", params, call.Params)
		}
	}
}

// randomJSON writes JSON in many spellings, and notes whether it has written a private field.
type randomJSON struct {
	*rand.Rand
	isPrivate bool
}

func (r *randomJSON) oneOf(choices ...string) string { return choices[r.IntN(len(choices))] }

func (r *randomJSON) space() string { return r.oneOf("", "", " ", "\r\n\t") }

func (r *randomJSON) text(isName bool) string {
	text := r.oneOf("id", "method", "Method", "params", "jsonrpc", "2.0", "", `\`, `\\`, `"`, `"privateFor":`, "}", "],", "é", "notPrivate")
	if r.IntN(12) == 0 {
		text = r.oneOf("privateFor", "PRIVACYFLAG", "mandatoryFor", "restriction")
		r.isPrivate = r.isPrivate || isName
	}
	quoted := `"`
	for _, char := range text {
		if r.IntN(8) == 0 {
			quoted += fmt.Sprintf(r.oneOf(`\u%04x`, `\u%04X`), char)
		} else if char == '"' || char == '\\' {
			quoted += `\` + string(char)
		} else {
			quoted += string(char)
		}
	}
	return quoted + `"`
}

func (r *randomJSON) value(depth int) string {
	var parts []string
	switch kind := r.IntN(5); {
	case kind == 0:
		return r.oneOf("null", "true", "false", "-1.5E+999", "0")
	case kind == 1 || depth == 0:
		return r.text(false)
	case kind == 2:
		for range r.IntN(4) {
			parts = append(parts, r.space()+r.value(depth-1)+r.space())
		}
		return "[" + strings.Join(parts, ",") + r.space() + "]"
	}
	for range r.IntN(6) {
		parts = append(parts, r.space()+r.text(true)+r.space()+":"+r.space()+r.value(depth-1)+r.space())
	}
	return "{" + strings.Join(parts, ",") + r.space() + "}"
}

func TestRequestsAreReadAsGosDecoderReadsThem(t *testing.T) {
	random := rand.New(rand.NewPCG(28, 0))
	for range 20_000 {
		r := randomJSON{Rand: random}
		text := r.space() + r.value(3) + r.space()
		var fields map[string]json.RawMessage
		json.Unmarshal([]byte(text), &fields)
		expected := request{ID: fields["id"], Params: fields["params"]}
		json.Unmarshal(fields["jsonrpc"], &expected.Version)
		json.Unmarshal(fields["method"], &expected.Method)
		calls, _, _ := parse([]byte("[" + text + "," + text + "]"))
		if len(calls) != 2 {
			t.Fatalf("%s: %d requests", text, len(calls))
		}
		if alone, isBatch, _ := parse([]byte(text)); !isBatch {
			calls = append(calls, alone...)
		}
		for _, call := range calls {
			if string(call.appendTo(nil)) != string(expected.appendTo(nil)) || call.Version != expected.Version ||
				(call.private != "") != (r.isPrivate && fields != nil) {
				t.Fatalf("%s: %s, private field %q", text, call.appendTo(nil), call.private)
			}
			var all []json.RawMessage
			var two [2]json.RawMessage
			isList := call.Params == nil || json.Unmarshal(call.Params, &all) == nil
			err := call.arguments(&two[0], &two[1])
			if (err == nil) != isList || fmt.Sprint(two) != fmt.Sprint(append(all, nil, nil)[:2]) {
				t.Fatalf("%s: arguments %s, %v", call.Params, two, err)
			}
		}
	}
}

func long(length int) string { return strings.Repeat("x", length) }
