package privateapi

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/params"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// This file decides whether a transaction has a private result. One hash must get the same answer at every party, and for good.

// ownResult is privateResult for the chain of a final group, which waits for no other group.
func (api *API) ownResult(ctx context.Context, own groupView, public json.RawMessage) (*wire.Receipt, error) {
	if hasRunPublicCode(public) {
		return nil, nil
	}
	hash, to := hashAndRecipient(public)
	receipt, err := receiptIn(own.View, hash, own.Block)
	if err == nil && (receipt == nil || !own.chain.Shows(receipt)) && isCall(public) {
		era, _ := own.chain.EraOf(own.Block)
		if era.Group == statedb.NoGroup {
			return nil, nil
		}
		_, doubt := api.gate.Enter(ctx, own.Block, ledger.Scope{Parties: own.group.Parties, Change: ledger.MovingContract(to, era.Parties)}, 0)
		return api.unannounced(ctx, own.View, own.chain, public, doubt)
	}
	if receipt != nil && !own.chain.Shows(receipt) {
		return nil, nil
	}
	return receipt, err
}

func hashAndRecipient(public json.RawMessage) (common.Hash, common.Address) {
	fields := gjson.GetManyBytes(public, "transactionHash", "to")
	return common.HexToHash(fields[0].Str), common.HexToAddress(fields[1].Str)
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
	hash, to := hashAndRecipient(public)
	block := blockOf(public)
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
		if view, err = api.gate.Enter(ctx, block, scope, api.Patience); err != nil {
			return nil, nil, err
		}
	}
	receipt, err := receiptIn(view, hash, block)
	if receipt != nil || err != nil || !isCall(public) {
		return receipt, view, err
	}
	// A payload that is missing may have created a contract there, or brought one back.
	scope = addresses(to)
	if parties, isPrivate := api.Contract(to); isPrivate {
		scope.Change = ledger.MovingContract(to, parties)
	}
	_, doubt := api.gate.Enter(ctx, block, scope, 0)
	if doubt == ledger.ErrPublic {
		return nil, nil, nil
	}
	receipt, err = api.unannounced(ctx, view, statedb.GroupChain{}, public, doubt)
	return receipt, nil, err
}

// hasHashAsData reports whether the data of a transaction may be the hash of a payload.
func (api *API) hasHashAsData(ctx context.Context, hash common.Hash) (bool, error) {
	var tx struct{ Input hexutil.Bytes }
	err := api.geth.Call(ctx, &tx, "eth_getTransactionByHash", hash)
	return len(tx.Input) == payloadHashLength, err
}

// unannounced returns a failed receipt for a transaction that looks like a private call to a final contract, and was published
// past its parties. Its public receipt would show a success. doubt is the gate's refusal to say whose contract the recipient is, if
// any. It is returned only for a transaction with such data.
func (api *API) unannounced(ctx context.Context, view *ledger.View, chain statedb.GroupChain, public json.RawMessage, doubt error) (*wire.Receipt, error) {
	var tx struct {
		TransactionHash common.Hash
		From, To        common.Address
	}
	json.Unmarshal(public, &tx) // geth wrote it
	if doubt == nil && !api.isPrivate(tx.To) {
		return nil, nil
	}
	if has, err := api.hasHashAsData(ctx, tx.TransactionHash); !has || err != nil {
		return nil, err
	} else if doubt != nil {
		return nil, doubt
	}
	group, err := view.FinalGroupOf(tx.To, view.Block)
	if group == (common.Hash{}) {
		return nil, err
	}
	const reason = "no party's node has announced this transaction, so it does not count: send it with eth_sendRawPrivateTransaction"
	receipt := &wire.Receipt{Transaction: tx.TransactionHash, From: tx.From, To: &tx.To, Reason: reason, Block: view.Block, Group: group}
	if !chain.Shows(receipt) {
		return nil, nil // a doubt about another group must not hold this one
	} else if err != nil {
		return nil, err
	}
	return receipt, nil
}
