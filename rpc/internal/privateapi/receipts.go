package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A receiptFunc turns geth's receipt into the client's. It returns nil if the client is to get none.
type receiptFunc func(ctx context.Context, public json.RawMessage) (any, error)

// getReceipt returns the route of a method that takes a transaction's hash and returns a receipt.
func (api *API) getReceipt(convert receiptFunc) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		var hash common.Hash
		err := req.DecodeParams(&hash)
		if req.Method == "eth_getTransactionReceipt" && (err != nil || req.NumParams() != 1) {
			return nil, nil // geth says what is wrong with it
		} else if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (any, error) { return api.receiptByHash(ctx, hash, convert) }, nil
	}
}

// receiptByHash returns a receipt by the chain's hash of the transaction, or by its signer's.
func (api *API) receiptByHash(ctx context.Context, hash common.Hash, convert receiptFunc) (any, error) {
	public, isAlias, err := api.lookUp(ctx, "eth_getTransactionReceipt", hash)
	if public == nil || err != nil {
		return nil, err
	}
	receipt, err := convert(ctx, public)
	if !isAlias || receipt == nil || err != nil {
		return receipt, err
	}
	// The marker has run by now, so the executor knows whether it is the one that counts; see aliases.go.
	if _, hasRun := api.Marker(hash); !hasRun {
		return nil, nil
	} else if api.isOvertaken(hash, public) {
		return api.receiptByHash(ctx, hash, convert)
	}
	return withHash(receipt, hash), nil
}

// withHash returns a receipt that, like its logs, names its transaction by another hash.
func withHash(receipt any, hash common.Hash) json.RawMessage {
	text := jsonrpc.Marshal(receipt)
	var logs []any
	for _, log := range gjson.GetBytes(text, "logs").Array() {
		logs = append(logs, jsonrpc.WithFields(json.RawMessage(log.Raw), jsonrpc.Fields{"transactionHash": hash}))
	}
	return jsonrpc.WithFields(text, jsonrpc.Fields{"transactionHash": hash, "logs": jsonrpc.List(logs)})
}

// mergedReceipt returns the receipt of the private transaction if this node is a party, and the public receipt otherwise. A
// marker has no receipt before its block has run, so that clients ask again.
func (api *API) mergedReceipt(ctx context.Context, public json.RawMessage) (any, error) {
	receipt, _, err := api.privateResult(ctx, public)
	var shown any
	if err == nil {
		shown, err = api.showReceipt(ctx, public, receipt)
	}
	if hasNotRun(err) {
		return nil, nil
	}
	return shown, err
}

// showReceipt returns a receipt as the request's URL shows it. receipt is nil for a public transaction.
func (api *API) showReceipt(ctx context.Context, public json.RawMessage, receipt *wire.Receipt) (any, error) {
	if receipt != nil {
		chain, err := viewedChain(ctx)
		return api.merge(public, chain.Numbered(receipt), 0), err
	}
	var logs []json.RawMessage
	if urlOf(ctx) != nil {
		json.Unmarshal([]byte(gjson.GetBytes(public, "logs").Raw), &logs) // geth wrote it
	}
	if len(logs) == 0 {
		return api.withRevertReason(ctx, public), nil
	}
	err := api.numberPublicLogs(ctx, logs)
	return jsonrpc.WithFields(public, jsonrpc.Fields{"logs": logs}), err
}

// privateReceipt is like mergedReceipt, without public receipts.
func (api *API) privateReceipt(ctx context.Context, public json.RawMessage) (any, error) {
	receipt, _, err := api.privateResult(ctx, public)
	if hasNotRun(err) {
		return nil, nil
	} else if receipt == nil || err != nil {
		return nil, err
	}
	return api.showReceipt(ctx, public, receipt)
}

