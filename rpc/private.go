package main

import (
	"strings"

	"github.com/tidwall/gjson"
)

const instead = "to keep data private, create the network with --private, or add \"transaction_manager: {}\" to " +
	"quorumkit.yaml and run \"quorumkit up --restart\""

// privacyProblem refuses a request that is meant to be private, whatever its method: nobody means to publish what comes with
// such a field.
func privacyProblem(call *request) *failure {
	if isPrivateMethod(call.Method) {
		return errorf(codeMethod, "%s is for private transactions, which this network does not have; nothing was sent: %s",
			call.Method, instead)
	}
	if field := call.private; field != "" {
		return errorf(codeParams, "%s asks for a private transaction, which this network does not have; nothing was sent: "+
			"to publish the data to all members, leave %s out; %s", field, field, instead)
	}
	return nil
}

// isPrivateMethod recognises the methods for private transactions of GoQuorum and Besu.
func isPrivateMethod(method string) bool {
	switch method {
	case "eth_sendTransactionAsync", "eth_getQuorumPayload":
		return true
	}
	method = strings.ToLower(method)
	module, _, _ := strings.Cut(method, "_")
	return module == "priv" || module == "eea" || module == "quorumextension" || strings.Contains(method, "private")
}

// privateField gives the first field, at any depth, that GoQuorum or Besu takes for a private transaction. Its value does not
// matter, nor do capitals: Go's decoder, which GoQuorum uses, takes any.
//
// The text is valid JSON, where a string before a colon is a field's name. One pass finds all names, also those that stand twice.
func privateField(text string) string {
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
			if name := gjson.Parse(quoted).Str; isPrivateField(name) {
				return name
			}
		}
	}
}

func isPrivateField(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "priva") || name == "mandatoryfor" || name == "restriction"
}
