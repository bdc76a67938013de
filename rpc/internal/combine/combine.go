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
type Queue[Request, Answer any] struct {
	// Send answers requests of one lane, in their order.
	Send   func(context.Context, []Request) ([]Answer, error)
	AtOnce int           // messages of a lane
	Most   int           // requests in a message
	Within time.Duration // for a shared message, which does not end when one of its callers leaves

	lock  sync.Mutex
	lanes map[string]*lane[Request, Answer]
}

type lane[Request, Answer any] struct {
	sending int
	waiting []*waiter[Request, Answer]
}

type waiter[Request, Answer any] struct {
	ctx     context.Context
	request Request
	answer  Answer
	done    chan error
}

// Ask returns the answer to a request. A request is not sent if `ctx` ends while it waits.
func (q *Queue[Request, Answer]) Ask(ctx context.Context, lane string, request Request) (answer Answer, err error) {
	if w := q.join(ctx, lane, request); w != nil {
		select {
		case err = <-w.done:
			return w.answer, err
		case <-ctx.Done():
			return answer, ctx.Err()
		}
	}
	defer func() {
		if next := q.next(lane); next != nil {
			go q.sendWaiting(lane, next)
		}
	}()
	answers, err := q.send(ctx, []Request{request})
	return answers[0], err
}

// join returns nil if the caller is to send the request itself.
func (q *Queue[Request, Answer]) join(ctx context.Context, name string, request Request) *waiter[Request, Answer] {
	q.lock.Lock()
	defer q.lock.Unlock()
	if q.lanes == nil {
		q.lanes = map[string]*lane[Request, Answer]{}
	}
	l := q.lanes[name]
	if l == nil {
		l = new(lane[Request, Answer])
		q.lanes[name] = l
	}
	if l.sending < q.AtOnce {
		l.sending++
		return nil
	}
	w := &waiter[Request, Answer]{ctx: ctx, request: request, done: make(chan error, 1)}
	l.waiting = append(l.waiting, w)
	return w
}

// next returns the requests of the caller's next message. Without any, the caller's turn to send ends.
func (q *Queue[Request, Answer]) next(name string) (next []*waiter[Request, Answer]) {
	q.lock.Lock()
	defer q.lock.Unlock()
	l := q.lanes[name]
	taken := 0
	for ; taken < len(l.waiting) && len(next) < q.Most; taken++ {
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

func (q *Queue[Request, Answer]) sendWaiting(lane string, waiting []*waiter[Request, Answer]) {
	for ; waiting != nil; waiting = q.next(lane) {
		requests := make([]Request, len(waiting))
		for i, w := range waiting {
			requests[i] = w.request
		}
		ctx, cancel := context.WithTimeout(context.Background(), q.Within)
		answers, err := q.send(ctx, requests)
		cancel()
		for i, w := range waiting {
			w.answer = answers[i]
			w.done <- err
		}
	}
}

// send returns an answer for each request, empty after an error.
func (q *Queue[Request, Answer]) send(ctx context.Context, requests []Request) ([]Answer, error) {
	answers, err := q.Send(ctx, requests)
	if err == nil && len(answers) != len(requests) {
		err = fmt.Errorf("%d answers to %d requests", len(answers), len(requests))
	}
	if err != nil {
		return make([]Answer, len(requests)), err
	}
	return answers, nil
}
