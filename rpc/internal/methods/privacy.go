package methods

import (
	"strings"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const enablePrivacyHint = "to keep data private, create the network with --private, or add \"transaction_manager: {}\" to " +
	"quorumkit.yaml and run \"quorumkit up --restart\""

// refusePrivate returns an error if a request is meant to be private. geth ignores fields that it does not know, and would
// publish the data. hasPrivate is set if the network has private transactions.
func refusePrivate(req *jsonrpc.Request, hasPrivate bool) error {
	field, privateMethod := req.PrivateField, isPrivateMethod(req.Method)
	switch {
	case field == "" && !privateMethod:
		return nil
	case hasPrivate:
		return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%s is not supported for private transactions; nothing was sent: "+
			"use eth_sendTransaction or eth_fillTransaction with privateFor", req.Method)
	case privateMethod:
		return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%s is for private transactions, which this network does not have; "+
			"nothing was sent: %s", req.Method, enablePrivacyHint)
	}
	return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%s asks for a private transaction, which this network does not have; "+
		"nothing was sent: to publish the data to all members, leave %s out; %s", field, field, enablePrivacyHint)
}

// IsPrivate reports whether a request has private fields, or a method for private transactions.
func IsPrivate(req *jsonrpc.Request) bool {
	return req.PrivateField != "" || isPrivateMethod(req.Method)
}

// isPrivateMethod reports whether a method is one of GoQuorum's or Besu's methods for private transactions.
func isPrivateMethod(method string) bool {
	if method == "eth_sendTransactionAsync" || method == "eth_getQuorumPayload" {
		return true
	}
	method = strings.ToLower(method)
	module := moduleOf(method)
	return module == "priv" || module == "eea" || module == "quorumextension" || strings.Contains(method, "private")
}
