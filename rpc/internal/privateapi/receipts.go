package privateapi

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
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
	return withHash(receipt, hash), nil
}

// withHash returns a receipt that, like its logs, names its transaction by another hash.
func withHash(receipt any, hash common.Hash) json.RawMessage {
	text := jsonrpc.Marshal(receipt)
	var logs []any
	for _, log := range gjson.GetBytes(text, "logs").Array() {
		logs = append(logs, withFields(json.RawMessage(log.Raw), fields{"transactionHash": hash}))
	}
	return withFields(text, fields{"transactionHash": hash, "logs": listOf(logs)})
}

// mergedReceipt returns the receipt of the private transaction if this node is a party, and the public receipt otherwise. A
// marker has no receipt before its block has run, so that clients ask again.
func (api *API) mergedReceipt(ctx context.Context, public json.RawMessage) (any, error) {
	receipt, isPending, err := api.privateResult(ctx, public)
	switch {
	case isPending:
		return nil, nil
	case err != nil:
		return nil, err
	case receipt != nil:
		return api.merge(public, receipt, 0), nil
	}
	return api.withRevertReason(ctx, public), nil
}

// privateReceipt is like mergedReceipt, without public receipts.
func (api *API) privateReceipt(ctx context.Context, public json.RawMessage) (any, error) {
	receipt, isPending, err := api.privateResult(ctx, public)
	if isPending {
		return nil, nil
	} else if receipt == nil || err != nil {
		return nil, err
	}
	return api.merge(public, receipt, 0), nil
}

// blockReceipts returns geth's result of eth_getBlockReceipts as the request's URL shows it.
func (api *API) blockReceipts(ctx context.Context, list gjson.Result) (any, error) {
	all := list.Array()
	receipts, chainID := make([]any, len(all)), sync.OnceValues(func() (uint64, error) { return viewedChainID(ctx) })
	for i, each := range all {
		public := json.RawMessage(each.Raw)
		receipt, _, err := api.privateResult(ctx, public)
		if err != nil {
			return nil, err
		}
		if receipt == nil {
			receipts[i] = api.withRevertReason(ctx, public)
			continue
		}
		id, err := chainID()
		if err != nil {
			return nil, err
		}
		receipts[i] = api.merge(public, receipt, id)
	}
	return listOf(receipts), nil
}

// privateResult returns the executor's receipt for one of geth's, or nil if this node is no party. If the block has not run
// in time, isPending is set and the error says why.
func (api *API) privateResult(ctx context.Context, public json.RawMessage) (_ *private.Receipt, isPending bool, _ error) {
	fields := gjson.GetManyBytes(public, "transactionHash", "blockNumber", "to")
	hash, to := common.HexToHash(fields[0].Str), common.HexToAddress(fields[2].Str)
	block, _ := geth.ParseBlockNumber(fields[1].Str)
	hasRun, isCreation := block <= api.Block() && !api.IsSyncing(), fields[2].Str == ""
	switch {
	case to == private.MarkerAddress || !isCreation && api.isPrivate(to):
	case hasRun && !isCreation:
		return nil, false, nil
	case !hasRun:
		// A transaction with v 37 or 38 may create a private contract, or call one that the executor does not know yet. Other
		// transactions must not wait for the executor.
		var tx struct{ Input hexutil.Bytes }
		if err := api.geth.Call(ctx, &tx, "eth_getTransactionByHash", hash); err != nil || len(tx.Input) != payloadHashLength {
			return nil, false, err
		}
	}
	if err := api.waitFor(ctx, block); err != nil {
		return nil, true, err
	}
	receipt, err := api.Receipt(hash)
	return receipt, false, err
}

// merge puts the results of a private transaction into the receipt of its marker. If the transaction was signed for the group
// with that chain id, the receipt and its logs get the signer's hash.
func (api *API) merge(public json.RawMessage, receipt *private.Receipt, chainID uint64) json.RawMessage {
	// Indexers take the difference of cumulativeGasUsed and gasUsed for the gas of the earlier transactions.
	publicGas, _ := hexutil.DecodeUint64(gjson.GetBytes(public, "gasUsed").Str)
	cumulativeGas, _ := hexutil.DecodeUint64(gjson.GetBytes(public, "cumulativeGasUsed").Str)
	changes := fields{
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
	changes["logs"] = listOf(logs)
	if len(receipt.Revert) > 0 {
		changes["revertReason"] = hexutil.Bytes(receipt.Revert) // GoQuorum's name
	}
	if receipt.Reason != "" {
		changes["reason"] = api.WithNames(receipt.Reason)
	}
	return withFields(public, changes)
}
