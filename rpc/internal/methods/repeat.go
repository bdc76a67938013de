package methods

import (
	"context"
	"slices"
	"time"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// canRepeat reports whether a request is a read that geth does not answer alone.
func (t *Table) canRepeat(req *jsonrpc.Request) bool {
	e := t.methods[req.Method]
	return (e.Right == auth.Read || e.Right == auth.Debug) && !e.HasEffect && (len(e.routes) > 0 || e.Amend != nil)
}

// watch calls Watch if one of some requests can be repeated.
func (t *Table) watch(ctx context.Context, reqs ...*jsonrpc.Request) (isOutdated func() bool) {
	if t.Watch == nil || !slices.ContainsFunc(reqs, t.canRepeat) {
		return func() bool { return false }
	}
	return t.Watch(ctx)
}

// repeat answers a read again until its response is not outdated. The request has passed the checks, and has counted against its
// key's rate, once.
func (t *Table) repeat(ctx context.Context, given jsonrpc.Request, start time.Time) []byte {
	for ctx.Err() == nil {
		req, isOutdated := given, t.Watch(ctx)
		handler, err := firstHandler(&req, t.withPast(t.methods[req.Method].routes))
		if response := t.finish(ctx, &req, t.respond(ctx, &req, handler, err, start)); !isOutdated() {
			return response
		}
	}
	return given.Response(nil, jsonrpc.ErrTimeout)
}
