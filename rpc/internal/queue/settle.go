package queue

import (
	"context"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
)

const (
	// idleFactor times the duration of a pass goes by before the next one, as consensus needs the processor.
	idleFactor = 4
	// emptyLaneTime is longer than any request takes from reading a nonce to using it.
	emptyLaneTime = time.Minute
	// After maxLosses markers in vain, a transaction pauses before each further one, as markers can cost ether.
	maxLosses = 5
)

// Start compares the queue with the executor's results until it is closed. It waits until isCaughtUp returns true.
func (q *Queue) Start(isCaughtUp func() bool) {
	q.working.Go(func() {
		for q.ctx.Err() == nil {
			moved, start, pause := q.chain.Moved(), time.Now(), time.Second
			if isCaughtUp() && q.settle() {
				pause = minPause
			}
			q.sleep(min(idleFactor*time.Since(start), time.Second), nil)
			q.sleep(pause, moved)
		}
	})
}

func (q *Queue) sleep(duration time.Duration, until <-chan struct{}) {
	select {
	case <-q.ctx.Done():
	case <-until:
	case <-time.After(duration):
	}
}

// settle ends the transactions whose nonces are used, and sends those again whose markers have done nothing. It reports whether
// the queue had any.
func (q *Queue) settle() bool {
	ctx, cancel := context.WithTimeout(q.ctx, roundTimeout)
	defer cancel()
	groups := q.byGroup()
	q.noteGoneMarkers(ctx)
	for _, g := range groups {
		q.settleGroup(ctx, g)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.store.tidy(len(q.items) == 0)
	return len(groups) > 0
}

// A group has the lanes of a chain id that have transactions.
type group struct {
	sample   Tx
	lanes    []*lane
	accounts []common.Address
}

func (q *Queue) byGroup() map[uint64]group {
	q.mu.Lock()
	defer q.mu.Unlock()
	groups := map[uint64]group{}
	for account, l := range q.lanes {
		if g := groups[account.ChainID]; len(l.items) > 0 {
			for _, it := range l.items {
				if g.sample.Parties == nil { // an earlier release has stored none
					g.sample = it.Tx
				}
			}
			groups[account.ChainID] = group{g.sample, append(g.lanes, l), append(g.accounts, account.From)}
		} else if !l.isWorking && time.Since(l.movedAt) > emptyLaneTime {
			delete(q.lanes, account)
		}
	}
	return groups
}

// noteGoneMarkers notes the present block for the markers that have left the outbox. Once that block has run, a transaction whose
// nonce is still unused has lost its marker.
func (q *Queue) noteGoneMarkers(ctx context.Context) {
	gone := map[*item]common.Hash{}
	q.mu.Lock()
	for _, it := range q.items {
		if it.hasMarker() && it.goneAt == 0 && !q.chain.IsOnItsWay(it.Marker) {
			gone[it] = it.Marker
		}
	}
	q.mu.Unlock()
	if len(gone) == 0 {
		return
	}
	head, err := q.chain.Head(ctx)
	q.mu.Lock()
	defer q.mu.Unlock()
	for it, marker := range gone {
		if it.Marker == marker && err == nil {
			it.goneAt = head
		}
	}
}

func (q *Queue) settleGroup(ctx context.Context, g group) {
	block, nonces, err := q.chain.Nonces(ctx, g.sample, g.accounts)
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, l := range g.lanes {
		if l.doubt = err; err == nil {
			l.observe(Next{block, nonces[i]})
		} else if !isNever(err) || l.next.Block > block { // a request has found the group at a later block
			continue
		}
		for _, it := range l.sorted() {
			q.settleItem(ctx, l, it, block, err)
		}
		if err == nil {
			q.expire(l)
			q.wake(l)
		}
	}
}

// The caller of the following methods holds q.mu.

// settleItem judges a transaction by the results up to a block. never is set if the node has left its group.
func (q *Queue) settleItem(ctx context.Context, l *lane, it *item, block uint64, never error) {
	isUsed, isGone := it.Nonce < l.next.Nonce, it.goneAt != 0 && it.goneAt <= block
	switch {
	case !q.has(it) || !isUsed && !isGone && never == nil:
	case q.chain.HasRun(it.Hash):
		if isUsed || never != nil { // otherwise it has run a moment ago, and its nonce must go on counting
			q.remove(it)
			l.next.Nonce = max(l.next.Nonce, it.Nonce+1)
		}
	case it.Raw == nil:
		if marker := it.Marker; isGone {
			q.mu.Unlock()
			reason := q.chain.WhyNothing(ctx, marker)
			if q.mu.Lock(); q.has(it) {
				q.drop(it, reason)
			}
		}
	case isUsed:
		q.drop(it, fmt.Sprintf("another transaction with the nonce %d is in a block", it.Nonce))
	case never != nil:
		if isGone || !it.hasMarker() && !it.isSending {
			q.drop(it, reasonOf(never))
		}
	default:
		if q.forgetMarker(it); it.Nonce == l.next.Nonce {
			it.losses++
		}
		if it.losses > maxLosses {
			l.obstacle, l.retryAt = fmt.Errorf("%d of its markers have done nothing", it.losses), time.Now().Add(maxPause)
		}
	}
}

func (q *Queue) hasExpired(l *lane, it *item) bool {
	return time.Since(time.Unix(it.Accepted, 0)) > q.lifetime && time.Since(l.movedAt) > q.lifetime
}

// expire drops the transactions that have waited too long for an earlier nonce. Their sender has given them up, and may use the
// missing nonce at any later time.
func (q *Queue) expire(l *lane) {
	gap, movedAt := l.gap(), l.movedAt
	for nonce, it := range l.items {
		if nonce > gap && q.hasExpired(l, it) {
			q.drop(it, fmt.Sprintf("it waited for %v for a transaction with an earlier nonce", q.lifetime))
			l.movedAt = movedAt // the others get no more time by this
		}
	}
}
