// Package subscription delivers the events of subscriptions to one client's connection.
//
// The client gets every event, whole and in order, or its connection is closed.
package subscription

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	// MaxBacklog is the size, in bytes, of the events that can wait for one client.
	MaxBacklog = 128 << 20
	// MaxCount is the number of subscriptions that one connection can have.
	MaxCount = 10_000
)

// A Source produces the events of a subscription until ctx is done. If it returns earlier, the connection is closed.
// notify does not block.
type Source func(ctx context.Context, notify func(event any)) error

// A Set holds the subscriptions of one connection.
type Set struct {
	ctx     context.Context
	write   func(message []byte) error
	fail    func(reason error)
	backlog atomic.Int64

	mu      sync.Mutex
	cancels map[string]context.CancelFunc
}

// NewSet returns the set of a connection that lasts as long as ctx. write sends a message, and fail closes the connection.
func NewSet(ctx context.Context, write func(message []byte) error, fail func(reason error)) *Set {
	return &Set{ctx: ctx, write: write, fail: fail, cancels: map[string]context.CancelFunc{}}
}

// scope is the value in the context of a message's requests.
type scope struct {
	set       *Set
	responded chan struct{}
}

type scopeKey struct{}

// NewContext returns the context for the requests of one message. Subscriptions that these requests start hold back their
// events until responded is called, because the client learns their IDs from the response.
func (s *Set) NewContext() (ctx context.Context, responded func()) {
	sc := scope{s, make(chan struct{})}
	return context.WithValue(s.ctx, scopeKey{}, sc), func() { close(sc.responded) }
}

// Check returns an error if a request with that context cannot start a subscription.
func Check(ctx context.Context) error {
	sc, ok := ctx.Value(scopeKey{}).(scope)
	if !ok {
		return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "notifications not supported")
	}
	sc.set.mu.Lock()
	defer sc.set.mu.Unlock()
	if len(sc.set.cancels) >= MaxCount {
		return fmt.Errorf("a connection can have %d subscriptions: end one, or open another connection", MaxCount)
	}
	return nil
}

// Start starts a subscription in an API module such as "eth". [Check] must have accepted the context.
func Start(ctx context.Context, module, id string, source Source) {
	sc := ctx.Value(scopeKey{}).(scope)
	set := sc.set
	ctx, cancel := context.WithCancel(set.ctx)
	set.mu.Lock()
	set.cancels[id] = cancel
	set.mu.Unlock()

	q := &queue{set: set, ready: make(chan struct{}, 1)}
	go func() {
		err := source(ctx, func(event any) { q.push(jsonrpc.Notification(module+"_subscription", id, event)) })
		if ctx.Err() == nil {
			set.fail(err)
		}
	}()
	go func() {
		<-sc.responded
		q.deliver(ctx)
	}()
}

// Stop ends a subscription of the request's connection, and reports whether it existed.
func Stop(ctx context.Context, id string) bool {
	sc, ok := ctx.Value(scopeKey{}).(scope)
	if !ok {
		return false
	}
	sc.set.mu.Lock()
	defer sc.set.mu.Unlock()
	cancel, ok := sc.set.cancels[id]
	if ok {
		cancel()
		delete(sc.set.cancels, id)
	}
	return ok
}

// queue holds the events of one subscription that the client has not received yet.
type queue struct {
	set   *Set
	ready chan struct{}

	mu       sync.Mutex
	messages [][]byte
	closed   bool
}

func (q *queue) push(message []byte) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	if q.set.backlog.Add(int64(len(message))) > MaxBacklog {
		q.closed = true
		q.set.fail(fmt.Errorf("more than %d MiB of events were not read", MaxBacklog>>20))
		return
	}
	q.messages = append(q.messages, message)
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

// deliver writes the events until ctx is done, and then discards the rest.
func (q *queue) deliver(ctx context.Context) {
	for done := false; !done; {
		select {
		case <-q.ready:
		case <-ctx.Done():
			done = true
		}
		q.mu.Lock()
		messages := q.messages
		q.messages, q.closed = nil, q.closed || done
		q.mu.Unlock()
		for i, message := range messages {
			if ctx.Err() == nil {
				if err := q.set.write(message); err != nil {
					q.set.fail(err)
				}
			}
			q.set.backlog.Add(-int64(len(message)))
			messages[i] = nil
		}
	}
}
