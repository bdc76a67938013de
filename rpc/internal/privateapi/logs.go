package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// getLogs answers eth_getLogs with public and private logs, in the order of the chain.
func (api *API) getLogs(req *jsonrpc.Request) (methods.Handler, error) {
	var query filters.FilterCriteria
	if req.DecodeParams(&query) != nil || api.areKnownPublic(query.Addresses) {
		return nil, nil // geth reports what is wrong with the query
	}
	return func(ctx context.Context) (any, error) { return api.mergedLogs(ctx, req, &query) }, nil
}

// getLogs answers eth_getLogs at a private URL, where public logs can have other indexes than geth's.
func (u *privateURL) getLogs(req *jsonrpc.Request) (methods.Handler, error) {
	var query filters.FilterCriteria
	if req.DecodeParams(&query) != nil || !u.api.areKnownPublic(query.Addresses) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return u.api.mergedLogs(ctx, req, &query) }, nil
}

func (api *API) mergedLogs(ctx context.Context, req *jsonrpc.Request, query *filters.FilterCriteria) (any, error) {
	from, to, err := api.blockRange(ctx, query)
	if err != nil || from > to || query.ToBlock != nil && query.ToBlock.Cmp(new(big.Int).SetUint64(to)) > 0 {
		// geth says what is wrong with the range. If it has got the missing blocks meanwhile, the answer needs their private logs.
		public, err := api.geth.GetLogs(ctx, req)
		if err != nil {
			return nil, err
		} else if from, to, err = api.blockRange(ctx, query); err != nil || from > to {
			return mergeLogs(public, nil), err
		}
	}
	limit := api.geth.MaxLogs
	private, err := api.privateLogs(ctx, query, from, to, limit, api.Patience)
	if err != nil {
		return nil, advisePublic(ctx, err)
	}
	if _, err := api.gate.Enter(ctx, to, lists, 0); err == nil { // otherwise geth may lack that block, and only public logs were asked for
		pinRange(req, query, from, to)
	}
	if from < to && limit > 0 && len(private) > limit {
		return nil, geth.TooManyLogs(limit, from, private[limit].BlockNumber)
	}
	if len(private) == 0 && urlOf(ctx) == nil {
		return nil, methods.ErrPass
	}
	// geth gets the client's own query, so that geth's limits and errors apply.
	public, err := api.geth.GetLogs(ctx, req)
	if err != nil {
		return nil, err
	}
	// geth may have a newer block by now, whose private logs do not exist yet.
	public = slices.DeleteFunc(public, func(log json.RawMessage) bool { return blockOf(log) > to })
	if err := api.numberPublicLogs(ctx, public); err != nil {
		return nil, err
	}
	return mergeLogs(public, private), nil
}

// pinRange gives a query the numbers of the blocks that it names as the latest. geth may have a newer one by now, and would list that
// without its private logs.
func pinRange(req *jsonrpc.Request, query *filters.FilterCriteria, from, to uint64) {
	var params []map[string]any
	if query.BlockHash != nil || json.Unmarshal(req.Params, &params) != nil || len(params) != 1 || params[0] == nil {
		return
	}
	pin := func(name string, given *big.Int, number uint64) {
		if given == nil || slices.Contains(namesOfLatest, rpc.BlockNumber(given.Int64())) {
			maps.DeleteFunc(params[0], func(key string, _ any) bool { return strings.EqualFold(key, name) }) // geth ignores the case
			params[0][name] = hexutil.Uint64(number)
		}
	}
	pin("fromBlock", query.FromBlock, from)
	pin("toBlock", query.ToBlock, to)
	req.Params, _ = json.Marshal(params)
}

// blockOf returns the block of one of geth's logs, receipts or transactions.
func blockOf(object json.RawMessage) uint64 {
	block, _ := geth.ParseBlockNumber(gjson.GetBytes(object, "blockNumber").Str)
	return block
}

// privateLogs returns the private logs of a range of blocks, as the request's URL shows them.
func (api *API) privateLogs(
	ctx context.Context, query *filters.FilterCriteria, from, to uint64, limit int, patience time.Duration,
) (_ []*types.Log, err error) {
	var v groupView
	scope := ledger.Scope{Addresses: query.Addresses, Earlier: to - from, AllGroups: len(query.Addresses) == 0}
	if u := urlOf(ctx); u != nil && scope.AllGroups {
		v, err = u.enterFrom(ctx, from, to, patience)
	} else if v.View, err = api.enterAtURL(ctx, to, scope, patience); err == nil {
		v.chain, err = viewedChain(ctx)
	}
	if err != nil {
		return nil, unlessPublic(nil, err)
	}
	return v.Logs(ctx, ledger.LogQuery{From: from, To: to, Addresses: query.Addresses, Topics: query.Topics, Chain: v.chain, Limit: limit})
}

