package privateapi

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/queue"
)

// payloadHashLength is the length of the hash by which transaction managers know a payload.
const payloadHashLength = 64

// awaitAliases returns an error if a hash may be an alias that the node does not know yet, or whose marker geth is fetching again.
// The plain URL waits for a held group only if this node has sent the hash to it, as clients also ask there for public transactions
// that have not arrived.
func (api *API) awaitAliases(ctx context.Context, hash common.Hash) error {
	if err := api.checkNotLost(ctx, hash); err != nil {
		return err
	}
	_, hasRun := api.Marker(hash)
	// The transaction may have run with another party's marker, which the node forgets only in a repair or a restore.
	queued, _ := api.queue.Find(hash)
	if !hasRun && queued.IsNew || api.KnowsAllContracts() {
		return nil
	}
	enter := func(patience time.Duration) (err error) {
		if u := urlOf(ctx); u != nil && !hasRun && u.listed == nil {
			err = api.awaitGroup(ctx, u.groupID, patience)
		} else if u != nil && !hasRun {
			_, err = u.enter(ctx, api.Block(), patience)
		} else {
			_, err = api.gate.Enter(ctx, api.Block(), lists, patience)
		}
		if ledger.ReasonOf(err) == "" && !hasRun && queued.ChainID != 0 { // its group is known, so every URL can wait for that
			return api.awaitGroup(ctx, queued.ChainID, patience)
		}
		return err
	}
	if ledger.ReasonOf(enter(0)) == "" {
		return nil
	}
	var public *struct{}
	if err := api.geth.Call(ctx, &public, "eth_getTransactionByHash", hash); err != nil || public != nil {
		return err
	}
	return enter(api.Patience)
}

// payloadWith returns the payload with a hash. It returns nil only if the gate confirms that it is not missing.
func (api *API) payloadWith(ctx context.Context, hash []byte, enter func() error) (*wire.Transaction, error) {
	if payload, err := api.Payload(ctx, hash); payload != nil || err != nil {
		return payload, err
	}
	if err := enter(); err != nil {
		return nil, err
	}
	return api.Payload(ctx, hash) // it may have arrived meanwhile
}

// enterFor passes the gate for a transaction as geth describes it. A private URL asks only about its own group.
func (api *API) enterFor(ctx context.Context, tx json.RawMessage) (err error) {
	hash, block := common.HexToHash(gjson.GetBytes(tx, "hash").Str), blockOf(tx)
	if u := urlOf(ctx); u != nil {
		_, err = u.enter(ctx, block, api.Patience)
	} else {
		_, err = api.gate.Enter(ctx, block, ledger.Scope{Transaction: &hash}, api.Patience)
	}
	return err
}

// lookUp calls a method of geth's with the chain's hash for a hash or an alias. The result is nil if geth has none.
func (api *API) lookUp(ctx context.Context, method string, hash common.Hash) (result json.RawMessage, isAlias bool, err error) {
	err = api.geth.Call(ctx, &result, method, hash)
	if err == nil && string(result) == "null" {
		if err := api.awaitAliases(ctx, hash); err != nil {
			return nil, false, err
		}
		var marker common.Hash
		if marker, isAlias = api.chainHash(hash); isAlias || !api.KnowsAllContracts() { // a repair may have brought its block back
			err = api.geth.Call(ctx, &result, method, cmp.Or(marker, hash))
		}
	}
	if err != nil || string(result) == "null" {
		return nil, false, err
	}
	return result, isAlias, nil
}

// payloadOf returns the private transaction of a marker, as geth describes it. It returns nil if the transaction is no marker,
// or if this node is no party.
func (api *API) payloadOf(ctx context.Context, tx json.RawMessage) (*wire.Transaction, error) {
	var marker struct {
		To    *common.Address
		Input hexutil.Bytes
	}
	if json.Unmarshal(tx, &marker) != nil || !isMarker(marker.To) || len(marker.Input) != payloadHashLength {
		return nil, nil
	}
	payload, err := api.payloadWith(ctx, marker.Input, func() error { return api.enterFor(ctx, tx) })
	if payload != nil && payload.Raw {
		return nil, err
	}
	return payload, err
}

// findByAlias amends eth_getTransactionByHash. For an alias it returns the transaction as its signer wrote it.
func (api *API) findByAlias(ctx context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
	var alias common.Hash
	if gjson.GetBytes(response, "result").Raw != "null" || req.DecodeParams(&alias) != nil {
		return response
	}
	queued, _ := api.queue.Find(alias)
	public, isAlias, err := api.lookUp(ctx, req.Method, alias)
	if err == nil && queued.Raw != nil && !api.hasRunAs(ctx, alias, public) {
		return req.Response(describeQueued(queued.Tx), nil)
	} else if public == nil {
		return req.Response(nil, err)
	} else if !isAlias { // geth has got it meanwhile
		return req.Response(public, nil)
	}
	payload, err := api.payloadOf(ctx, public)
	if err != nil {
		return req.Response(nil, err)
	}
	if payload != nil {
		if tx, sender := signedIn(payload); tx != nil {
			return req.Response(describeSigned(tx, sender, tx.Nonce(), public), nil)
		}
	}
	v, _ := hexutil.DecodeUint64(gjson.GetBytes(public, "v").Str)
	return req.Response(jsonrpc.WithFields(public, jsonrpc.Fields{"hash": alias, "v": hexutil.Uint64(v + privateMark)}), nil)
}

