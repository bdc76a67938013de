package methods

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	filterLifetime   = 10 * time.Minute // geth keeps a filter at most this long after it was last polled
	maxLongFilters   = 1000
	maxLongFilterLen = 16 << 10 // bytes of its query
)

// longFilters remembers the queries of geth's filters over many blocks. geth answers for all other filters.
type longFilters struct {
	table *Table

	mu   sync.Mutex
	byID map[string]longFilter
}

type longFilter struct {
	query   *jsonrpc.Request
	expires time.Time
}

// IndexFilterLogs makes eth_getFilterLogs use the history, the log index and the limit for logs, as eth_getLogs does.
func (t *Table) IndexFilterLogs() {
	f := &longFilters{table: t, byID: map[string]longFilter{}}
	t.Add("eth_newFilter", Method{Amend: f.remember})
	t.Add("eth_getFilterChanges", Method{Route: f.renew})
	t.Add("eth_uninstallFilter", Method{Route: f.forget})
	t.Add("eth_getFilterLogs", Method{Route: f.logs})
}

func (f *longFilters) remember(_ context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
	query := &jsonrpc.Request{Version: "2.0", Method: "eth_getLogs", ID: json.RawMessage("1"), Params: slices.Clone(req.Params)}
	var id string
	isOld := false // geth's own answer would then be wrong, and not only slow
	if past := f.table.Past; past != nil {
		handler, _ := past.Route(query)
		isOld = handler != nil
	}
	isLong := len(req.Params) <= maxLongFilterLen && f.table.geth.IsLongLogQuery(query)
	if !isOld && !isLong || jsonrpc.DecodeResult(response, &id) != nil {
		return response
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byID, func(_ string, filter longFilter) bool { return filter.expires.Before(start) })
	if isOld || len(f.byID) < maxLongFilters {
		f.byID[id] = longFilter{query, start.Add(filterLifetime)}
	}
	return response
}

func (f *longFilters) renew(req *jsonrpc.Request) (Handler, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if id, now := req.FirstParam().Str, time.Now(); f.byID[id].expires.After(now) {
		f.byID[id] = longFilter{f.byID[id].query, now.Add(filterLifetime)}
	}
	return nil, nil
}

func (f *longFilters) forget(req *jsonrpc.Request) (Handler, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byID, req.FirstParam().Str)
	return nil, nil
}

func (f *longFilters) logs(req *jsonrpc.Request) (Handler, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	filter := f.byID[req.FirstParam().Str]
	if req.NumParams() != 1 || !filter.expires.After(time.Now()) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return Ask(ctx, filter.query) }, nil
}
