package history

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// stateParams has the place of the block among the parameters of each method that reads a state.
var stateParams = map[string]string{
	"eth_call": "1", "eth_createAccessList": "1", "eth_estimateGas": "1", "eth_simulateV1": "1", "debug_traceCall": "1",
	"eth_getBalance": "1", "eth_getCode": "1", "eth_getTransactionCount": "1", "eth_storageRoot": "1",
	"eth_getStorageValues": "1", "eth_getStorageAt": "2", "eth_getProof": "2",
	"debug_accountRange": "0", "debug_dumpBlock": "0", "debug_storageRangeAt": "0",
	"debug_getModifiedAccountsByHash": "0", "debug_getModifiedAccountsByNumber": "0",
}

func (p *Past) unavailable(what string, block uint64) error {
	return fmt.Errorf("%s of block %d is not available: this chain continues another one after block %d; ask a node of the old network",
		what, block, p.last)
}

func (p *Past) noState(block uint64) error { return p.unavailable("historical state", block) }

// guardState refuses the state of the old blocks before the last. Their filler blocks all have the old chain's final state, which
// would pass for its state at that number.
func (p *Past) guardState(req *jsonrpc.Request, place string) methods.Handler {
	param := gjson.Get(string(req.Params), place)
	return p.ifOld(param, func(_ view, block oldBlock) (any, error) {
		if block.number < p.last {
			return nil, p.noState(block.number)
		} else if !block.isFiller && param.Type != gjson.Number { // geth does not know the old hash
			req.Params = json.RawMessage(replaced(string(req.Params), param, fmt.Sprintf(`"%#x"`, p.last)))
		}
		return nil, methods.ErrPass
	})
}

// checkNewBlocks answers quorumkit_checkNewBlocks, with which the server guards GraphQL: geth would show filler blocks there. It
// takes numbers and hashes of blocks or transactions, and whether the query reads a state.
func (p *Past) checkNewBlocks(req *jsonrpc.Request) (methods.Handler, error) {
	var readsState bool
	refuse := func(v view, block oldBlock) (any, error) {
		if readsState && block.number < p.last {
			return nil, p.noState(block.number)
		} else if v.check() == methods.ErrPass {
			return nil, methods.ErrPass
		}
		return nil, fmt.Errorf("GraphQL has the blocks from %d on, where this chain continues another one: use JSON-RPC", p.last+1)
	}
	return func(ctx context.Context) (any, error) {
		v := p.view(ctx)
		for _, named := range req.FirstParam().Array() {
			if _, isOld, _ := v.find(v.public, transaction, "hash", named.Str); isOld {
				return refuse(v, oldBlock{number: p.last})
			} else if check := p.ifOld(named, refuse); check != nil {
				if _, err := check(ctx); err != methods.ErrPass {
					return nil, err
				}
			}
		}
		return true, nil
	}, req.DecodeParams(new(any), &readsState)
}
