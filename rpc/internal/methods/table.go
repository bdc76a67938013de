// Package methods decides how each JSON-RPC request is answered.
//
// A [Table] lists the methods that this program checks, changes or answers itself; geth answers all others. HTTP, batches,
// WebSocket, the unix socket and GraphQL's mutation all use the same table.
package methods

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const maxMethodLength = 2048 // as in geth

// A Handler answers a request, and may take a while. It can return [ErrPass].
type Handler func(context.Context) (result any, err error)

// ErrPass is returned by a [Handler] that leaves the request to the method's next route, or to geth.
var ErrPass = errors.New("the request is passed on")

// A Route looks at a request, and returns its handler or the reason to refuse it. It returns nil, nil to leave the request to
// the method's next route, or to geth, and may change the parameters first. It must not block.
type Route func(*jsonrpc.Request) (Handler, error)

// A Sender answers requests of one method that send transactions. It sends them in order, and returns a response for each.
type Sender func(context.Context, []*jsonrpc.Request) [][]byte

// A Method is an entry of a [Table].
type Method struct {
	Route Route
	// Sends is set if the method sends a transaction. It gets the requests that no route answers, which thus never reach geth
	// unchecked; see the package outbox.
	Sends Sender
	// Amend returns the response that the client gets in place of geth's. start is when the client's message arrived.
	Amend func(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte
	// Concurrent is set if requests do not affect each other, so that neighbours in a batch can run concurrently.
	Concurrent bool
	// HasEffect is set if the method changes something although it needs only the right to read, as one that makes a filter does.
	HasEffect bool
	// Right is what an API key needs for the method. No key can call a method without a right. A method that is added under a
	// name that has a right already leaves it empty.
	Right auth.Right
	// Private is set if the method handles private fields or data. It serves only keys with the right private. All other methods
	// refuse a request with such a field.
	Private bool
	// Module is the API module that enables the method, if that is not the prefix of its name.
	Module string
}

// A Table maps method names to methods. It must not be changed while it serves requests.
type Table struct {
	// Check refuses requests before any route sees them. It may be nil.
	Check func(*jsonrpc.Request) error
	// Context adds values to the context of each request, which tells shared methods which table was asked. It may be nil.
	Context func(context.Context) context.Context
	// Finish returns the response that the client gets in place of any other. It may be nil, and [Ask] leaves it out.
	Finish func(ctx context.Context, req *jsonrpc.Request, response []byte) []byte
	// Watch is called before a read begins. If its result reports afterwards that the read is outdated, the read runs again from
	// its start. It may be nil, and [Ask] leaves it out.
	Watch func(context.Context) (isOutdated func() bool)
	// Obstacle returns a word for the reason why a load balancer should avoid this node for the table's URL, or "" if there is none. It
	// is nil if the URL has no such check.
	Obstacle func(context.Context) string
	// Past is nil unless the chain continues another one.
	Past Past

	geth       *geth.Client
	methods    map[string]entry
	hasPrivate bool
}

// entry merges the methods that were added under one name.
type entry struct {
	Method
	routes       []Route
	added        []Method
	needsPrivate bool // the right is that of a private method
}

// Clone returns a copy of the table, to which other methods can be added.
func (t *Table) Clone() *Table {
	clone := *t
	clone.methods = maps.Clone(t.methods)
	return &clone
}

// WithoutPrivate returns a copy of the table without the private methods. It answers as a node that is no party of any contract.
func (t *Table) WithoutPrivate() *Table {
	public := &Table{Past: t.Past, geth: t.geth, methods: map[string]entry{}}
	for name, e := range t.methods {
		for _, m := range e.added {
			if !m.Private {
				public.Add(name, m)
			}
		}
		if e.needsPrivate { // so that the error names the missing right
			public.methods[name] = entry{Method: Method{Right: e.Right}, needsPrivate: true}
		}
	}
	return public
}

// HasPrivate reports whether the table has private methods.
func (t *Table) HasPrivate() bool { return t.hasPrivate }

// Add adds a method. If the name is in the table already, the new route is asked before the earlier routes, and the new Amend
// is called after the earlier Amend.
func (t *Table) Add(name string, m Method) {
	e := t.methods[name]
	e.added = append(slices.Clip(e.added), m)
	if m.Route != nil {
		e.routes = append([]Route{m.Route}, e.routes...)
	}
	if earlier := e.Amend; earlier == nil {
		e.Amend = m.Amend
	} else if m.Amend != nil {
		e.Amend = func(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
			return m.Amend(ctx, req, earlier(ctx, req, response, start), start)
		}
	}
	if m.Module != "" {
		e.Module = m.Module
	}
	if m.Sends != nil {
		e.Sends = m.Sends
	}
	if m.Right != "" {
		e.Right, e.needsPrivate = m.Right, m.Private
	}
	e.Concurrent = e.Concurrent || m.Concurrent
	e.Private = e.Private || m.Private
	e.HasEffect = e.HasEffect || m.HasEffect
	t.hasPrivate = t.hasPrivate || m.Private
	t.methods[name] = e
}

// Replace is like Add, but the earlier methods of that name leave only their right.
func (t *Table) Replace(name string, m Method) {
	t.methods[name] = entry{Method: Method{Right: t.methods[name].Right}}
	t.Add(name, m)
}

// Answer returns the response to a request from a client that may use these API modules. It returns nil for a notification.
func (t *Table) Answer(ctx context.Context, req *jsonrpc.Request, modules []string) []byte {
	ctx, start := t.context(ctx), time.Now()
	given, isOutdated := *req, t.watch(ctx, req)
	handler, err := t.resolve(ctx, req, modules)
	response := t.finish(ctx, req, t.respond(ctx, req, handler, err, start))
	if err == nil && isOutdated() {
		response = t.repeat(ctx, given, start)
	}
	t.logWrite(auth.FromContext(ctx), req, response)
	if req.IsNotification() {
		return nil
	}
	return response
}

// respond returns the response for the outcome of resolve.
func (t *Table) respond(ctx context.Context, req *jsonrpc.Request, handler Handler, err error, start time.Time) []byte {
	if err != nil {
		return req.Response(nil, err)
	}
	response := run(ctx, req, handler)
	if response == nil && t.sends(req) {
		response = t.send(ctx, []*jsonrpc.Request{req})[0]
	} else if response == nil {
		response = t.amend(ctx, req, t.forward(ctx, req), start)
	}
	return t.amendPast(ctx, req, response)
}

func (t *Table) finish(ctx context.Context, req *jsonrpc.Request, response []byte) []byte {
	if t.Finish == nil || response == nil {
		return response
	}
	return t.Finish(ctx, req, response)
}

func (t *Table) context(ctx context.Context) context.Context {
	ctx = context.WithValue(ctx, tableKey{}, t)
	if t.Context == nil {
		return ctx
	}
	return t.Context(ctx)
}

// resolve checks a request and returns its handler. It returns nil, nil if geth is to answer.
func (t *Table) resolve(ctx context.Context, req *jsonrpc.Request, modules []string) (Handler, error) {
	if !req.IsValid() {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "invalid request")
	}
	if len(req.Method) > maxMethodLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "method name too long: %d > %d", len(req.Method), maxMethodLength)
	}
	if err := t.authorize(auth.FromContext(ctx), req); err != nil {
		return nil, err
	}
	if t.Check != nil {
		if err := t.Check(req); err != nil {
			return nil, err
		}
	}
	e := t.methods[req.Method]
	if !e.Private {
		if err := refusePrivate(req, t.hasPrivate); err != nil {
			return nil, err
		}
	}
	module := e.Module
	if module == "" {
		module = moduleOf(req.Method)
	}
	if module != "rpc" && !slices.Contains(modules, module) {
		return nil, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the method %s does not exist/is not available", req.Method)
	}
	if len(e.routes) > 0 || e.Sends != nil {
		if err := checkParamCount(req); err != nil {
			return nil, err
		}
	}
	// These methods exist in, or list, every module.
	routes := e.routes
	switch {
	case req.Method == "rpc_modules":
		return Constant(t.versions(modules))(req)
	case strings.HasSuffix(req.Method, "_subscribe"):
		routes = append(slices.Clip(routes), t.subscribe)
	case strings.HasSuffix(req.Method, "_unsubscribe"):
		routes = append(slices.Clip(routes), unsubscribe)
	}
	return firstHandler(req, t.withPast(routes))
}

