package queue

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	// maxAhead is how far a nonce may be ahead of the account's first one that has not run.
	maxAhead = 4096
	// Beyond these limits the queue takes no transaction that would have to wait. It has as much room again for the others, so that
	// neither gaps nor a blocked group keep them out.
	maxItems, maxBytes = 10_000, 32 << 20

	// maxTurnWait is how long a request waits for the account's earlier transactions to be sent. It then gets its hash, as
	// common clients give up after 10 s.
	maxTurnWait = 4 * time.Second
)

// A Request is a transaction that a client sends.
type Request struct {
	Tx
	Next Next  // of its account
	Err  error // the reason for a refusal; Add skips a request that has one already
}

// Add stores transactions, and returns when their clients can have the hashes.
//
// A transaction that follows a gap in the nonces, or one that cannot be sent at present, is accepted at once. Any other is sent
// first, and refused if that fails. So a client learns of a mistake, or of a party that is away, without asking.
func (q *Queue) Add(ctx context.Context, requests []*Request) {
	for len(requests) > 0 {
		waiting, count := q.admit(requests)
		turnEnds := time.Now().Add(maxTurnWait)
		for _, w := range waiting {
			w.request.Err = q.await(ctx, w, turnEnds)
		}
		if requests = requests[count:]; count == 0 {
			requests[0].Err = q.replace(ctx, requests[0])
			requests = requests[1:]
		}
	}
}

// IsRepeated reports whether the queue has a transaction already. Its client will now wait for a receipt, so no check may tell it
// that nothing was sent.
func (q *Queue) IsRepeated(hash common.Hash) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	it := q.items[hash]
	if it != nil {
		it.isPromised = true
	}
	return it != nil && !q.chain.HasRun(hash)
}

type waiter struct {
	request *Request
	item    *item
	answer  chan error
}

// admit stores the requests before the first one that replaces a transaction, and returns their number.
func (q *Queue) admit(requests []*Request) (waiting []waiter, count int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range requests {
		var rival *item
		if r.Err == nil {
			rival, r.Err = q.check(r)
		}
		if rival != nil {
			break
		}
		if count++; r.Err == nil {
			it := newItem(r.Tx)
			it.answer, it.isPromised = make(chan error, 1), false
			waiting = append(waiting, waiter{r, it, it.answer})
			q.put(it)
		}
	}
	err, lanes := q.flush(), map[*lane]bool{}
	for _, w := range waiting {
		if lanes[q.lanes[w.item.Account]] = true; err != nil {
			q.refuse(w.item, err)
		}
	}
	for l := range lanes {
		l.releaseWaiters()
		q.wake(l)
	}
	return waiting, count
}

func newItem(tx Tx) *item {
	tx.Accepted = time.Now().Unix()
	return &item{Tx: tx, isPromised: true, isNew: true}
}

// await returns the answer for a request. The transaction is stored, so a request that cannot wait any longer gets its hash.
func (q *Queue) await(ctx context.Context, w waiter, turnEnds time.Time) error {
	for {
		select {
		case err := <-w.answer:
			return err
		case <-ctx.Done():
		case <-time.After(time.Until(turnEnds)):
		}
		q.mu.Lock()
		if ctx.Err() != nil || !w.item.isSending {
			w.item.reply(nil)
		}
		q.mu.Unlock()
		turnEnds = time.Now().Add(minPause)
	}
}

