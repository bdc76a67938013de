package main

import (
	"cmp"
	"context"
	"encoding/json"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"
)

// logs answers eth_getLogs: public and private logs, in the order of the chain.
func (o *ownAnswers) logs(call *request) (work, error) {
	var query filters.FilterCriteria
	if call.arguments(&query) != nil {
		return nil, nil // geth says what is wrong with it
	}
	return func(ctx context.Context) (any, error) { return o.logsOf(ctx, &query) }, nil
}

// logsOf returns the logs that a client asks for. The error is errPublic if geth has all of them.
func (o *ownAnswers) logsOf(ctx context.Context, query *filters.FilterCriteria) (any, error) {
	from, to, err := o.span(ctx, query)
	if err != nil || from > to {
		return nil, errPublic // geth has the right words
	}
	if err := o.waitFor(ctx, to); err != nil {
		// Public contracts are read also where private transactions do not run.
		if len(query.Addresses) > 0 && !slices.ContainsFunc(query.Addresses, o.isPrivate) {
			return nil, errPublic
		}
		return nil, err
	}
	found, err := o.Logs(ctx, from, to, query.Addresses, query.Topics)
	if err == nil && len(found) == 0 {
		return nil, errPublic
	} else if err != nil {
		return nil, err
	}
	return o.withPublic(ctx, found, from, to, query)
}

// span returns the first and the last block of a query.
func (o *ownAnswers) span(ctx context.Context, query *filters.FilterCriteria) (from, to uint64, err error) {
	if query.BlockHash != nil {
		block := rpc.BlockNumberOrHashWithHash(*query.BlockHash, false)
		from, err = o.number(ctx, &block)
		return from, from, err
	}
	head, err := o.head(ctx)
	if err != nil {
		return 0, 0, err
	}
	bound := func(given *big.Int) uint64 {
		if given == nil {
			return head
		} else if given.Sign() >= 0 {
			return given.Uint64()
		}
		block := rpc.BlockNumberOrHashWithNumber(rpc.BlockNumber(given.Int64()))
		number, problem := o.number(ctx, &block)
		if problem != nil {
			err = problem
		}
		return number
	}
	from, to = bound(query.FromBlock), min(bound(query.ToBlock), head)
	return from, to, err
}

// withPublic adds the public logs of a query to the private ones.
func (o *ownAnswers) withPublic(
	ctx context.Context, found []*types.Log, from, to uint64, query *filters.FilterCriteria,
) ([]any, error) {
	public, err := o.geth.logs(ctx, map[string]any{
		"toBlock": hexutil.Uint64(to), "address": query.Addresses, "topics": query.Topics,
	}, from, to)
	if err != nil {
		return nil, err
	}
	type placed struct {
		BlockNumber, TransactionIndex, LogIndex hexutil.Uint64
		log                                     any
	}
	all := make([]placed, 0, len(public)+len(found))
	for _, each := range public {
		place := placed{log: each}
		if err := json.Unmarshal(each, &place); err != nil {
			return nil, err
		}
		all = append(all, place)
	}
	for _, each := range found {
		all = append(all, placed{hexutil.Uint64(each.BlockNumber), hexutil.Uint64(each.TxIndex), hexutil.Uint64(each.Index), each})
	}
	slices.SortStableFunc(all, func(a, b placed) int {
		return cmp.Or(cmp.Compare(a.BlockNumber, b.BlockNumber), cmp.Compare(a.TransactionIndex, b.TransactionIndex),
			cmp.Compare(a.LogIndex, b.LogIndex))
	})
	logs := make([]any, len(all))
	for i, each := range all {
		logs[i] = each.log
	}
	return logs, nil
}
