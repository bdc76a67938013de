package outbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// geth returns a transaction's hash before it applies the limits of its pool, and then drops transactions silently
// (core/txpool/legacypool, truncatePending and truncateQueue). So a transaction that may not fit waits for room, and is refused if
// none comes. The outbox has the peers' transactions too, so it counts its own entries.

const (
	roomInterval = 50 * time.Millisecond
	// maxGapWait is how long a transaction waits for the account's previous transaction to pass through geth's queue.
	maxGapWait = 300 * time.Millisecond
)

// maxFullWait is how long transactions wait after the pool became full. Common clients give up after 10 s.
var maxFullWait = 8 * time.Second

var (
	errFull = jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "txpool is full: the node is overloaded; nothing was sent, retry later")
	errGap  = jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "txpool is full of transactions that wait for an earlier nonce; nothing was "+
		"sent, retry after the account's earlier transactions")
	errNoRoomYet = errors.New("no room yet")
)

// Limits are the limits of geth's pool, in transactions; 0 means no limit.
type Limits struct {
	Pending int // --txpool.globalslots
	Queued  int // the lower of --txpool.globalqueue and --txpool.accountqueue
}

// reaches reports whether a count leaves no more than an eighth of a limit, which is for transactions on their way from peers.
func reaches(count, limit int) bool { return limit > 0 && count >= limit-limit/8 }

// reserve takes room for a transaction until [Outbox.release]. If the pool has none at once, it calls beforeWaiting.
func (o *Outbox) reserve(ctx context.Context, p *parcel, beforeWaiting func()) error {
	for p.began = time.Now(); ; {
		err := o.tryReserve(p, true)
		if err == nil {
			return nil
		}
		beforeWaiting()
		if err == errGap {
			if next, failed := o.NextNonce(ctx, p.sender()); failed != nil || p.tx.Nonce() <= next {
				err = o.tryReserve(p, false)
			} else if time.Since(p.began) < maxGapWait {
				err = errNoRoomYet
			}
		}
		if err != errNoRoomYet {
			return err
		}
		if !sleep(ctx, roomInterval) {
			return errFull
		}
	}
}

func (o *Outbox) tryReserve(p *parcel, mayHaveGap bool) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch o.noteFullness(); {
	case o.file.Err() != nil:
		return fmt.Errorf("the node cannot store transactions: %w; nothing was sent", o.file.Err())
	case o.runnable+o.waiting >= maxEntries || p.tx.Size() > largeSize && o.bytes > maxBytes:
		return errFull
	case !o.fullSince.IsZero() && time.Since(o.fullSince) < maxFullWait:
		return errNoRoomYet
	case !o.fullSince.IsZero() && o.FreeGas: // otherwise geth decides, and prefers higher prices
		return errFull
	case mayHaveGap && reaches(o.queued+o.reserved, o.Pool.Queued):
		return errGap
	}
	o.reserved++
	return nil
}

func (o *Outbox) release(count int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reserved -= count
}

// noteFullness updates o.fullSince. The caller holds o.mu.
func (o *Outbox) noteFullness() {
	if !reaches(o.runnable+o.reserved, o.Pool.Pending) {
		o.fullSince = time.Time{}
	} else if o.fullSince.IsZero() {
		o.fullSince = time.Now()
	}
}

// explainFull adds the way out to geth's own refusals of a full pool, which large transactions can fill early.
func explainFull(err error) error {
	if refusal, ok := err.(*jsonrpc.Error); ok {
		switch refusal.Message {
		case "transaction underpriced":
			refusal.Message += ": the txpool is full; nothing was sent, retry later or pay more"
		case "txpool is full":
			refusal.Message += ": the node is overloaded; nothing was sent, retry later"
		}
	}
	return err
}