// amendBlockReceipts amends eth_getBlockReceipts. The pending block has not run, so each of its markers would show a success.
func (api *API) amendBlockReceipts(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
	var block rpc.BlockNumberOrHash
	if req.DecodeParams(&block) != nil || !isPending(&block) {
		return amendResult(api.blockReceipts)(ctx, req, response, start)
	}
	for _, receipt := range gjson.GetBytes(response, "result").Array() {
		hash, to := hashAndRecipient(json.RawMessage(receipt.Raw))
		if isMarked, err := api.hasHashAsData(ctx, hash); isMarked || to == wire.MarkerAddress || err != nil {
			return req.Response(nil, cmp.Or(err, refuse("the pending block may have private transactions, which have not run: ask for "+
				"the latest block, or ask at /public")))
		}
	}
	return response
}

// blockReceipts returns geth's result of eth_getBlockReceipts as the request's URL shows it.
func (api *API) blockReceipts(ctx context.Context, list gjson.Result) (_ any, err error) {
	all := list.Array()
	var own groupView
	if u := urlOf(ctx); u != nil && len(all) > 0 {
		if own, err = u.enter(ctx, blockOf(json.RawMessage(all[0].Raw)), api.Patience); err != nil {
			return nil, err
		}
	}
	receipts := make([]any, len(all))
	for i, each := range all {
		public := json.RawMessage(each.Raw)
		var receipt *wire.Receipt
		if own.View == nil || !own.chain.IsOrdered(own.Block) {
			receipt, _, err = api.privateResult(ctx, public)
		} else {
			receipt, err = api.ownResult(ctx, own, public)
		}
		if err == nil && receipt != nil {
			receipts[i] = api.merge(public, own.chain.Numbered(receipt), own.chain.ID)
		} else if err == nil {
			receipts[i], err = api.showReceipt(ctx, public, nil)
		}
		if err != nil {
			return nil, advisePublic(ctx, err)
		}
	}
	return jsonrpc.List(receipts), nil
}

// merge puts the results of a private transaction into the receipt of its marker. If the transaction was signed for the group
// with that chain id, the receipt and its logs get the signer's hash.
func (api *API) merge(public json.RawMessage, receipt *wire.Receipt, chainID uint64) json.RawMessage {
	// Indexers take the difference of cumulativeGasUsed and gasUsed for the gas of the earlier transactions.
	publicGas, _ := hexutil.DecodeUint64(gjson.GetBytes(public, "gasUsed").Str)
	cumulativeGas, _ := hexutil.DecodeUint64(gjson.GetBytes(public, "cumulativeGasUsed").Str)
	changes := jsonrpc.Fields{
		"publicGasUsed": hexutil.Uint64(publicGas), "cumulativeGasUsed": hexutil.Uint64(cumulativeGas - publicGas + receipt.GasUsed),
		"from": receipt.From, "to": receipt.To, "contractAddress": receipt.Contract,
		"status": hexutil.Uint64(receipt.Status), "gasUsed": hexutil.Uint64(receipt.GasUsed), "logsBloom": bloomOf(receipt.Logs),
	}
	tx, isListed := new(types.Transaction), false
	if tx.UnmarshalBinary(receipt.Signed) == nil {
		changes["type"] = hexutil.Uint64(tx.Type())
		if isListed = tx.ChainId().Uint64() == chainID; isListed {
			changes["transactionHash"] = tx.Hash()
		}
	}
	logs := make([]any, len(receipt.Logs))
	for i, shared := range receipt.Logs {
		log := *shared
		if isListed {
			log.TxHash = tx.Hash()
		}
		text, _ := log.MarshalJSON()
		logs[i] = json.RawMessage(text)
	}
	changes["logs"] = jsonrpc.List(logs)
	if len(receipt.Revert) > 0 {
		changes["revertReason"] = hexutil.Bytes(receipt.Revert) // GoQuorum's name
	}
	if receipt.Reason != "" {
		changes["reason"] = api.WithNames(receipt.Reason)
	}
	return jsonrpc.WithFields(public, changes)
}
