package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// orderedPath is the path of the URL for a party's indexers. It answers as the plain URL does, but numbers the public and private
// logs of a block together, in the order of their transactions. So each log waits for all groups.
const orderedPath = "/ordered"

// An ordering numbers the logs of the plain URL's answers again.
type ordering struct {
	api   *API
	plain *methods.Table
}

type orderingKey struct{}

// orderingOf returns nil unless a request was sent to the ordered URL.
func orderingOf(ctx context.Context) *ordering {
	o, _ := ctx.Value(orderingKey{}).(*ordering)
	return o
}

func (api *API) orderedTable(root *methods.Table) *methods.Table {
	o, table := &ordering{api, root}, root.Clone()
	table.Context = func(ctx context.Context) context.Context { return context.WithValue(ctx, orderingKey{}, o) }
	table.Finish = o.finish
	return table
}

// finish numbers the logs in a response. Filters and subscriptions number their own, as a refusal must not move their cursor.
func (o *ordering) finish(ctx context.Context, req *jsonrpc.Request, response []byte) []byte {
	var change func(context.Context, gjson.Result) (any, error)
	switch req.Method {
	case "eth_getLogs", "eth_getFilterLogs":
		change = func(ctx context.Context, list gjson.Result) (any, error) {
			logs, err := o.number(ctx, list.Array(), o.api.Patience)
			return jsonrpc.List(logs), err
		}
	case "eth_getBlockReceipts":
		change = func(ctx context.Context, list gjson.Result) (any, error) {
			receipts, err := o.numberReceipts(ctx, list.Array()...)
			return jsonrpc.List(receipts), err
		}
	case "eth_getTransactionReceipt", "eth_getPrivateTransactionReceipt", "eth_sendRawTransactionSync":
		change = func(ctx context.Context, receipt gjson.Result) (any, error) {
			receipts, err := o.numberReceipts(ctx, receipt)
			if hasNotRun(err) && strings.HasSuffix(req.Method, "Receipt") {
				return jsonrpc.Null, nil // clients ask again, as for a transaction that is in no block
			} else if err != nil {
				return nil, fmt.Errorf("the transaction is in block %d, whose logs cannot be numbered yet: %w", blockOf(json.RawMessage(receipt.Raw)), err)
			}
			return receipts[0], nil
		}
	default:
		return response
	}
	return amendResult(change)(ctx, req, response, time.Time{})
}

// enter passes the gate for all logs from a first block to another. A stopped contract may lack some, which would shift the indexes
// later. The view is nil if the node is no party of anything.
func (o *ordering) enter(ctx context.Context, first, block uint64, patience time.Duration) (*ledger.View, error) {
	scope := ledger.Scope{AllGroups: true, Earlier: block - first}
	for _, stopped := range o.api.Status().Stopped {
		if o.api.isPrivate(stopped.Contract) { // any member can send a digest for another address, which the gate takes for public
			scope.Addresses = append(scope.Addresses, stopped.Contract)
		}
	}
	view, err := o.api.gate.Enter(ctx, block, scope, patience)
	return view, unlessPublic(view, err)
}

// A logPlace is where the plain URL has a log.
type logPlace struct{ block, transaction, index uint64 }

func placeOfLog(log gjson.Result) logPlace {
	number := func(name string) uint64 {
		value, _ := hexutil.DecodeUint64(log.Get(name).Str) // this node wrote it
		return value
	}
	return logPlace{number("blockNumber"), number("transactionIndex"), number("logIndex")}
}

func (p logPlace) compare(q logPlace) int {
	return cmp.Or(cmp.Compare(p.block, q.block), cmp.Compare(p.transaction, q.transaction), cmp.Compare(p.index, q.index))
}

// number returns some of the plain URL's logs in the order of the chain, with their indexes at the ordered URL.
func (o *ordering) number(ctx context.Context, logs []gjson.Result, patience time.Duration) ([]json.RawMessage, error) {
	byPlace, last := map[logPlace]json.RawMessage{}, uint64(0)
	for _, log := range logs {
		place := placeOfLog(log)
		byPlace[place], last = json.RawMessage(log.Raw), max(last, place.block)
	}
	first := last
	for place := range byPlace {
		first = min(first, place.block)
	}
	view, err := o.enter(ctx, first, last, patience)
	if err != nil {
		return nil, err
	}
	var numbered []json.RawMessage
	var all []logPlace // of the present block
	places := slices.SortedFunc(maps.Keys(byPlace), logPlace.compare)
	for i, place := range places {
		if view != nil && (i == 0 || place.block != places[i-1].block) {
			if all, err = o.placesIn(ctx, view, place.block); err != nil {
				return nil, err
			}
		}
		log := byPlace[place]
		if index, isListed := slices.BinarySearchFunc(all, place, logPlace.compare); isListed {
			log = jsonrpc.WithFields(log, jsonrpc.Fields{"logIndex": hexutil.Uint(index)})
		} else if len(all) > 0 {
			return nil, fmt.Errorf("the private transactions of block %d have run again meanwhile: try again", place.block)
		}
		numbered = append(numbered, log)
	}
	return numbered, nil
}

// placesIn returns the places of all logs of a block, in order. It returns none if geth's indexes are right.
func (o *ordering) placesIn(ctx context.Context, view *ledger.View, block uint64) (places []logPlace, _ error) {
	// GoQuorum, too, gave one index to several logs if a block had privacy markers.
	if past := o.plain.Past; past == nil || !past.Has(block) {
		if results, err := view.Results(block); err != nil || len(results.Logs) == 0 {
			return nil, err
		}
	}
	req, _ := jsonrpc.NewRequest("eth_getLogs", map[string]hexutil.Uint64{"fromBlock": hexutil.Uint64(block), "toBlock": hexutil.Uint64(block)})
	logs, err := o.plain.Ask(ctx, req)
	for _, log := range gjson.ParseBytes(logs).ForEach {
		places = append(places, placeOfLog(log))
	}
	slices.SortFunc(places, logPlace.compare)
	return places, err
}

// numberReceipts is number for the logs in receipts of one block, which must be in order.
func (o *ordering) numberReceipts(ctx context.Context, receipts ...gjson.Result) (shown []json.RawMessage, err error) {
	var logs []gjson.Result
	for _, receipt := range receipts {
		logs = append(logs, receipt.Get("logs").Array()...)
	}
	var numbered []json.RawMessage
	if len(logs) > 0 {
		if numbered, err = o.number(ctx, logs, o.api.Patience); err != nil {
			return nil, err
		}
	}
	for _, receipt := range receipts {
		count := receipt.Get("logs.#").Int()
		shown = append(shown, jsonrpc.WithFields(json.RawMessage(receipt.Raw), jsonrpc.Fields{"logs": jsonrpc.List(numbered[:count])}))
		numbered = numbered[count:]
	}
	return shown, nil
}
