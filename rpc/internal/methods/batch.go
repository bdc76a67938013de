package methods

import (
	"context"
	"sync"
	"time"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// gracePeriod is how long a batch waits beyond its deadline for short requests that geth has received already. The client then
// learns exactly which of its transactions were sent.
const gracePeriod = 5 * time.Second

// BatchLimits limit a batch; 0 means no limit.
type BatchLimits struct {
	MaxRequests     int
	MaxResponseSize int // in bytes
}

// batchItem is a request of a batch.
type batchItem struct {
	req       *jsonrpc.Request
	handler   Handler
	response  []byte
	forwarded bool
}

// AnswerBatch returns the response to a batch, or nil if the batch has only notifications. Each request sees the effects of
// the requests before it. As in geth, no request starts after ctx is done; the remaining requests get an error.
func (t *Table) AnswerBatch(ctx context.Context, reqs []*jsonrpc.Request, modules []string, limits BatchLimits) []byte {
	if len(reqs) == 0 {
		return jsonrpc.ErrorResponse(jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "empty batch"))
	}
	if limits.MaxRequests > 0 && len(reqs) > limits.MaxRequests {
		return jsonrpc.Join([][]byte{firstCall(reqs).Response(nil, jsonrpc.Errorf(jsonrpc.CodeInvalidRequest, "batch too large"))})
	}
	start := time.Now()
	items := t.runBatch(ctx, reqs, modules, limits.MaxResponseSize)
	responses := make([][]byte, len(items))
	for i, item := range items {
		if item.forwarded {
			item.response = t.amend(ctx, item.req, item.response, start)
		}
		logWrite(auth.FromContext(ctx), item.req, item.response)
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
// a single request. The size of a group bounds how far a response can exceed maxSize.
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
			i-first == geth.MaxBatchSize {
			finishGroup(i)
		}
		item := &items[i]
		item.req = req
		var err error
		if maxSize > 0 && size > maxSize {
			err = jsonrpc.Errorf(jsonrpc.CodeResponseTooLarge, "response too large")
		} else {
			item.handler, err = t.resolve(ctx, req, modules)
		}
		if err != nil {
			item.response = req.Response(nil, err)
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
			wg.Go(func() { item.response = run(ctx, item.req, item.handler, nil) })
		}
	}
	wg.Wait()

	var short []*batchItem
	for i := range items {
		switch item := &items[i]; {
		case item.response != nil:
		case item.handler != nil && ctx.Err() != nil: // its handler may not have run, so geth must not get the request
			item.response = item.req.Response(nil, jsonrpc.ErrTimeout)
		case geth.IsBatchable(item.req):
			short = append(short, item)
		default:
			t.forwardTogether(ctx, short)
			short = nil
			item.response, item.forwarded = t.forward(ctx, item.req), true
		}
	}
	t.forwardTogether(ctx, short)
}

// forwardTogether sends short requests to geth in one message, unless ctx is done.
func (t *Table) forwardTogether(ctx context.Context, items []*batchItem) {
	if len(items) == 0 {
		return
	}
	reqs := make([]*jsonrpc.Request, len(items))
	for i, item := range items {
		reqs[i] = item.req
	}
	var responses [][]byte
	err := ctx.Err()
	if err == nil {
		if deadline, ok := ctx.Deadline(); ok {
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
