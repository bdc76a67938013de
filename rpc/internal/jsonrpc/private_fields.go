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

// hasDefaultValue reports whether text starts with a value that GoQuorum's clients write into public transactions too, as
// web3j-quorum does with privacyFlag. No value of privateFor counts, because a null there may be a list that was lost.
func hasDefaultValue(name, text string) bool {
	end := strings.IndexAny(text[:min(len(text), 64)], ",}")
	if end < 0 {
		return false
	}
	switch value := strings.TrimSpace(text[:end]); name {
	case "privacyFlag":
		return value == "0" || value == "null"
	case "privateFrom":
		return value == `""` || value == "null"
	case "mandatoryFor":
		return value == "[]" || value == "null"
	}
	return false
}

// findPrivateField returns the name of the first private field in a valid JSON text, at any depth. It skips fields that
// have their default value.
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
			if name := gjson.Parse(quoted).Str; IsPrivateField(name) && !hasDefaultValue(name, text[1:]) {
				return name
			}
		}
	}
}
