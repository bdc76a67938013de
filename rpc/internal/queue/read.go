package queue

import (
	"cmp"
	"time"

	"github.com/ethereum/go-ethereum/common"
)

// A State is a transaction that has not run, as far as the queue has seen.
type State struct {
	Tx
	WaitsFor *uint64 // the account's first missing nonce, if that is an earlier one
	IsNew    bool    // this process has accepted it, and so has seen all that became of it
	Delay    string  // why it is not sent at present, if that is known
}

// PendingNonce returns the nonce of an account's next transaction.
func (q *Queue) PendingNonce(account Account, next Next) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lanes[account]
	if l == nil {
		return next.Nonce
	}
	l.observe(next)
	return l.gap()
}

// Find returns a transaction that is kept or was dropped. The executor has the last word, as another party can send it too.
func (q *Queue) Find(hash common.Hash) (_ State, isKnown bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if it := q.items[hash]; it != nil {
		l := q.lanes[it.Account]
		return l.stateOf(it, l.gap()), true
	}
	tx, wasDropped := q.dropped.Peek(hash)
	return State{Tx: tx}, wasDropped
}

// Content returns the transactions of all groups.
func (q *Queue) Content() (all []State) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, l := range q.lanes {
		gap := l.gap()
		for _, it := range l.items {
			all = append(all, l.stateOf(it, gap))
		}
	}
	return all
}

// Unsent counts the transactions without a marker, which the outbox does not know. It also returns the first transaction of each
// account, if that is one of them and the account's queue has not moved for some seconds.
func (q *Queue) Unsent(stuckAfter float64) (count int, stuck []State) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, l := range q.lanes {
		for i, it := range l.sorted() {
			if it.hasMarker() {
				continue
			}
			if count++; i == 0 && min(time.Since(time.Unix(it.Accepted, 0)), time.Since(l.movedAt)).Seconds() >= stuckAfter {
				stuck = append(stuck, l.stateOf(it, l.gap()))
			}
		}
	}
	return count, stuck
}

func (l *lane) stateOf(it *item, gap uint64) State {
	s := State{Tx: it.Tx, IsNew: it.isNew}
	if it.Nonce > gap && l.next != (Next{}) {
		s.WaitsFor = &gap
	} else if err := cmp.Or(l.doubt, l.obstacle); err != nil {
		s.Delay = reasonOf(err)
	}
	return s
}
