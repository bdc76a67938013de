package outbox

import (
	"context"
	"sync"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/geth"
)

// maxAttempts is how many nonces are tried for one transaction.
const maxAttempts = 10

// sendInTurn calls send with the account's next nonce.
//
// The nonce is part of a payload, which takes a while to reach the parties. So prepare is called at once
// with the expected nonce, and only the calls of send wait for each other.
func (o *Outbox) sendInTurn(
	ctx context.Context, account common.Address, prepare func(nonce uint64) error, send func(nonce uint64) (common.Hash, error),
) (common.Hash, error) {
	pendingNonce := func() (uint64, error) { return o.NextNonce(ctx, account) }
	turn, err := o.turns.begin(account, pendingNonce)
	if err != nil {
		return common.Hash{}, err
	}
	defer o.turns.end(account, turn)
	if err := prepare(turn.nonce); err != nil {
		return common.Hash{}, err
	}
	turn.wait()
	for attempt := 1; ; attempt++ {
		hash, err := send(turn.nonce)
		if err == nil {
			turn.nonce++
		}
		if attempt == maxAttempts || !geth.IsNonceTaken(err) {
			return hash, err
		}
		// A transaction outside the queue took the nonce.
		next, err := pendingNonce()
		if err != nil {
			return common.Hash{}, err
		}
		turn.nonce = max(next, turn.nonce+1)
	}
}

// nonceQueues orders the transactions that each account is sending.
type nonceQueues struct {
	mu     sync.Mutex
	queues map[common.Address]*nonceQueue
}

// A nonceQueue holds the turns of an account that have not ended.
type nonceQueue struct {
	last       *turn
	length     uint64
	firstNonce uint64
}

// A turn is the place of a transaction in its account's queue.
type turn struct {
	previous *turn
	// nonce is the expected nonce at first, the transaction's nonce after wait, and the account's next nonce at the end.
	nonce uint64
	done  chan struct{}
}

// begin takes the account's next turn. It calls pendingNonce if the queue is empty.
func (q *nonceQueues) begin(account common.Address, pendingNonce func() (uint64, error)) (*turn, error) {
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
	queue.last = &turn{previous: queue.last, nonce: queue.firstNonce + queue.length, done: make(chan struct{})}
	queue.length++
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
	if queue.length--; queue.length == 0 {
		delete(q.queues, account)
	}
}