// numberPublicLogs gives geth's logs, which must be in order, the indexes that they have at the request's URL.
func (api *API) numberPublicLogs(ctx context.Context, logs []json.RawMessage) error {
	u := urlOf(ctx)
	if u == nil || len(logs) == 0 {
		return nil
	}
	last := blockOf(logs[len(logs)-1])
	if _, err := api.gate.Enter(ctx, last, lists, api.Patience); err != nil {
		return err
	}
	chain, err := viewedChain(ctx)
	if err != nil || !slices.ContainsFunc(logs, func(log json.RawMessage) bool { return chain.IsOrdered(blockOf(log)) }) {
		return err
	}
	view, err := u.enterFrom(ctx, blockOf(logs[0]), last, api.Patience)
	for i := 0; i < len(logs) && err == nil; i++ {
		var place struct{ TransactionIndex, LogIndex hexutil.Uint }
		json.Unmarshal(logs[i], &place) // geth wrote it
		var added uint
		if added, err = view.LogsBefore(view.chain, blockOf(logs[i]), uint(place.TransactionIndex)); added > 0 {
			logs[i] = jsonrpc.WithFields(logs[i], jsonrpc.Fields{"logIndex": place.LogIndex + hexutil.Uint(added)})
		}
	}
	return err
}

// areKnownPublic reports whether a query names only contracts that are known to be public.
func (api *API) areKnownPublic(addresses []common.Address) bool {
	return len(addresses) > 0 && !slices.ContainsFunc(addresses, func(a common.Address) bool {
		return api.isPrivate(a) || !api.public.Contains(a)
	})
}

// blockRange returns the first and the last block of a query.
func (api *API) blockRange(ctx context.Context, query *filters.FilterCriteria) (from, to uint64, err error) {
	if query.BlockHash != nil {
		block := rpc.BlockNumberOrHashWithHash(*query.BlockHash, false)
		from, err = api.number(ctx, &block)
		return from, from, err
	}
	head, err := api.latest(ctx)
	if err != nil {
		return 0, 0, err
	}
	resolve := func(given *big.Int) (uint64, error) {
		switch {
		case given == nil || given.Int64() == rpc.LatestBlockNumber.Int64():
			return head, nil
		case given.Sign() >= 0:
			return given.Uint64(), nil
		}
		block := rpc.BlockNumberOrHashWithNumber(rpc.BlockNumber(given.Int64()))
		return api.number(ctx, &block)
	}
	if from, err = resolve(query.FromBlock); err == nil {
		to, err = resolve(query.ToBlock)
	}
	return from, min(to, head), err
}

// publicLogs returns geth's logs of a range of blocks, however long it is.
func (api *API) publicLogs(ctx context.Context, query *filters.FilterCriteria, from, to uint64) ([]json.RawMessage, error) {
	return api.geth.Logs(ctx, map[string]any{"toBlock": hexutil.Uint64(to), "address": query.Addresses, "topics": query.Topics}, from, to)
}

// mergeLogs returns public and private logs in the order of the chain.
func mergeLogs(public []json.RawMessage, private []*types.Log) []any {
	type entry struct {
		BlockNumber, TransactionIndex, LogIndex hexutil.Uint64
		log                                     any
	}
	entries := make([]entry, 0, len(public)+len(private))
	for _, log := range public {
		e := entry{log: log}
		json.Unmarshal(log, &e) // geth wrote it
		entries = append(entries, e)
	}
	for _, log := range private {
		entries = append(entries, entry{hexutil.Uint64(log.BlockNumber), hexutil.Uint64(log.TxIndex), hexutil.Uint64(log.Index), log})
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.BlockNumber, b.BlockNumber), cmp.Compare(a.TransactionIndex, b.TransactionIndex),
			cmp.Compare(a.LogIndex, b.LogIndex))
	})
	logs := make([]any, len(entries))
	for i, e := range entries {
		logs[i] = e.log
	}
	return logs
}

// A logCursor is the progress of a filter or subscription. It has separate positions for public and private logs, so that
// public logs continue while private transactions do not run. The private logs follow later. At a private URL and at the
// ordered one both wait, as an indexer there must not pass a block.
type logCursor struct {
	api                     *API
	query                   *filters.FilterCriteria
	url                     *privateURL // nil at the plain URL
	ordering                *ordering   // nil except at the ordered URL
	nextPublic, nextPrivate uint64      // the first blocks whose logs the client lacks
}

