package privateapi

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

// usualExecutionTime is how long a request for a new block waits for the executor before it looks through the block's
// transactions itself, which costs geth much more.
const usualExecutionTime = 100 * time.Millisecond

// anyLog is a bloom that admits every log.
var anyLog = types.BytesToBloom(bytes.Repeat([]byte{0xff}, types.BloomByteLength))

// registerBlocks makes blocks and headers agree with the logs, at every URL.
func (api *API) registerBlocks(table *methods.Table) {
	for _, name := range []string{"eth_getBlockByNumber", "eth_getBlockByHash", "eth_getHeaderByNumber", "eth_getHeaderByHash"} {
		table.Add(name, methods.Method{Amend: amendResult(api.showBlock), Private: true})
	}
	table.Add("eth_getBlockReceipts", methods.Method{Amend: api.amendBlockReceipts, Private: true})
	for _, name := range []string{"eth_getRawTransactionByHash", "debug_getRawTransaction"} {
		table.Add(name, methods.Method{Amend: api.findRawByAlias, Private: true})
	}
}

// amendResult returns a method's Amend for a function that changes geth's result. The function returns nil to keep it.
func amendResult(
	change func(context.Context, gjson.Result) (any, error),
) func(context.Context, *jsonrpc.Request, []byte, time.Time) []byte {
	return func(ctx context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
		result := gjson.GetBytes(response, "result")
		if u := urlOf(ctx); result.Raw == "null" && u != nil { // a node that has had the block must not deny it
			return req.Response(nil, unlessPublic(u.api.gate.Enter(ctx, 0, lists, u.api.Patience)))
		}
		if result.Type == gjson.Null {
			return response
		}
		changed, err := change(ctx, result)
		if changed == nil && err == nil {
			return response
		}
		return req.Response(changed, err)
	}
}

// showBlock returns a block or header as the request's URL shows it, or nil if geth's is right.
func (api *API) showBlock(ctx context.Context, block gjson.Result) (any, error) {
	number, isNumber := geth.ParseBlockNumber(block.Get("number").Str)
	switch u, isPending := urlOf(ctx), !isNumber || block.Get("hash").Str == ""; {
	case u != nil && isPending:
		return u.showPendingBlock(ctx, block)
	case u != nil:
		return u.showBlock(ctx, number, block)
	case isPending || block.Get("gasUsed").Str == "0x0":
		return nil, nil
	}
	// Public blocks must not depend on the executor, so only its next block is worth waiting for.
	isNext := number == api.Block()+1
	enter := func(patience time.Duration) (*ledger.View, error) {
		if isNext {
			api.gate.Enter(ctx, number, lists, patience)
		}
		return api.gate.Enter(ctx, number, ledger.Scope{WholeBlock: true}, 0)
	}
	view, err := enter(usualExecutionTime)
	if err != nil {
		if may, err := api.mayHavePrivate(ctx, number); !may || err != nil {
			return nil, err
		}
		view, err = enter(api.Patience)
	}
	var results statedb.Block
	if err == nil {
		results, err = view.Results(number)
	}
	if err != nil {
		return withBloom(block, anyLog, jsonrpc.Fields{}), nil // the block's private logs are not known yet
	} else if len(results.Logs) == 0 {
		return nil, nil
	}
	return withBloom(block, bloomOf(results.Logs), jsonrpc.Fields{}), nil
}

// mayHavePrivate reports whether a block has a transaction whose data may be the hash of a payload.
func (api *API) mayHavePrivate(ctx context.Context, block uint64) (bool, error) {
	transactions, err := api.transactionsIn(ctx, block)
	return slices.ContainsFunc(transactions, func(tx gjson.Result) bool {
		return len(tx.Get("input").Str) == len("0x")+2*payloadHashLength
	}), err
}

// transactionsIn returns geth's transactions of a block.
func (api *API) transactionsIn(ctx context.Context, number uint64) ([]gjson.Result, error) {
	var block json.RawMessage
	err := api.geth.Call(ctx, &block, "eth_getBlockByNumber", hexutil.Uint64(number), true)
	return gjson.GetBytes(block, "transactions").Array(), err
}

// showBlock returns a block or header with the group's transactions, or nil if geth's is right.
func (u *privateURL) showBlock(ctx context.Context, number uint64, block gjson.Result) (any, error) {
	logs, calls, err := u.callsIn(ctx, number)
	if err != nil || len(logs) == 0 && len(calls) == 0 {
		return nil, err
	}
	list := block.Get("transactions")
	if !list.Exists() {
		return withBloom(block, bloomOf(logs), jsonrpc.Fields{}), nil
	}
	public := list.Array()
	transactions := make([]any, len(public))
	for i, tx := range public {
		transactions[i] = json.RawMessage(tx.Raw)
	}
	for _, call := range calls {
		if marker := public[call.Index]; !marker.IsObject() {
			transactions[call.Index] = call.hash()
		} else if fields, isOwn, err := u.describe(ctx, call, json.RawMessage(marker.Raw)); err != nil {
			return nil, err
		} else if isOwn {
			transactions[call.Index] = fields
		}
	}
	return withBloom(block, bloomOf(logs), jsonrpc.Fields{"transactions": jsonrpc.List(transactions)}), nil
}

func bloomOf(logs []*types.Log) types.Bloom { return types.CreateBloom(&types.Receipt{Logs: logs}) }

// withBloom returns a block or header with some changes, whose bloom also admits all that another bloom admits.
func withBloom(block gjson.Result, bloom types.Bloom, changes jsonrpc.Fields) json.RawMessage {
	field := gjson.Get(block.Raw, "logsBloom")
	var public types.Bloom
	public.UnmarshalText([]byte(field.Str)) // geth wrote it
	for i := range bloom {
		bloom[i] |= public[i]
	}
	changes["logsBloom"] = bloom
	return jsonrpc.WithFields(json.RawMessage(block.Raw), changes)
}
