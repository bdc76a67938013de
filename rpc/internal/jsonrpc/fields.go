package jsonrpc

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/tidwall/gjson"
)

// geth's results are changed as text. Decoding and encoding them again would cost more than geth needs to produce them.

// Fields are changes to a JSON object. Their names need no escaping. The untyped nil removes a field.
type Fields map[string]any

// WithFields returns an object with some fields replaced, added or removed.
func WithFields(object json.RawMessage, changes Fields) json.RawMessage {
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
			text = append(text, Marshal(value)...)
		}
	}
	return append(text, '}')
}

// List encodes a list without reading its raw items again.
func List[T any](items []T) json.RawMessage {
	text := []byte{'['}
	for i, item := range items {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, Marshal(item)...)
	}
	return append(text, ']')
}
