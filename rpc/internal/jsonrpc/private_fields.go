package jsonrpc

import (
	"strings"

	"github.com/tidwall/gjson"
)

// IsPrivateField reports whether GoQuorum or Besu takes a field with that name as a request for a private transaction. Letter
// case does not matter, because Go's decoder, which GoQuorum uses, ignores it.
func IsPrivateField(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "priva") || name == "mandatoryfor" || name == "restriction"
}

// findPrivateField returns the name of the first private field in a valid JSON text, at any depth and with any value.
//
// In valid JSON, a string before a colon is a field name. So one pass finds all names, including duplicates.
func findPrivateField(text string) string {
	for {
		start := strings.IndexByte(text, '"')
		if start < 0 {
			return ""
		}
		end := start + 1
		for ; text[end] != '"'; end++ {
			if text[end] == '\\' {
				end++
			}
		}
		quoted := text[start : end+1]
		if text = strings.TrimLeft(text[end+1:], " \t\r\n"); strings.HasPrefix(text, ":") {
			if name := gjson.Parse(quoted).Str; IsPrivateField(name) {
				return name
			}
		}
	}
}
