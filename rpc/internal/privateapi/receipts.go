package privateapi

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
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
	if marker, hasRun := api.Marker(hash); !hasRun {
		return nil, nil
	} else if marker != common.HexToHash(gjson.GetBytes(public, "transactionHash").Str) {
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

// blockReceipts returns geth's result of eth_getBlockReceipts as the request's URL shows it.
func (api *API) blockReceipts(ctx context.Context, list gjson.Result) (_ any, err error) {
	all := list.Array()
	var own groupView
	if u := urlOf(ctx); u != nil && len(all) > 0 {
		if own, err = u.enter(ctx, blockOf(json.RawMessage(all[0].Raw)), executionTimeout); err != nil {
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

// ownResult is privateResult for the chain of a final group, which waits for no other group.
func (api *API) ownResult(ctx context.Context, own groupView, public json.RawMessage) (*wire.Receipt, error) {
	if hasRunPublicCode(public) {
		return nil, nil
	}
	receipt, err := receiptIn(own.View, common.HexToHash(gjson.GetBytes(public, "transactionHash").Str), own.Block)
	isShown := func() bool { return receipt != nil && own.chain.Shows(receipt) }
	if err == nil && !isShown() && api.isPrivate(common.HexToAddress(gjson.GetBytes(public, "to").Str)) {
		receipt, err = api.unannounced(ctx, own.View, public)
	}
	if !isShown() {
		return nil, err
	}
	return receipt, err
}

// receiptIn returns the private receipt of a transaction, if any. A party can announce anybody's public transaction, so an
// announcement that does not fit counts as none.
func receiptIn(view *ledger.View, hash common.Hash, block uint64) (*wire.Receipt, error) {
	receipt, err := view.Receipt(hash, block)
	if receipt != nil && receipt.Reason == ledger.ReasonMismatch && !isMarker(receipt.To) {
		return nil, err
	}
	return receipt, err
}

// logOfAContract finds such a log in a receipt. Since Amsterdam a transfer of ether has a log too, from the system's address.
var logOfAContract = fmt.Sprintf(`logs.#(address!="%#x")`, params.SystemAddress)

// isCall reports whether a receipt is neither a marker's nor a creation's.
func isCall(public json.RawMessage) bool {
	to := gjson.GetBytes(public, "to").Str
	return to != "" && common.HexToAddress(to) != wire.MarkerAddress
}

// hasRunPublicCode reports whether a call has failed or has logs. Any other sign of public code could change, and the receipt with it.
func hasRunPublicCode(public json.RawMessage) bool {
	return isCall(public) && (gjson.GetBytes(public, "status").Str == "0x0" || gjson.GetBytes(public, logOfAContract).Exists())
}

// privateResult returns the executor's receipt for one of geth's, or nil if this node is no party. The view is nil if the
// executor has never seen the transaction.
func (api *API) privateResult(ctx context.Context, public json.RawMessage) (*wire.Receipt, *ledger.View, error) {
	fields := gjson.GetManyBytes(public, "transactionHash", "to")
	hash, to, block := common.HexToHash(fields[0].Str), common.HexToAddress(fields[1].Str), blockOf(public)
	if hasRunPublicCode(public) {
		return nil, nil, nil
	}
	scope := ledger.Scope{Transaction: &hash}
	view, err := api.gate.Enter(ctx, block, scope, 0)
	if err != nil {
		// A transaction with v 37 or 38 is its own marker. Other transactions must not wait for the executor.
		if to != wire.MarkerAddress {
			if has, err := api.hasHashAsData(ctx, hash); !has || err != nil {
				return nil, nil, err
			}
		}
		if view, err = api.gate.Enter(ctx, block, scope, executionTimeout); err != nil {
			return nil, nil, err
		}
	}
	receipt, err := receiptIn(view, hash, block)
	if receipt != nil || err != nil || !isCall(public) {
		return receipt, view, err
	}
	if api.isPrivate(to) {
		if receipt, err = api.unannounced(ctx, view, public); receipt != nil || err != nil {
			return receipt, nil, err
		}
	}
	// A payload that is missing may have created a contract there, or brought one back.
	if _, err = api.gate.Enter(ctx, block, addresses(to), 0); err == nil {
		receipt, err = api.unannounced(ctx, view, public) // it may have run just now
	} else if err == ledger.ErrPublic {
		err = nil
	} else if has, failure := api.hasHashAsData(ctx, hash); !has || failure != nil {
		err = failure
	}
	return receipt, nil, err
}

// hasHashAsData reports whether the data of a transaction may be the hash of a payload.
func (api *API) hasHashAsData(ctx context.Context, hash common.Hash) (bool, error) {
	var tx struct{ Input hexutil.Bytes }
	err := api.geth.Call(ctx, &tx, "eth_getTransactionByHash", hash)
	return len(tx.Input) == payloadHashLength, err
}

// unannounced returns a failed receipt for a transaction that looks like a private call to a final contract, and was published
// past its parties. Its public receipt would show a success.
func (api *API) unannounced(ctx context.Context, view *ledger.View, public json.RawMessage) (*wire.Receipt, error) {
	var tx struct {
		TransactionHash common.Hash
		From, To        common.Address
	}
	json.Unmarshal(public, &tx) // geth wrote it
	group, err := view.FinalGroupOf(tx.To, view.Block)
	if group == (common.Hash{}) || err != nil {
		return nil, err
	}
	if has, err := api.hasHashAsData(ctx, tx.TransactionHash); !has || err != nil {
		return nil, err
	}
	const reason = "no party's node has announced this transaction, so it does not count: send it with eth_sendRawPrivateTransaction"
	return &wire.Receipt{Transaction: tx.TransactionHash, From: tx.From, To: &tx.To, Reason: reason, Block: view.Block, Group: group}, nil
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
