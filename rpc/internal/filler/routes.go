package filler

import (
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// BlockParams has the position of the block among the parameters of each method that reads a state.
var BlockParams = map[string]int{
	"eth_call": 1, "eth_createAccessList": 1, "eth_estimateGas": 1, "eth_simulateV1": 1, "debug_traceCall": 1,
	"eth_getBalance": 1, "eth_getCode": 1, "eth_getTransactionCount": 1, "eth_getStorageAt": 2, "eth_getProof": 2,
}

// RefuseOldState returns an error if a request names a filler block before the last one. These blocks all have the old
// chain's final state, which would pass for its state at that number.
func RefuseOldState(req *jsonrpc.Request, last uint64) error {
	var params []json.RawMessage
	var block rpc.BlockNumberOrHash
	position := BlockParams[req.Method]
	if json.Unmarshal(req.Params, &params) != nil || position >= len(params) || json.Unmarshal(params[position], &block) != nil {
		return nil // geth says what is wrong with it
	}
	if number, ok := block.Number(); ok && number > 0 && uint64(number) < last {
		return fmt.Errorf("historical state of block %d is not available: this chain continues another one after block %d; ask a node of the old network", number, last)
	}
	return nil
}