// firstHandler asks the routes in order. If the handler that it returns passes, the remaining routes are asked.
func firstHandler(req *jsonrpc.Request, routes []Route) (Handler, error) {
	for i, route := range routes {
		handler, err := route(req)
		if err != nil {
			return nil, err
		}
		if handler == nil {
			continue
		}
		return func(ctx context.Context) (any, error) {
			if result, err := handler(ctx); err != ErrPass {
				return result, err
			}
			next, err := firstHandler(req, routes[i+1:])
			if err != nil {
				return nil, err
			}
			if next == nil {
				return nil, ErrPass
			}
			return next(ctx)
		}, nil
	}
	return nil, nil
}

// run returns a handler's response, or nil if geth is to answer.
func run(ctx context.Context, req *jsonrpc.Request, handler Handler) (response []byte) {
	if handler == nil {
		return nil
	}
	defer func() {
		if reason := recover(); reason != nil {
			response = req.Response(nil, jsonrpc.Crashed(req.Method, reason))
		}
	}()
	result, err := handler(ctx)
	if err == ErrPass {
		return nil
	}
	return req.Response(result, err)
}

func (t *Table) sends(req *jsonrpc.Request) bool { return t.methods[req.Method].Sends != nil }

// send returns the responses to requests of one method that sends.
func (t *Table) send(ctx context.Context, reqs []*jsonrpc.Request) (responses [][]byte) {
	defer func() {
		if reason := recover(); reason != nil {
			for _, req := range reqs {
				responses = append(responses, req.Response(nil, jsonrpc.Crashed(req.Method, reason)))
			}
		}
	}()
	return t.methods[reqs[0].Method].Sends(ctx, reqs)
}

// forward returns geth's response, or the error that prevented it.
func (t *Table) forward(ctx context.Context, req *jsonrpc.Request) []byte {
	response, err := t.geth.Do(ctx, req)
	if err != nil {
		return req.Response(nil, err)
	}
	return response
}

func (t *Table) amend(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
	switch e := t.methods[req.Method]; {
	case e.Amend == nil || response == nil:
	case ctx.Err() == nil:
		return e.Amend(ctx, req, response, start)
	case e.Private: // geth's answer would silently lack the private transactions
		return req.Response(nil, ctx.Err())
	}
	return response
}

// versions returns the result of rpc_modules.
func (t *Table) versions(modules []string) map[string]string {
	versions := map[string]string{"rpc": "1.0"}
	for _, module := range modules {
		versions[module] = "1.0"
	}
	for name, e := range t.methods {
		if slices.Contains(modules, e.Module) {
			versions[moduleOf(name)] = "1.0"
		}
	}
	return versions
}

func moduleOf(method string) string {
	module, _, _ := strings.Cut(method, "_")
	return module
}

// Constant returns a route that answers every request with result.
func Constant(result any) Route {
	return func(*jsonrpc.Request) (Handler, error) {
		return func(context.Context) (any, error) { return result, nil }, nil
	}
}
