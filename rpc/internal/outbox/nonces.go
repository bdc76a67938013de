package outbox

import (
	"sync"

	"github.com/ethereum/go-ethereum/common"
)

// nonceQueues orders the transactions that each account is sending.
type nonceQueues struct {
	mu     sync.Mutex
	queues map[common.Address]*nonceQueue
}

// A nonceQueue holds the turns of an account that have not ended.
type nonceQueue struct {
	last       *turn
	length     uint64 // in transactions
	firstNonce uint64
}

// A turn is the place of one or more transactions in their account's queue.
type turn struct {
	previous *turn
	count    uint64
	// nonce is the expected nonce at first, the first transaction's nonce after wait, and the account's next nonce at the end.
	nonce uint64
	done  chan struct{}
}

// begin takes the account's next turn. It calls pendingNonce if the queue is empty.
func (q *nonceQueues) begin(account common.Address, count uint64, pendingNonce func() (uint64, error)) (*turn, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.queues[account]
	if queue == nil {
		nonce, err := pendingNonce()
		if err != nil {
			return nil, err
		}
		if q.queues == nil {
			q.queues = map[common.Address]*nonceQueue{}
		}
		queue = &nonceQueue{firstNonce: nonce}
		q.queues[account] = queue
	}
	queue.last = &turn{previous: queue.last, count: count, nonce: queue.firstNonce + queue.length, done: make(chan struct{})}
	queue.length += count
	return queue.last, nil
}

// wait returns once the earlier transactions are sent or have failed.
func (t *turn) wait() {
	if t.previous != nil {
		<-t.previous.done
		t.nonce = t.previous.nonce
		t.previous = nil // otherwise all turns of a busy account would stay in memory
	}
}

// end lets the next transaction proceed.
func (q *nonceQueues) end(account common.Address, t *turn) {
	t.wait()
	q.mu.Lock()
	defer q.mu.Unlock()
	close(t.done)
	queue := q.queues[account]
	queue.firstNonce = t.nonce
	if queue.length -= t.count; queue.length == 0 {
		delete(q.queues, account)
	}
}
