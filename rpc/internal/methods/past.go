package methods

import (
	"context"
	"encoding/json"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// A Past answers for the blocks of an older chain that this one continues. It comes before all routes and after all answers, so
// that no other method needs to know of those blocks.
type Past interface {
	Has(block uint64) bool
	Route(*jsonrpc.Request) (Handler, error)
	Amend(ctx context.Context, req *jsonrpc.Request, response []byte) []byte
}

func (t *Table) withPast(routes []Route) []Route {
	if t.Past == nil {
		return routes
	}
	return append([]Route{t.Past.Route}, routes...)
}

// amendPast must get only requests that have passed the checks of rights and modules.
func (t *Table) amendPast(ctx context.Context, req *jsonrpc.Request, response []byte) (amended []byte) {
	if t.Past == nil || response == nil {
		return response
	}
	defer func() {
		if reason := recover(); reason != nil {
			amended = req.Response(nil, jsonrpc.Crashed(req.Method, reason))
		}
	}()
	return t.Past.Amend(ctx, req, response)
}

type tableKey struct{}

// SeesPrivate reports whether the client of a request may read private data.
func SeesPrivate(ctx context.Context) bool { return ctx.Value(tableKey{}).(*Table).HasPrivate() }

// Ask returns the result of a read that a handler derives from its request, as the same client would get it.
func Ask(ctx context.Context, req *jsonrpc.Request) (json.RawMessage, error) {
	return ctx.Value(tableKey{}).(*Table).Ask(ctx, req)
}

// Ask returns the result of a read. It checks neither rights nor modules.
func (t *Table) Ask(ctx context.Context, req *jsonrpc.Request) (result json.RawMessage, _ error) {
	ctx = t.context(ctx)
	req = &jsonrpc.Request{Version: "2.0", ID: jsonrpc.Null, Method: req.Method, Params: req.Params}
	handler, err := firstHandler(req, t.withPast(t.methods[req.Method].routes))
	err = jsonrpc.DecodeResult(t.respond(ctx, req, handler, err, time.Now()), &result)
	return result, err
}