// newLogCursor returns a cursor at the block after geth's latest.
func (api *API) newLogCursor(ctx context.Context, query *filters.FilterCriteria) (*logCursor, error) {
	if _, err := viewedChain(ctx); err != nil {
		return nil, err
	}
	head, err := untilCurrent(ctx, api, func() (uint64, error) {
		reached := api.Reached()
		head, err := api.geth.BlockNumber(ctx)
		if err == nil && head < reached { // the blocks of a repair are no new ones
			err = unlessPublic(api.gate.Enter(ctx, 0, ledger.Scope{Addresses: query.Addresses, AllGroups: len(query.Addresses) == 0}, api.Patience))
		}
		return head, err
	})
	next := head + 1
	if first := query.FromBlock; first != nil && first.Sign() > 0 {
		next = max(next, first.Uint64())
	}
	return &logCursor{api, query, urlOf(ctx), orderingOf(ctx), next, next}, err
}

// advance returns the new logs up to a block. Private logs that are not available now stay for a later call, unless they are lost.
func (c *logCursor) advance(ctx context.Context, head uint64) ([]any, error) {
	ctx = withURL(ctx, c.url)
	var moved logCursor
	logs, err := untilCurrent(ctx, c.api, func() ([]any, error) {
		moved = *c
		return moved.read(ctx, head)
	})
	if err == nil {
		*c = moved
	}
	return logs, err
}

func (c *logCursor) read(ctx context.Context, head uint64) ([]any, error) {
	if last := c.query.ToBlock; last != nil && last.Sign() >= 0 {
		head = min(head, last.Uint64())
	}
	// Wait for the executor, so that the logs are in the order of the chain, unless it is known to be behind.
	if c.nextPublic <= min(head, c.api.Block()+1) && c.nextPrivate == c.nextPublic {
		c.api.gate.Enter(ctx, head, lists, c.api.Patience)
	}
	if c.ordering != nil {
		return c.readInOrder(ctx, head)
	}
	executed := min(head, c.api.Block())
	if c.url != nil {
		if _, err := c.url.enter(ctx, executed, 0); err != nil {
			return []any{}, ifLost(err)
		}
		head = executed
	}
	var public []json.RawMessage
	if c.nextPublic <= head {
		var err error
		if public, err = c.api.publicLogs(ctx, c.query, c.nextPublic, head); err == nil {
			err = c.api.numberPublicLogs(ctx, public)
		}
		if err != nil {
			return nil, err
		}
		c.nextPublic = head + 1
	}
	var private []*types.Log
	if c.nextPrivate <= executed {
		var err error
		if private, err = c.api.privateLogs(ctx, c.query, c.nextPrivate, executed, 0, 0); err == nil {
			c.nextPrivate = executed + 1
		} else if ifLost(err) != nil {
			return nil, err
		}
	}
	return mergeLogs(public, private), nil
}

// readInOrder is read for the ordered URL.
func (c *logCursor) readInOrder(ctx context.Context, head uint64) ([]any, error) {
	logs := []any{}
	_, err := c.ordering.enter(ctx, head, head, 0)
	if hasNotRun(err) {
		head = min(head, c.api.Block())
		_, err = c.ordering.enter(ctx, head, head, 0)
	}
	if err != nil || head < c.nextPublic {
		return logs, ifLost(err)
	}
	public, err := c.api.publicLogs(ctx, c.query, c.nextPublic, head)
	if err != nil {
		return nil, err
	}
	own, err := c.api.privateLogs(ctx, c.query, c.nextPublic, head, 0, 0)
	var numbered []json.RawMessage
	if err == nil {
		numbered, err = c.ordering.number(ctx, gjson.ParseBytes(jsonrpc.List(mergeLogs(public, own))).Array(), 0)
	}
	if ledger.ReasonOf(err) != "" {
		return logs, ifLost(err)
	} else if err != nil {
		return nil, err
	}
	for _, log := range numbered {
		logs = append(logs, log)
	}
	c.nextPublic, c.nextPrivate = head+1, head+1
	return logs, nil
}

// covers reports whether a block is in the range of the cursor's query.
func (c *logCursor) covers(block uint64) bool {
	first, last := c.query.FromBlock, c.query.ToBlock
	return (first == nil || first.Sign() < 0 || first.Uint64() <= block) && (last == nil || last.Sign() < 0 || block <= last.Uint64())
}
