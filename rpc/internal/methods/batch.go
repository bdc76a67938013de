package methods

import (
	"context"
	"sync"
	"time"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// gracePeriod is how long a batch waits beyond its deadline for short requests that geth has received already.
const gracePeriod = 5 * time.Second

// maxCallsTogether is the number of eth_call requests that share a message to geth. A message costs more than a usual call,
// but geth cannot be interrupted, so it may run that many calls after the batch's deadline.
const maxCallsTogether = 10

// BatchLimits limit a batch; 0 means no limit.
type BatchLimits struct {
	MaxRequests     int
	MaxResponseSize int // in bytes
}

// batchItem is a request of a batch.
type batchItem struct {
	req       *jsonrpc.Request
	given     jsonrpc.Request // before any route has changed it
	handler   Handler
	response  []byte
	forwarded bool
	refused   bool
}

// AnswerBatch returns the response to a batch, or nil if the batch has only notifications. Each request sees the effects of
// the requests before it. As in geth, no request is sent after ctx is done; the remaining requests get an error.
func (t *Table) AnswerBatch(ctx context.Context, reqs []*jsonrpc.Request, modules []string, limits BatchLimits) []byte {
	if len(reqs) == 0 {
		return jsonrpc.ErrorResponse(jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "empty batch"))
	}
	if limits.MaxRequests > 0 && len(reqs) > limits.MaxRequests {
		return jsonrpc.Join([][]byte{firstCall(reqs).Response(nil, jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "batch too large"))})
	}
	ctx, start := t.context(ctx), time.Now()
	isOutdated := t.watch(ctx, reqs...)
	items := t.runBatch(ctx, reqs, modules, limits.MaxResponseSize)
	for i := range items {
		item := &items[i]
		if item.forwarded {
			item.response = t.amend(ctx, item.req, item.response, start)
		}
		if !item.refused {
			item.response = t.finish(ctx, item.req, t.amendPast(ctx, item.req, item.response))
		}
	}
	responses, mustRepeat := make([][]byte, len(items)), isOutdated()
	for i, item := range items {
		if mustRepeat && !item.refused && t.canRepeat(item.req) {
			item.response = t.repeat(ctx, item.given, start)
		}
		t.logWrite(auth.FromContext(ctx), item.req, item.response)
		if !item.req.IsNotification() {
			responses[i] = item.response
		}
	}
	return jsonrpc.Join(responses)
}

func firstCall(reqs []*jsonrpc.Request) *jsonrpc.Request {
	for _, req := range reqs {
		if req.IsValid() && !req.IsNotification() {
			return req
		}
	}
	return new(jsonrpc.Request)
}

// runBatch runs the requests group by group. A group is a run of requests without handlers, a run of one concurrent method, or
// a single request. The size of a group bounds how far a response can exceed maxSize; hashes are too short to matter.
func (t *Table) runBatch(ctx context.Context, reqs []*jsonrpc.Request, modules []string, maxSize int) []batchItem {
	items := make([]batchItem, len(reqs))
	first, size := 0, 0
	finishGroup := func(end int) {
		t.runGroup(ctx, items[first:end])
		for ; first < end; first++ {
			size += len(items[first].response)
		}
	}
	for i, req := range reqs {
		head := &items[first]
		if head.handler != nil && (req.Method != head.req.Method || !t.methods[req.Method].Concurrent) ||
			i-first >= geth.MaxBatchSize && !(t.sends(req) && req.Method == reqs[i-1].Method) {
			finishGroup(i)
		}
		item := &items[i]
		item.req, item.given = req, *req
		var err error
		if maxSize > 0 && size > maxSize {
			err = jsonrpc.Errorf(jsonrpc.CodeResponseTooLarge, "response too large")
		} else {
			item.handler, err = t.resolve(ctx, req, modules)
		}
		if err != nil {
			item.response, item.refused = req.Response(nil, err), true
		} else if item.handler != nil && items[first].handler == nil {
			finishGroup(i)
		}
	}
	finishGroup(len(items))
	return items
}

// runGroup runs the handlers concurrently, and then forwards the requests that have no response yet, in order.
func (t *Table) runGroup(ctx context.Context, items []batchItem) {
	var wg sync.WaitGroup
	for i := range items {
		if item := &items[i]; item.handler != nil && ctx.Err() == nil {
			wg.Go(func() { item.response = run(ctx, item.req, item.handler) })
		}
	}
	wg.Wait()

	var message []*batchItem
	for i := range items {
		switch item := &items[i]; {
		case item.response != nil:
		case item.handler != nil && ctx.Err() != nil: // its handler may not have run, so geth must not get the request
			item.response = item.req.Response(nil, ctx.Err())
		default:
			if !t.canJoin(message, item.req) {
				t.forwardTogether(ctx, message)
				message = nil
			}
			message = append(message, item)
		}
	}
	t.forwardTogether(ctx, message)
}

// canJoin reports whether a request may be added to a message. A message has the transactions of one method, short requests, a
// few calls, or one other request.
func (t *Table) canJoin(message []*batchItem, req *jsonrpc.Request) bool {
	if len(message) == 0 {
		return true
	}
	if first := message[0].req; t.sends(first) || t.sends(req) {
		return first.Method == req.Method
	} else if first.Method != "eth_call" {
		return geth.IsBatchable(first) && geth.IsBatchable(req)
	}
	return req.Method == "eth_call" && len(message) < maxCallsTogether
}

// forwardTogether sends requests to geth in one message, or to their method's sender, unless ctx is done.
func (t *Table) forwardTogether(ctx context.Context, items []*batchItem) {
	if len(items) == 0 {
		return
	}
	reqs := make([]*jsonrpc.Request, len(items))
	for i, item := range items {
		reqs[i] = item.req
	}
	if t.sends(reqs[0]) {
		for i, response := range t.send(ctx, reqs) {
			items[i].response = response
		}
		return
	}
	isShort := geth.IsBatchable(reqs[0])
	if len(items) == 1 && !isShort {
		items[0].response, items[0].forwarded = t.forward(ctx, reqs[0]), true
		return
	}
	var responses [][]byte
	err := ctx.Err()
	if err == nil {
		if deadline, ok := ctx.Deadline(); ok && isShort {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(gracePeriod))
			defer cancel()
		}
		responses, err = t.geth.Batch(ctx, reqs)
	}
	for i, item := range items {
		if err != nil {
			item.response = item.req.Response(nil, err)
		} else {
			item.response, item.forwarded = responses[i], true
		}
	}
}
