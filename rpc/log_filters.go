package main

import (
	"context"
	"encoding/json"
	"maps"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"
)

// forgetAfter is how long a filter is kept that nobody asks about, as in geth.
const forgetAfter = 5 * time.Minute

// logFilters are the filters for logs, by the names that their clients know. geth's own would give public logs only.
type logFilters struct {
	sync.Mutex
	byName map[rpc.ID]*logFilter
}

type logFilter struct {
	sync.Mutex
	asked json.RawMessage
	query filters.FilterCriteria
	next  uint64 // the first block that the client has not been told about
	used  time.Time
}

// newFilter answers eth_newFilter.
func (o *ownAnswers) newFilter(call *request) (work, error) {
	filter := &logFilter{used: time.Now()}
	if call.arguments(&filter.query) != nil || call.arguments(&filter.asked) != nil {
		return nil, nil // geth says what is wrong with it
	}
	return func(ctx context.Context) (any, error) {
		// geth checks the query and gives the name.
		var name rpc.ID
		if err := o.geth.call(ctx, &name, "eth_newFilter", filter.asked); err != nil {
			return nil, err
		}
		var removed bool
		if err := o.geth.call(ctx, &removed, "eth_uninstallFilter", name); err != nil {
			return nil, err
		}
		head, err := o.head(ctx)
		if err != nil {
			return nil, err
		}
		filter.next = head + 1
		o.filters.Lock()
		defer o.filters.Unlock()
		if o.filters.byName == nil {
			o.filters.byName = map[rpc.ID]*logFilter{}
		}
		maps.DeleteFunc(o.filters.byName, func(_ rpc.ID, each *logFilter) bool { return time.Since(each.used) > forgetAfter })
		o.filters.byName[name] = filter
		return name, nil
	}, nil
}

// filterOf returns the filter that a request names, or nil if it is geth's.
func (o *ownAnswers) filterOf(call *request) (*logFilter, rpc.ID) {
	var name rpc.ID
	if call.arguments(&name) != nil {
		return nil, ""
	}
	o.filters.Lock()
	defer o.filters.Unlock()
	filter := o.filters.byName[name]
	if filter != nil {
		filter.used = time.Now()
	}
	return filter, name
}

// filterChanges answers eth_getFilterChanges: the logs of the blocks since the last time.
func (o *ownAnswers) filterChanges(call *request) (work, error) {
	filter, _ := o.filterOf(call)
	if filter == nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		filter.Lock()
		defer filter.Unlock()
		head, err := o.reach(ctx, nil)
		if err != nil {
			return nil, err
		}
		from, to := filter.next, head
		if first := filter.query.FromBlock; first != nil && first.Sign() > 0 {
			from = max(from, first.Uint64())
		}
		if last := filter.query.ToBlock; last != nil && last.Sign() >= 0 {
			to = min(to, last.Uint64())
		}
		logs := []any{}
		if from <= to {
			if logs, err = o.logsBetween(ctx, from, to, &filter.query); err != nil {
				return nil, err
			}
		}
		filter.next = head + 1
		return logs, nil
	}, nil
}

// logsBetween returns the public and private logs of blocks that have run.
func (o *ownAnswers) logsBetween(ctx context.Context, from, to uint64, query *filters.FilterCriteria) ([]any, error) {
	found, err := o.Logs(ctx, from, to, query.Addresses, query.Topics)
	if err != nil {
		return nil, err
	}
	return o.withPublic(ctx, found, from, to, query)
}

// filterLogs answers eth_getFilterLogs: all logs that the filter is for, as eth_getLogs.
func (o *ownAnswers) filterLogs(call *request) (work, error) {
	filter, _ := o.filterOf(call)
	if filter == nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		logs, err := o.logsOf(ctx, &filter.query)
		if err == errPublic {
			var public json.RawMessage
			err = o.geth.call(ctx, &public, "eth_getLogs", filter.asked)
			return public, err
		}
		return logs, err
	}, nil
}

// uninstallFilter answers eth_uninstallFilter.
func (o *ownAnswers) uninstallFilter(call *request) (work, error) {
	filter, name := o.filterOf(call)
	if filter == nil {
		return nil, nil
	}
	return func(context.Context) (any, error) {
		o.filters.Lock()
		defer o.filters.Unlock()
		delete(o.filters.byName, name)
		return true, nil
	}, nil
}