// hasRunAs reports whether an alias has run with a marker as geth describes it. Until then it is pending, wherever its marker is.
func (api *API) hasRunAs(ctx context.Context, alias common.Hash, marker json.RawMessage) bool {
	if block := blockOf(marker); block > 0 {
		api.gate.Enter(ctx, block, lists, api.Patience)
	}
	counting, hasRun := api.Marker(alias)
	return hasRun && counting == common.HexToHash(gjson.GetBytes(marker, "hash").Str)
}

func describeQueued(tx queue.Tx) json.RawMessage {
	return describeSigned(decodeQueued(tx), tx.From, tx.Nonce, nil)
}

// describeSigned describes a user's transaction, at the place of its marker in the chain.
func describeSigned(tx *types.Transaction, sender common.Address, nonce uint64, marker json.RawMessage) json.RawMessage {
	changes := jsonrpc.Fields{"from": sender, "gasPrice": (*hexutil.Big)(tx.GasPrice()), "nonce": hexutil.Uint64(nonce)}
	if tx.Type() < types.DynamicFeeTxType {
		changes["maxFeePerGas"], changes["maxPriorityFeePerGas"] = nil, nil
	}
	for _, name := range []string{"blockHash", "blockNumber", "blockTimestamp", "transactionIndex"} {
		changes[name] = json.RawMessage(cmp.Or(gjson.GetBytes(marker, name).Raw, "null"))
	}
	text, _ := tx.MarshalJSON()
	return jsonrpc.WithFields(text, changes)
}

// findRawByAlias amends the methods that return a raw transaction. For the hash that a user has signed at a private URL it
// returns that transaction.
func (api *API) findRawByAlias(ctx context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
	var alias common.Hash
	if result := gjson.GetBytes(response, "result").Raw; result != `"0x"` && result != "null" || req.DecodeParams(&alias) != nil {
		return response
	}
	if queued, _ := api.queue.Find(alias); queued.Raw != nil {
		return req.Response(hexutil.Bytes(queued.Raw), nil)
	}
	public, isAlias, err := api.lookUp(ctx, "eth_getTransactionByHash", alias)
	if err != nil {
		return req.Response(nil, err)
	} else if public != nil && !isAlias { // geth has got it meanwhile
		err := api.geth.Forward(ctx, &public, req)
		return req.Response(public, err)
	}
	payload, err := api.payloadOf(ctx, public)
	if err != nil {
		return req.Response(nil, err)
	} else if payload == nil || payload.Signed == nil {
		return response
	}
	return req.Response(hexutil.Bytes(payload.Signed), nil)
}

// targetFields returns the sender, the recipient and the gas of a private transaction, as changes to its marker.
func targetFields(payload *wire.Transaction) jsonrpc.Fields {
	changes := jsonrpc.Fields{"to": payload.To, "gas": hexutil.Uint64(payload.Gas)}
	if tx, sender := signedIn(payload); tx != nil {
		changes["from"] = sender
	}
	return changes
}

// privateTransaction answers eth_getPrivateTransactionByHash. As in GoQuorum, the input stays the payload's hash, for
// eth_getQuorumPayload.
func (api *API) privateTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	var hash common.Hash
	if err := req.DecodeParams(&hash); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		public, _, err := api.lookUp(ctx, "eth_getTransactionByHash", hash)
		if public == nil || err != nil {
			return nil, err
		}
		if payload, err := api.payloadOf(ctx, public); err != nil {
			return nil, err
		} else if payload != nil {
			changes := targetFields(payload)
			if changes["parties"] = payload.Parties; payload.Signed != nil {
				changes["signedHash"] = crypto.Keccak256Hash(payload.Signed)
			}
			return jsonrpc.WithFields(public, changes), nil
		}
		// A transaction with v 37 or 38 is its own marker.
		if len(common.FromHex(gjson.GetBytes(public, "input").Str)) != payloadHashLength {
			return nil, nil
		}
		hash = common.HexToHash(gjson.GetBytes(public, "hash").Str)
		view, err := api.gate.Enter(ctx, blockOf(public), ledger.Scope{Transaction: &hash}, api.Patience)
		if err != nil {
			return nil, err
		}
		receipt, err := view.Receipt(hash, view.Block)
		if receipt == nil || err != nil || isMarker(receipt.To) {
			return nil, err
		}
		return public, nil
	}, nil
}

// quorumPayload answers eth_getQuorumPayload with the data of a private transaction, which is empty if this node is no party.
func (api *API) quorumPayload(req *jsonrpc.Request) (methods.Handler, error) {
	var text string
	if err := req.DecodeParams(&text); err != nil {
		return nil, err
	}
	hash, err := hex.DecodeString(strings.TrimPrefix(text, "0x"))
	if err != nil || len(hash) != payloadHashLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the hash of a payload has 64 bytes: it is the input of the transaction")
	}
	return func(ctx context.Context) (any, error) {
		payload, err := api.payloadWith(ctx, hash, func() error {
			head, err := api.number(ctx, nil)
			if err != nil {
				return err
			}
			return unlessPublic(api.gate.Enter(ctx, head, wholePast(head), api.Patience))
		})
		if payload == nil {
			return hexutil.Bytes{}, err
		}
		return hexutil.Bytes(payload.Data), err
	}, nil
}
