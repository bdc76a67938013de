package privateapi

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	revertTraceTimeout = 2 * time.Second
	maxTracedBlocks    = 16
	maxRevertReason    = 4096 // bytes; longer data is left out
)

// revertReasons holds the data that public transactions reverted with, by block. geth does not store it, so a block with a
// failed transaction is traced, once for all of its transactions.
type revertReasons struct {
	mu     sync.Mutex
	blocks lru.BasicLRU[common.Hash, func() map[common.Hash]hexutil.Bytes]
}

// withRevertReason adds GoQuorum's field revertReason to the receipt of a reverted public transaction. The receipt stays as it
// is if geth cannot trace the block in time.
func (api *API) withRevertReason(ctx context.Context, public json.RawMessage) any {
	if gjson.GetBytes(public, "status").Str != "0x0" {
		return public
	}
	block := common.HexToHash(gjson.GetBytes(public, "blockHash").Str)
	api.reverts.mu.Lock()
	reasons, isKnown := api.reverts.blocks.Get(block)
	if !isKnown {
		reasons = sync.OnceValue(func() map[common.Hash]hexutil.Bytes { return api.traceReverts(ctx, block) })
		api.reverts.blocks.Add(block, reasons)
	}
	api.reverts.mu.Unlock()
	reason := reasons()[common.HexToHash(gjson.GetBytes(public, "transactionHash").Str)]
	if len(reason) == 0 {
		return public
	}
	return jsonrpc.WithFields(public, jsonrpc.Fields{"revertReason": reason})
}

// traceReverts returns the data that the transactions of a block reverted with, by their hashes.
func (api *API) traceReverts(ctx context.Context, block common.Hash) map[common.Hash]hexutil.Bytes {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revertTraceTimeout) // other clients wait for it too
	defer cancel()
	var traces []struct {
		TxHash common.Hash
		Result struct {
			Error  string
			Output hexutil.Bytes
		}
	}
	config := map[string]any{"tracer": "callTracer", "tracerConfig": map[string]bool{"onlyTopCall": true}}
	api.geth.Call(ctx, &traces, "debug_traceBlockByHash", block, config)
	reasons := map[common.Hash]hexutil.Bytes{}
	for _, trace := range traces {
		if trace.Result.Error != "" && len(trace.Result.Output) <= maxRevertReason {
			reasons[trace.TxHash] = trace.Result.Output
		}
	}
	return reasons
}
