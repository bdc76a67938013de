package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Each URL shows one consistent chain, because indexers compare blocks, receipts and logs. A private URL shows its group's
// transactions in the place of their markers. All other private transactions are markers; statedb.GroupChain says which logs it lists.

type urlKey struct{}

// urlOf returns the private URL that a request was sent to, or nil for the plain URL.
func urlOf(ctx context.Context) *privateURL {
	u, _ := ctx.Value(urlKey{}).(*privateURL)
	return u
}

func withURL(ctx context.Context, u *privateURL) context.Context {
	return context.WithValue(ctx, urlKey{}, u)
}

// viewedChain returns the chain of the URL that a request was sent to.
func viewedChain(ctx context.Context) (statedb.GroupChain, error) {
	u := urlOf(ctx)
	if u == nil {
		return statedb.GroupChain{}, nil
	}
	g, err := u.latestGroup(ctx, 0)
	if err == nil {
		return u.api.ChainOf(g)
	} else if u.listed == nil && ledger.ReasonOf(err) == "" { // a party that has left can still read the past
		return u.api.PastChain(u.groupID)
	}
	return statedb.GroupChain{}, err
}

// registerView adds the methods that show the group's chain.
func (u *privateURL) registerView(table *methods.Table) {
	table.Context = func(ctx context.Context) context.Context { return withURL(ctx, u) }
	for name, method := range map[string]methods.Method{
		"eth_getLogs":           {Route: u.getLogs},
		"eth_blockNumber":       {Route: u.blockNumber},
		"eth_getBlockByNumber":  {Route: u.pinHead},
		"eth_getHeaderByNumber": {Route: u.pinHead},
		"eth_getBlockReceipts":  {Route: u.pinHead},

		"eth_getTransactionByBlockHashAndIndex":      {Amend: amendResult(u.showTransaction), Private: true},
		"eth_getTransactionByBlockNumberAndIndex":    {Amend: amendResult(u.showTransaction), Private: true},
		"eth_getRawTransactionByBlockHashAndIndex":   {Amend: amendResult(u.showRawTransaction), Private: true},
		"eth_getRawTransactionByBlockNumberAndIndex": {Amend: amendResult(u.showRawTransaction), Private: true},

		"debug_traceBlockByHash":   {Route: u.traceBlock},
		"debug_traceBlockByNumber": {Route: u.traceBlock},
	} {
		table.Add(name, method)
	}
}

// A groupCall is a private transaction that a user has signed for a group, or one without a signature of its own, whose group
// only its payload tells.
type groupCall struct {
	*wire.Receipt
	signed *types.Transaction // may be nil
	view   groupView
}

// hash returns the hash under which the group's chain lists the transaction.
func (c groupCall) hash() common.Hash {
	if c.signed != nil {
		return c.signed.Hash()
	}
	return c.Transaction
}

// callsIn returns the private logs that the URL lists for a block, and the transactions that may be the group's. It fails unless the node has all
// the group's events of that block.
func (u *privateURL) callsIn(ctx context.Context, block uint64) (logs []*types.Log, calls []groupCall, err error) {
	view, err := u.enter(ctx, block, u.api.Patience)
	if err != nil {
		return nil, nil, err
	}
	results, err := view.Results(block)
	if err != nil {
		return nil, nil, err
	}
	results = results.On(view.chain)
	for _, receipt := range results.Receipts {
		if signed := receipt.SignedFor(view.chain.ID); signed != nil || len(receipt.Signed) == 0 && !ledger.IsRejected(receipt) {
			calls = append(calls, groupCall{receipt, signed, view})
		}
	}
	return results.Logs, calls, nil
}

// describe returns a transaction as the group's blocks list it. isOwn is false if it stays a marker.
func (u *privateURL) describe(ctx context.Context, call groupCall, marker json.RawMessage) (_ json.RawMessage, isOwn bool, _ error) {
	if call.signed != nil {
		// Indexers store nonces in 32 bits, so blocks count from the group's first nonce.
		nonce := call.signed.Nonce()
		if nonce >= call.view.group.FirstNonce {
			nonce -= call.view.group.FirstNonce
		}
		return describeSigned(call.signed, call.From, nonce, marker), true, nil
	}
	if !isToMarker(marker) {
		return u.describeStored(ctx, call, marker)
	}
	payload, err := u.ownPayload(ctx, marker)
	if payload == nil || payload.Signed != nil { // a signed transaction that was refused never joined the group's chain
		return nil, false, err
	}
	return withCall(marker, payload), true, nil
}

func isToMarker(tx json.RawMessage) bool {
	return common.HexToAddress(gjson.GetBytes(tx, "to").Str) == wire.MarkerAddress
}

