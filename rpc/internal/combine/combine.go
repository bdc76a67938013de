// Package combine sends concurrent requests together, where most of a request's cost is its way to another process.
package combine

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Queue sends a request at once unless enough messages are on their way; then the request waits, and shares the next message
// with others. Requests in different lanes never wait for each other.
type Queue[Request, Response any] struct {
	// Send sends requests of one lane, and returns their responses in the same order.
	Send        func(context.Context, []Request) ([]Response, error)
	MaxInFlight int           // messages of a lane
	MaxSize     int           // requests in a message
	Timeout     time.Duration // for a shared message, which does not end when one of its callers leaves

	mu    sync.Mutex
	lanes map[string]*lane[Request, Response]
}

type lane[Request, Response any] struct {
	sending int
	waiting []*waiter[Request, Response]
}

type waiter[Request, Response any] struct {
	ctx      context.Context
	request  Request
	response Response
	done     chan error
}

// Do returns the response to a request. A request is not sent if `ctx` ends while it waits.
func (q *Queue[Request, Response]) Do(ctx context.Context, lane string, request Request) (response Response, err error) {
	if w := q.join(ctx, lane, request); w != nil {
		select {
		case err = <-w.done:
			return w.response, err
		case <-ctx.Done():
			return response, ctx.Err()
		}
	}
	defer func() {
		if next := q.next(lane); next != nil {
			go q.sendWaiting(lane, next)
		}
	}()
	responses, err := q.send(ctx, []Request{request})
	return responses[0], err
}

// join returns nil if the caller is to send the request itself.
func (q *Queue[Request, Response]) join(ctx context.Context, name string, request Request) *waiter[Request, Response] {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lanes == nil {
		q.lanes = map[string]*lane[Request, Response]{}
	}
	l := q.lanes[name]
	if l == nil {
		l = new(lane[Request, Response])
		q.lanes[name] = l
	}
	if l.sending < q.MaxInFlight {
		l.sending++
		return nil
	}
	w := &waiter[Request, Response]{ctx: ctx, request: request, done: make(chan error, 1)}
	l.waiting = append(l.waiting, w)
	return w
}

// next returns the requests of the caller's next message. Without any, the caller's turn to send ends.
func (q *Queue[Request, Response]) next(name string) (next []*waiter[Request, Response]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lanes[name]
	taken := 0
	for ; taken < len(l.waiting) && len(next) < q.MaxSize; taken++ {
		if w := l.waiting[taken]; w.ctx.Err() == nil {
			next = append(next, w)
		}
	}
	l.waiting = slices.Delete(l.waiting, 0, taken)
	if next == nil {
		if l.sending--; l.sending == 0 {
			delete(q.lanes, name)
		}
	}
	return next
}

func (q *Queue[Request, Response]) sendWaiting(lane string, waiting []*waiter[Request, Response]) {
	for ; waiting != nil; waiting = q.next(lane) {
		requests := make([]Request, len(waiting))
		for i, w := range waiting {
			requests[i] = w.request
		}
		ctx, cancel := context.WithTimeout(context.Background(), q.Timeout)
		responses, err := q.send(ctx, requests)
		cancel()
		for i, w := range waiting {
			w.response = responses[i]
			w.done <- err
		}
	}
}

// send returns a response for each request, empty after an error.
func (q *Queue[Request, Response]) send(ctx context.Context, requests []Request) ([]Response, error) {
	responses, err := q.Send(ctx, requests)
	if err == nil && len(responses) != len(requests) {
		err = fmt.Errorf("%d responses to %d requests", len(responses), len(requests))
	}
	if err != nil {
		return make([]Response, len(requests)), err
	}
	return responses, nil
}
