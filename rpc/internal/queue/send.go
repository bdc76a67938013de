package queue

import (
	"context"
	"strings"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	maxRound     = 200 // transactions; the transaction manager takes two requests of 100 at a time
	roundTimeout = 30 * time.Second
	// After a failure a lane pauses, twice as long each time, as each attempt may leave a payload with some parties.
	minPause, maxPause = 250 * time.Millisecond, 8 * time.Second
)

// sendRound sends the next transactions of a lane. It returns false if there are none.
func (q *Queue) sendRound(l *lane) bool {
	l.sending <- struct{}{}
	defer func() { <-l.sending }()
	q.mu.Lock()
	defer q.mu.Unlock()
	items := q.due(l)
	if l.isWorking = len(items) > 0; !l.isWorking {
		return false
	}
	round := q.beginRound(l, items)
	ctx, cancel := context.WithTimeout(q.ctx, roundTimeout)
	defer cancel()
	q.mu.Unlock()
	outcomes := q.send(ctx, round)
	q.mu.Lock()
	q.endRound(l, items, outcomes, round.IsFirst)
	l.releaseWaiters()
	q.store.Flush() // after a failure the next pass writes the file anew
	return true
}

// send survives a panic, as a request does. The transaction is stored, and would end the program again at each start.
func (q *Queue) send(ctx context.Context, r Round) (outcomes []Outcome) {
	defer func() {
		if reason := recover(); reason != nil {
			outcomes = []Outcome{{Err: jsonrpc.Crashed("sending a private transaction", reason)}}
		}
	}()
	return q.chain.Send(ctx, r)
}

// The caller of the following methods holds q.mu.

// wake has a lane's transactions sent, if any are due.
func (q *Queue) wake(l *lane) {
	if !l.isWorking && len(q.due(l)) > 0 {
		l.isWorking = true
		q.working.Go(func() {
			for q.sendRound(l) {
			}
		})
	}
}

// due returns the transactions for a lane's next round: the first one without a marker, and those that follow it.
func (q *Queue) due(l *lane) (items []*item) {
	if q.ctx.Err() != nil || time.Now().Before(l.retryAt) {
		return nil
	}
	limit := maxRound
	if l.obstacle != nil {
		limit = 1
	}
	for nonce := l.next.Nonce; l.items[nonce] != nil && len(items) < limit; nonce++ {
		if it := l.items[nonce]; len(items) > 0 && it.Raw == nil || it.mustBeFirst && nonce > l.next.Nonce {
			break
		} else if len(items) > 0 || !it.hasMarker() {
			items = append(items, it)
		}
	}
	return items
}

func (q *Queue) beginRound(l *lane, items []*item) Round {
	first := items[0].Nonce
	for nonce, it := range l.items {
		if nonce > first && it.Raw != nil { // its marker comes before the new ones, and so will do nothing
			q.forgetMarker(it)
		}
	}
	round := Round{IsFirst: first == l.next.Nonce, Reserve: func(i int, gas, limit uint64) bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		others := q.gas[l.ChainID] - items[i].gas
		fits := others == 0 || others+gas <= limit
		if fits {
			q.setGas(items[i], gas)
		}
		return fits
	}}
	if before := l.items[first-1]; before != nil {
		round.After = before.Marker
	}
	for _, it := range items {
		it.isSending, round.Txs = true, append(round.Txs, it.Tx)
	}
	return round
}

// endRound applies the outcomes of a round.
//
// A transaction with a hash is dropped only once all earlier ones have run, as they can change what it does.
func (q *Queue) endRound(l *lane, items []*item, outcomes []Outcome, isFirst bool) {
	l.obstacle = nil
	hasFailed := false
	for i, it := range items {
		if it.isSending = false; i >= len(outcomes) || outcomes[i].Err != nil || !q.has(it) {
			q.setGas(it, 0)
		}
		if i >= len(outcomes) || !q.has(it) {
			continue
		}
		err := outcomes[i].Err
		switch {
		case err == nil:
			it.Marker, l.pause = outcomes[i].Marker, 0
			it.reply(nil)
		case err != ErrLater && q.tryToRefuse(it, err):
			if !isNever(err) && !hasFailed {
				defer q.refuseAfter(l, it.Nonce, err)
			}
		case hasFailed:
		case isNever(err) && isFirst && i == 0:
			q.drop(it, reasonOf(err))
		case isNever(err):
			it.mustBeFirst = true
		case err == ErrLater:
			l.retryAt = time.Now().Add(minPause)
		default:
			l.pause = min(max(2*l.pause, minPause), maxPause)
			l.obstacle, l.retryAt = err, time.Now().Add(l.pause)
		}
		hasFailed = hasFailed || err != nil
	}
}

// tryToRefuse refuses an item unless a client counts on it, or the file would keep it, so that a restart would send it after all.
func (q *Queue) tryToRefuse(it *item, err error) bool {
	if it.isPromised {
		return false
	} else if q.store.add(Tx{Hash: it.Hash}); q.store.Flush() != nil {
		it.reply(nil)
		return false
	}
	q.refuse(it, err)
	return true
}

// refuseAfter refuses the requests that wait behind a nonce, as they would meet the same obstacle.
func (q *Queue) refuseAfter(l *lane, nonce uint64, err error) {
	for _, it := range l.items {
		if it.Nonce > nonce {
			q.tryToRefuse(it, err)
		}
	}
}

// reasonOf returns the text of a refusal for a client that has a hash.
func reasonOf(err error) string { return strings.Replace(err.Error(), "; nothing was sent", "", 1) }
