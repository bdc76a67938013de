package privateapi

import (
	"context"
	"encoding/json"
	"maps"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// filterTimeout is how long an unused filter is kept, as in geth.
const filterTimeout = 5 * time.Minute

// logFilters holds the log filters by their IDs. geth's own filters would return only public logs.
type logFilters struct {
	sync.Mutex
	byID map[rpc.ID]*logFilter
}

type logFilter struct {
	params   json.RawMessage // of eth_newFilter, which eth_getLogs takes too
	lastUsed time.Time       // guarded by logFilters

	mu     sync.Mutex
	cursor *logCursor
}

// newFilter answers eth_newFilter.
func (api *API) newFilter(req *jsonrpc.Request) (methods.Handler, error) {
	query := new(filters.FilterCriteria)
	if req.DecodeParams(query) != nil {
		return nil, nil // geth reports what is wrong with the query
	}
	return func(ctx context.Context) (any, error) {
		// geth checks the query and chooses the ID.
		var id rpc.ID
		if err := api.geth.Forward(ctx, &id, req); err != nil {
			return nil, err
		}
		if err := api.geth.Call(ctx, new(bool), "eth_uninstallFilter", id); err != nil {
			return nil, err
		}
		cursor, err := api.newLogCursor(ctx, query)
		if err != nil {
			return nil, err
		}
		api.filters.Lock()
		defer api.filters.Unlock()
		if api.filters.byID == nil {
			api.filters.byID = map[rpc.ID]*logFilter{}
		}
		maps.DeleteFunc(api.filters.byID, func(_ rpc.ID, f *logFilter) bool { return time.Since(f.lastUsed) > filterTimeout })
		api.filters.byID[id] = &logFilter{params: req.Params, lastUsed: time.Now(), cursor: cursor}
		return id, nil
	}, nil
}

// findFilter returns the filter that a request names, or nil if the request is geth's to answer.
func (api *API) findFilter(req *jsonrpc.Request) (*logFilter, rpc.ID) {
	var id rpc.ID
	if req.NumParams() != 1 || req.DecodeParams(&id) != nil {
		return nil, ""
	}
	api.filters.Lock()
	defer api.filters.Unlock()
	filter := api.filters.byID[id]
	if filter != nil {
		filter.lastUsed = time.Now()
	}
	return filter, id
}

// filterChanges answers eth_getFilterChanges with the logs since the last poll.
func (api *API) filterChanges(req *jsonrpc.Request) (methods.Handler, error) {
	filter, _ := api.findFilter(req)
	if filter == nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		filter.mu.Lock()
		defer filter.mu.Unlock()
		head, err := api.geth.BlockNumber(ctx)
		if err != nil {
			return nil, err
		}
		logs, err := filter.cursor.advance(ctx, head)
		// A client that names a private contract learns why its logs are missing.
		if named := filter.cursor.query.Addresses; err == nil && len(logs) == 0 && len(named) > 0 {
			err = unlessPublic(api.gate.Enter(ctx, head, addresses(named...), api.Patience))
		}
		return logs, err
	}, nil
}

// filterLogs answers eth_getFilterLogs, as eth_getLogs answers the filter's query.
func (api *API) filterLogs(req *jsonrpc.Request) (methods.Handler, error) {
	filter, _ := api.findFilter(req)
	if filter == nil {
		return nil, nil
	}
	query := &jsonrpc.Request{Method: "eth_getLogs", Params: filter.params}
	return func(ctx context.Context) (any, error) { return methods.Ask(ctx, query) }, nil
}

// uninstallFilter answers eth_uninstallFilter.
func (api *API) uninstallFilter(req *jsonrpc.Request) (methods.Handler, error) {
	filter, id := api.findFilter(req)
	if filter == nil {
		return nil, nil
	}
	return func(context.Context) (any, error) {
		api.filters.Lock()
		defer api.filters.Unlock()
		delete(api.filters.byID, id)
		return true, nil
	}, nil
}
