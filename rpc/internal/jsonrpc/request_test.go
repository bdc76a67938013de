package jsonrpc

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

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
		text = r.oneOf("privateFor", "PRIVACYFLAG", "MandatoryFor", "restriction")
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

func TestParseMatchesEncodingJSON(t *testing.T) {
	random := rand.New(rand.NewPCG(28, 0))
	for range 20_000 {
		r := randomJSON{Rand: random}
		text := r.space() + r.value(3) + r.space()
		var fields map[string]json.RawMessage
		json.Unmarshal([]byte(text), &fields)
		expected := Request{ID: fields["id"], Params: fields["params"]}
		json.Unmarshal(fields["jsonrpc"], &expected.Version)
		json.Unmarshal(fields["method"], &expected.Method)
		reqs, _, _ := Parse([]byte("[" + text + "," + text + "]"))
		if len(reqs) != 2 {
			t.Fatalf("%s: %d requests", text, len(reqs))
		}
		if alone, isBatch, _ := Parse([]byte(text)); !isBatch {
			reqs = append(reqs, alone...)
		}
		for _, req := range reqs {
			if string(req.Encode()) != string(expected.Encode()) || req.Version != expected.Version ||
				(req.PrivateField != "") != (r.isPrivate && fields != nil) {
				t.Fatalf("%s: %s, private field %q", text, req.Encode(), req.PrivateField)
			}
			var all []json.RawMessage
			var two [2]json.RawMessage
			isList := req.Params == nil || json.Unmarshal(req.Params, &all) == nil
			err := req.DecodeParams(&two[0], &two[1])
			if (err == nil) != isList || fmt.Sprint(two) != fmt.Sprint(append(all, nil, nil)[:2]) {
				t.Fatalf("%s: arguments %s, %v", req.Params, two, err)
			}
		}
	}
}
