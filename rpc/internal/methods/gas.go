package methods

import (
	"encoding/json"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// omitZeroPrice removes a gas price of 0 from a transaction that geth is to complete. On a chain with free gas geth suggests 0,
// and yet refuses an explicit 0 (internal/ethapi/transaction_args.go, setFeeDefaults).
func omitZeroPrice(req *jsonrpc.Request) (Handler, error) {
	var params []json.RawMessage
	var tx map[string]json.RawMessage
	if json.Unmarshal(req.Params, &params) != nil || len(params) == 0 || json.Unmarshal(params[0], &tx) != nil {
		return nil, nil
	}
	numFields := len(tx)
	if geth.IsZero(tx["gasPrice"]) {
		delete(tx, "gasPrice")
	}
	if geth.IsZero(tx["maxFeePerGas"]) {
		delete(tx, "maxFeePerGas")
		// geth accepts a tip of 0 with any other fee cap.
		if geth.IsZero(tx["maxPriorityFeePerGas"]) {
			delete(tx, "maxPriorityFeePerGas")
		}
	}
	if len(tx) < numFields {
		params[0], _ = json.Marshal(tx)
		req.Params, _ = json.Marshal(params)
	}
	return nil, nil
}