// replace puts a transaction in the place of another. A payload runs only with its marker, so that is replaced too.
func (q *Queue) replace(ctx context.Context, r *Request) error {
	q.mu.Lock()
	l := q.laneOf(r.Account)
	q.mu.Unlock()
	select {
	case l.sending <- struct{}{}:
		defer func() { <-l.sending }()
	case <-ctx.Done():
		return ctx.Err()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	rival, err := q.check(r)
	if err != nil {
		return err
	}
	it := newItem(r.Tx)
	if rival != nil && rival.hasMarker() {
		round := Round{Txs: []Tx{it.Tx}, Replaces: rival.Marker, Reserve: func(int, uint64, uint64) bool { return true }}
		gas := rival.gas
		q.mu.Unlock()
		outcome := q.send(ctx, round)[0]
		if q.mu.Lock(); outcome.Err != nil {
			return outcome.Err
		}
		it.Marker = outcome.Marker
		q.setGas(it, gas)
	}
	q.put(it)
	q.wake(q.lanes[it.Account])
	if err := q.store.Flush(); err != nil {
		return jsonrpc.Errorf(jsonrpc.CodeInternal, "the transaction %v was accepted, but a crash would lose it: %v", it.Hash, err)
	}
	return nil
}

// Watch keeps a transaction that has a marker, and that the queue cannot send again: one that has its marker's nonce, or one from
// the outbox of an earlier release. It is dropped if the marker does nothing, unless it comes with a reason already.
func (q *Queue) Watch(tx Tx) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if tx.Raw = nil; tx.Dropped == "" {
		q.restore(newItem(tx).Tx)
		q.store.Flush() // the outbox has stored the marker, so a failure could only lose a reason
	} else if !q.dropped.Contains(tx.Hash) {
		q.restore(tx)
	}
}

// Resume notes a marker that the outbox has kept through a restart. It reports whether the queue has the transaction.
func (q *Queue) Resume(hash, marker common.Hash) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	it := q.items[hash]
	if it != nil {
		it.Marker = marker
		q.setGas(it, it.Gas)
	}
	return it != nil
}

// The caller of the following methods holds q.mu.

// check returns the reason to refuse a request, with geth's text as wallets recognize that, or the transaction that it replaces.
func (q *Queue) check(r *Request) (rival *item, _ error) {
	l := q.laneOf(r.Account)
	l.observe(r.Next)
	if later := l.items[r.Nonce+1]; later != nil && q.hasExpired(l, later) { // the node may just have started
		q.expire(l)
	}
	earlier, _ := q.dropped.Peek(r.Hash)
	exceeds := func(factor int) bool { return len(q.items) >= factor*maxItems || q.bytes+len(r.Raw) > factor*maxBytes }
	switch rival = l.items[r.Nonce]; {
	case r.Nonce < l.next.Nonce:
		return nil, fmt.Errorf("%w: next nonce %d, tx nonce %d", core.ErrNonceTooLow, l.next.Nonce, r.Nonce)
	case rival != nil && rival.Hash == r.Hash:
		rival.isPromised = true // see IsRepeated
		return nil, txpool.ErrAlreadyKnown
	case rival != nil && earlier.ReplacedBy != nil: // wallets send their pending transactions again and again
		return nil, fmt.Errorf("%w: %v has replaced this transaction; nothing was sent", txpool.ErrReplaceUnderpriced, rival.Hash)
	case q.store.Err() != nil:
		return nil, q.flush()
	case rival != nil && len(r.Raw) <= len(rival.Raw):
	case r.Nonce-l.next.Nonce >= maxAhead:
		return nil, jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "%v: next nonce %d, tx nonce %d, and an account may be %d transactions "+
			"ahead; nothing was sent, retry after its earlier transactions", core.ErrNonceTooHigh, l.next.Nonce, r.Nonce, maxAhead)
	case exceeds(2) || exceeds(1) && (l.obstacle != nil || r.Nonce > l.gap()):
		return nil, jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "txpool is full of private transactions that wait; nothing was sent, "+
			"retry after the account's earlier transactions")
	}
	return rival, nil
}

func (q *Queue) flush() error {
	if err := cmp.Or(q.store.Flush(), q.store.Err()); err != nil {
		return fmt.Errorf("the node cannot store transactions: %w; nothing was sent", err)
	}
	return nil
}

// releaseWaiters gives those requests their hashes whose transactions will not be sent soon.
func (l *lane) releaseWaiters() {
	gap := l.gap()
	for nonce, it := range l.items {
		if nonce > gap || l.obstacle != nil {
			it.reply(nil)
		}
	}
}
