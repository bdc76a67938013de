package privateapi

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// geth's results are changed as text. Decoding and encoding them again would cost more than geth needs to produce them.

// fields are changes to a JSON object. Their names need no escaping. The untyped nil removes a field.
type fields map[string]any

// withFields returns an object with some fields replaced, added or removed.
func withFields(object json.RawMessage, changes fields) json.RawMessage {
	text := append(make([]byte, 0, len(object)+1024), '{')
	begin := func(name string) {
		if len(text) > 1 {
			text = append(text, ',')
		}
		text = append(append(append(text, '"'), name...), `":`...)
	}
	for name, value := range gjson.ParseBytes(object).ForEach {
		if _, isChanged := changes[name.Str]; !isChanged {
			begin(name.Str)
			text = append(text, value.Raw...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if value := changes[name]; value != nil {
			begin(name)
			text = append(text, jsonrpc.Marshal(value)...)
		}
	}
	return append(text, '}')
}

// listOf encodes a list without reading its raw items again.
func listOf(items []any) json.RawMessage {
	text := []byte{'['}
	for i, item := range items {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, jsonrpc.Marshal(item)...)
	}
	return append(text, ']')
}