// describeStored is describe for a transaction that was signed with v 37 or 38, as web3js-quorum does. It is its own marker, and
// its payload has only its data.
func (u *privateURL) describeStored(ctx context.Context, call groupCall, tx json.RawMessage) (_ json.RawMessage, isOwn bool, _ error) {
	isOwn = call.view.chain.IsOrdered(call.Block) && call.view.chain.Shows(call.Receipt)
	if contract := cmp.Or(call.To, call.Contract); contract != nil && !call.view.chain.IsOrdered(call.Block) {
		parties, _ := u.api.Contract(*contract)
		isOwn = slices.Equal(parties, call.view.group.Parties)
	}
	if !isOwn {
		return nil, false, nil
	}
	payload, err := u.api.Announced(ctx, call.Transaction) // the node need not have the stored payload too
	if payload == nil && err == nil {
		payload, err = u.api.Payload(ctx, common.FromHex(gjson.GetBytes(tx, "input").Str))
	}
	if payload == nil {
		return nil, false, err
	}
	return jsonrpc.WithFields(tx, jsonrpc.Fields{"input": hexutil.Bytes(payload.Data)}), true, nil
}

// ownPayload returns the private transaction of a marker, or nil unless its parties had the group's chain id at the time.
func (u *privateURL) ownPayload(ctx context.Context, marker json.RawMessage) (*wire.Transaction, error) {
	payload, err := u.api.payloadOf(ctx, marker)
	if payload == nil || err != nil {
		return nil, err
	}
	if isOwn, err := u.isOwn(ctx, payload, marker); !isOwn {
		return nil, err
	}
	return payload, nil
}

func (u *privateURL) isOwn(ctx context.Context, payload *wire.Transaction, marker json.RawMessage) (bool, error) {
	before := u.api.Block()
	if block, isInBlock := geth.ParseBlockNumber(gjson.GetBytes(marker, "blockNumber").Str); isInBlock {
		before = min(before, block-1)
	}
	g, err := u.api.GroupOf(payload.Parties, before)
	if err != nil {
		return false, err
	}
	chain, err := viewedChain(ctx)
	return err == nil && g.ChainID.Uint64() == chain.ID, err
}

// withCall returns a marker with the sender, recipient, gas and data of its private transaction.
func withCall(marker json.RawMessage, payload *wire.Transaction) json.RawMessage {
	changes := targetFields(payload)
	changes["input"] = hexutil.Bytes(payload.Data)
	return jsonrpc.WithFields(marker, changes)
}

// showPrivateCall amends eth_getTransactionByHash, as tools expect the call that they sent.
func (u *privateURL) showPrivateCall(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
	marker := json.RawMessage(gjson.GetBytes(response, "result").Raw)
	if v := gjson.GetBytes(marker, "v").Str; !isToMarker(marker) && slices.Contains([]string{"0x1b", "0x1c", "0x25", "0x26"}, v) {
		return amendResult(u.showTransaction)(ctx, req, response, start)
	}
	payload, err := u.ownPayload(ctx, marker)
	if err != nil {
		return req.Response(nil, err)
	} else if payload == nil {
		return response
	}
	return req.Response(withCall(marker, payload), nil)
}

// callOf returns the entry of callsIn for one of geth's transactions, or nil.
func (u *privateURL) callOf(ctx context.Context, tx gjson.Result) (*groupCall, error) {
	block, isInBlock := geth.ParseBlockNumber(tx.Get("blockNumber").Str)
	if !isInBlock || tx.Get("blockHash").Str == "" || len(tx.Get("input").Str) != len("0x")+2*payloadHashLength {
		return nil, nil
	}
	_, calls, err := u.callsIn(ctx, block)
	index, _ := hexutil.DecodeUint64(tx.Get("transactionIndex").Str) // its hash may be an alias
	for _, call := range calls {
		if uint64(call.Index) == index {
			return &call, nil
		}
	}
	return nil, err
}

// showTransaction returns a transaction that was asked for by its index, as its block lists it.
func (u *privateURL) showTransaction(ctx context.Context, tx gjson.Result) (any, error) {
	call, err := u.callOf(ctx, tx)
	if call == nil {
		return nil, err
	}
	fields, isOwn, err := u.describe(ctx, *call, json.RawMessage(tx.Raw))
	if !isOwn {
		return nil, err
	}
	return fields, nil
}

// showRawTransaction is showTransaction for a raw transaction.
func (u *privateURL) showRawTransaction(ctx context.Context, raw gjson.Result) (any, error) {
	var tx json.RawMessage
	if err := u.api.geth.Call(ctx, &tx, "eth_getTransactionByHash", crypto.Keccak256Hash(common.FromHex(raw.Str))); err != nil {
		return nil, err
	}
	call, err := u.callOf(ctx, gjson.ParseBytes(tx))
	if call == nil || call.signed == nil {
		return nil, err
	}
	return hexutil.Bytes(call.Signed), nil
}
