package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/queue"
)

// A private URL shows its group's pending transactions in the place of their markers, as it does in blocks. It adds those in the
// queue that have no marker yet.

func (u *privateURL) registerPool(table *methods.Table) {
	for name, method := range map[string]methods.Method{
		"txpool_content":          {Route: u.content},
		"txpool_contentFrom":      {Route: u.contentFrom},
		"txpool_inspect":          {Route: u.content},
		"txpool_status":           {Amend: amendResult(u.showCounts)},
		"eth_pendingTransactions": {Amend: amendResult(u.showAllPending)},
		"eth_getFilterChanges":    {Amend: amendResult(u.showAllPending)}, // geth has only the filters for blocks and transactions
		"eth_subscribe":           {Route: u.subscribePending},
	} {
		method.Private = true
		table.Add(name, method)
	}
	for _, name := range []string{
		"eth_getTransactionByBlockNumberAndIndex", "eth_getRawTransactionByBlockNumberAndIndex", "debug_traceBlockByNumber",
	} {
		table.Add(name, methods.Method{Route: refusePendingBlock})
	}
}

func refusePendingBlock(req *jsonrpc.Request) (methods.Handler, error) {
	if req.FirstParam().Str != "pending" {
		return nil, nil
	}
	return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "at a private URL, %s does not take the pending block: eth_getBlockByNumber "+
		"lists its transactions", req.Method)
}

// showPending returns a pending transaction, or its hash, as the URL shows it. It returns all else unchanged.
func (u *privateURL) showPending(ctx context.Context, tx gjson.Result) (json.RawMessage, error) {
	given := json.RawMessage(tx.Raw)
	marker := given
	if !tx.IsObject() {
		u.api.geth.Call(ctx, &marker, "eth_getTransactionByHash", given) // it refuses only a hash that it does not know
	}
	data := common.FromHex(gjson.GetBytes(marker, "input").Str)
	if !isToMarker(marker) || len(data) != payloadHashLength {
		return given, nil
	}
	payload, err := u.api.Payload(ctx, data)
	if payload == nil || payload.Raw {
		return given, err
	} else if isOwn, err := u.isOwn(ctx, payload, marker); !isOwn {
		return given, err
	}
	shown := withCall(marker, payload)
	if signed, sender := signedIn(payload); signed != nil {
		shown = describeSigned(signed, sender, signed.Nonce(), marker)
	}
	if !tx.IsObject() {
		return json.RawMessage(gjson.GetBytes(shown, "hash").Raw), nil
	}
	return shown, nil
}

func (u *privateURL) showAllPending(ctx context.Context, list gjson.Result) (_ any, err error) {
	all := list.Array()
	shown := make([]json.RawMessage, len(all))
	for i, tx := range all {
		if shown[i], err = u.showPending(ctx, tx); err != nil {
			return nil, err
		}
	}
	return jsonrpc.List(shown), nil
}

// showPendingBlock is showBlock for the pending block, which has not run.
func (u *privateURL) showPendingBlock(ctx context.Context, block gjson.Result) (any, error) {
	list := block.Get("transactions")
	if !list.Exists() {
		return nil, nil
	}
	shown, err := u.showAllPending(ctx, list)
	return jsonrpc.WithFields(json.RawMessage(block.Raw), jsonrpc.Fields{"transactions": shown}), err
}

func (u *privateURL) subscribePending(req *jsonrpc.Request) (methods.Handler, error) {
	if req.FirstParam().Str != "newPendingTransactions" {
		return nil, nil
	}
	return u.api.subscribeShown(req, func(ctx context.Context, tx gjson.Result) (any, error) { return u.showPending(ctx, tx) }), nil
}

// A pool has transactions by "pending" or "queued", by sender, and by nonce, as txpool_content has.
type pool map[string]map[string]map[string]json.RawMessage

