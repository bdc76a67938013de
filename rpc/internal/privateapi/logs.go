package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

// getLogs answers eth_getLogs with public and private logs, in the order of the chain.
func (api *API) getLogs(req *jsonrpc.Request) (methods.Handler, error) {
	var query filters.FilterCriteria
	if req.DecodeParams(&query) != nil || api.areKnownPublic(query.Addresses) {
		return nil, nil // geth reports what is wrong with the query
	}
	return func(ctx context.Context) (any, error) {
		from, to, err := api.blockRange(ctx, &query)
		if err != nil || from > to {
			return nil, methods.ErrPass
		}
		wait := api.waitFor
		if u := urlOf(ctx); u != nil && len(query.Addresses) == 0 { // Logs checks the contracts that a query names
			wait = u.waitForEvents
		}
		if err := wait(ctx, to); err != nil {
			if !api.mayBePrivate(ctx, query.Addresses...) {
				return nil, methods.ErrPass
			}
			return nil, err
		}
		if err := api.checkNotMissed(ctx, query.Addresses...); err != nil {
			return nil, err
		}
		if urlOf(ctx) == nil && len(query.Addresses) == 0 { // any group may have matching logs
			if err := api.CheckComplete(nil); err != nil {
				return nil, err
			}
		}
		limit := api.geth.MaxLogs
		chainID, err := viewedChainID(ctx)
		if err != nil {
			return nil, err
		}
		private, err := api.Logs(ctx, logQuery(&query, chainID, from, to, limit))
		if err != nil {
			return nil, err
		}
		if from < to && limit > 0 && len(private) > limit {
			return nil, geth.TooManyLogs(limit, from, private[limit].BlockNumber)
		}
		if len(private) == 0 {
			return nil, methods.ErrPass
		}
		// geth gets the client's own query, so that geth's limits and errors apply.
		public, err := api.geth.GetLogs(ctx, req)
		if err != nil {
			return nil, err
		}
		// geth may have a newer block by now, whose private logs do not exist yet.
		public = slices.DeleteFunc(public, func(log json.RawMessage) bool {
			block, _ := geth.ParseBlockNumber(gjson.GetBytes(log, "blockNumber").Str)
			return block > to
		})
		return mergeLogs(public, private), nil
	}, nil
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
	head, err := api.geth.BlockNumber(ctx)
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

// logQuery returns the query for the private logs of a range of blocks.
func logQuery(query *filters.FilterCriteria, chainID, from, to uint64, limit int) private.LogQuery {
	return private.LogQuery{From: from, To: to, Addresses: query.Addresses, Topics: query.Topics, ChainID: chainID, Limit: limit}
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
// public logs continue while private transactions do not run. The private logs follow later. At a private URL
// both wait, as an indexer there must not pass a block.
type logCursor struct {
	api                     *API
	query                   *filters.FilterCriteria
	url                     *privateURL // nil at the plain URL
	chainID                 uint64      // of the URL's group
	nextPublic, nextPrivate uint64      // the first blocks whose logs the client lacks
}

// newLogCursor returns a cursor at the block after geth's latest.
func (api *API) newLogCursor(ctx context.Context, query *filters.FilterCriteria) (*logCursor, error) {
	chainID, err := viewedChainID(ctx)
	if err != nil {
		return nil, err
	}
	head, err := api.geth.BlockNumber(ctx)
	next := head + 1
	if first := query.FromBlock; first != nil && first.Sign() > 0 {
		next = max(next, first.Uint64())
	}
	return &logCursor{api, query, urlOf(ctx), chainID, next, next}, err
}

// advance returns the new logs up to a block. Private logs that are not available now stay for a later call.
func (c *logCursor) advance(ctx context.Context, head uint64) ([]any, error) {
	if last := c.query.ToBlock; last != nil && last.Sign() >= 0 {
		head = min(head, last.Uint64())
	}
	// Wait for the executor, so that the logs are in the order of the chain, unless it is known to be behind.
	if c.nextPublic <= min(head, c.api.Block()+1) && !c.api.IsSyncing() {
		c.api.waitFor(ctx, head)
	}
	if c.url != nil {
		complete, err := c.url.lastComplete(ctx)
		if err != nil {
			return []any{}, nil
		}
		head = min(head, complete)
	}
	var public []json.RawMessage
	if c.nextPublic <= head {
		var err error
		if public, err = c.api.publicLogs(ctx, c.query, c.nextPublic, head); err != nil {
			return nil, err
		}
		c.nextPublic = head + 1
	}
	var private []*types.Log
	if executed := min(head, c.api.Block()); c.nextPrivate <= executed && !c.api.IsSyncing() {
		var err error
		if private, err = c.api.Logs(ctx, logQuery(c.query, c.chainID, c.nextPrivate, executed, 0)); err == nil {
			c.nextPrivate = executed + 1
		}
	}
	return mergeLogs(public, private), nil
}

// covers reports whether a block is in the range of the cursor's query.
func (c *logCursor) covers(block uint64) bool {
	first, last := c.query.FromBlock, c.query.ToBlock
	return (first == nil || first.Sign() < 0 || first.Uint64() <= block) && (last == nil || last.Sign() < 0 || block <= last.Uint64())
}
