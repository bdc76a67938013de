package main

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"strings"
)

// leavePriceOut removes a gas price of 0 from a transaction that the node is to complete, where gas is free. geth suggests 0
// there, and yet refuses it when it is named (internal/ethapi/transaction_args.go, setFeeDefaults); without a price it takes
// what it suggests.
func leavePriceOut(call *request) {
	switch call.Method {
	case "eth_sendTransaction", "eth_fillTransaction", "eth_createAccessList", "personal_sendTransaction":
	default:
		return
	}
	var params []json.RawMessage
	var transaction map[string]json.RawMessage
	if json.Unmarshal(call.Params, &params) != nil || len(params) == 0 || json.Unmarshal(params[0], &transaction) != nil {
		return
	}
	var left bool
	// A tip of 0 below another price is fine.
	for _, names := range [][]string{{"gasPrice"}, {"maxFeePerGas", "maxPriorityFeePerGas"}} {
		if !isZero(transaction[names[0]]) {
			continue
		}
		for _, name := range names {
			if isZero(transaction[name]) {
				delete(transaction, name)
				left = true
			}
		}
	}
	if left {
		params[0], _ = json.Marshal(transaction)
		call.Params, _ = json.Marshal(params)
	}
}

// signFree returns how to answer a request to sign a transaction that pays nothing, and nil for any other request.
func (s *service) signFree(call *request) work {
	var transaction map[string]json.RawMessage
	if call.Method != "eth_signTransaction" || call.arguments(&transaction) != nil || !s.geth.signsFree(transaction) {
		return nil
	}
	return func(ctx context.Context) (any, error) { return s.geth.sign(ctx, transaction) }
}

// signsFree tells whether a transaction pays nothing. geth would refuse it (see leavePriceOut), so its signer is asked directly.
func (b *backend) signsFree(transaction map[string]json.RawMessage) bool {
	return b.signer != nil && (isZero(transaction["gasPrice"]) || isZero(transaction["maxFeePerGas"])) &&
		transaction["gas"] != nil && transaction["nonce"] != nil
}

// sign has the node's account sign a transaction.
func (b *backend) sign(ctx context.Context, transaction map[string]json.RawMessage) (signed json.RawMessage, err error) {
	if !b.signsFree(transaction) {
		err = b.call(ctx, &signed, "eth_signTransaction", transaction)
		return signed, err
	}
	transaction = maps.Clone(transaction)
	delete(transaction, "type") // follows from the other fields; geth ignores it
	err = b.signer.call(ctx, &signed, "account_signTransaction", transaction)
	return signed, err
}

func isZero(value json.RawMessage) bool {
	text, isText := strings.CutPrefix(string(bytes.Trim(value, `"`)), "0x")
	number, isNumber := new(big.Int).SetString(text, 16)
	return isText && isNumber && number.Sign() == 0
}