func (p pool) add(part string, tx json.RawMessage) {
	from := common.HexToAddress(gjson.GetBytes(tx, "from").Str).Hex()
	nonce, _ := hexutil.DecodeUint64(gjson.GetBytes(tx, "nonce").Str)
	if p[part][from] == nil {
		p[part][from] = map[string]json.RawMessage{}
	}
	p[part][from][strconv.FormatUint(nonce, 10)] = tx
}

// unsent returns the group's transactions that have no marker, by their part of the pool.
func (u *privateURL) unsent(ctx context.Context) (map[string][]queue.Tx, error) {
	chain, err := viewedChain(ctx)
	parts := map[string][]queue.Tx{}
	for _, tx := range u.api.queue.Content() {
		part := "pending"
		if tx.WaitsFor != nil {
			part = "queued"
		}
		if tx.ChainID == chain.ID && tx.Marker == (common.Hash{}) {
			parts[part] = append(parts[part], tx.Tx)
		}
	}
	return parts, err
}

// pool returns the content of the pool as the URL shows it.
func (u *privateURL) pool(ctx context.Context) (pool, error) {
	unsent, err := u.unsent(ctx) // first, as a transaction can get its marker at any time
	public, shown := pool{}, pool{"pending": {}, "queued": {}}
	if err := cmp.Or(err, u.api.geth.Call(ctx, &public, "txpool_content")); err != nil {
		return nil, err
	}
	for part := range shown {
		for _, tx := range unsent[part] {
			shown.add(part, describeQueued(tx))
		}
		for _, byNonce := range public[part] {
			for _, tx := range byNonce {
				if tx, err = u.showPending(ctx, gjson.ParseBytes(tx)); err != nil {
					return nil, err
				}
				shown.add(part, tx)
			}
		}
	}
	return shown, nil
}

// content answers txpool_content, and txpool_inspect, which has a line in geth's format for each transaction.
func (u *privateURL) content(req *jsonrpc.Request) (methods.Handler, error) {
	if req.NumParams() > 0 {
		return nil, nil // geth says what is wrong with it
	}
	return func(ctx context.Context) (any, error) {
		all, err := u.pool(ctx)
		if req.Method == "txpool_inspect" {
			for _, bySender := range all {
				for _, byNonce := range bySender {
					for nonce, tx := range byNonce {
						byNonce[nonce] = jsonrpc.Marshal(summaryOf(tx))
					}
				}
			}
		}
		return all, err
	}, nil
}

func summaryOf(fields json.RawMessage) string {
	var tx struct {
		To              *common.Address
		Value, GasPrice *hexutil.Big
		Gas             hexutil.Uint64
	}
	json.Unmarshal(fields, &tx) // geth or this node wrote it
	to := "contract creation"
	if tx.To != nil {
		to = tx.To.Hex()
	}
	return fmt.Sprintf("%s: %v wei + %d gas × %v wei", to, tx.Value.ToInt(), uint64(tx.Gas), tx.GasPrice.ToInt())
}

// contentFrom answers txpool_contentFrom.
func (u *privateURL) contentFrom(req *jsonrpc.Request) (methods.Handler, error) {
	var from common.Address
	if req.NumParams() != 1 || req.DecodeParams(&from) != nil {
		return nil, nil // geth says what is wrong with it
	}
	return func(ctx context.Context) (any, error) {
		all, err := u.pool(ctx)
		own := map[string]map[string]json.RawMessage{}
		for part, bySender := range all {
			own[part] = map[string]json.RawMessage{}
			maps.Copy(own[part], bySender[from.Hex()])
		}
		return own, err
	}, nil
}

// showCounts amends txpool_status.
func (u *privateURL) showCounts(ctx context.Context, public gjson.Result) (any, error) {
	unsent, err := u.unsent(ctx)
	counts := map[string]hexutil.Uint64{}
	for part, text := range public.ForEach {
		count, _ := hexutil.DecodeUint64(text.Str)
		counts[part.Str] = hexutil.Uint64(count) + hexutil.Uint64(len(unsent[part.Str]))
	}
	return counts, err
}
