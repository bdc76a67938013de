// Package overload keeps geth's transaction pool from overflowing.
//
// geth returns a transaction's hash before it applies the limits of its pool, and then drops transactions silently
// (core/txpool/legacypool, truncatePending and truncateQueue). So a transaction that may not fit waits here for room,
// and is refused with an error if none comes.
package overload

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	codeLimitExceeded = -32005 // EIP-1474

	maxStatusAge = 250 * time.Millisecond
	pollInterval = 50 * time.Millisecond

	// maxFullWait is how long transactions wait after the pool became full. Common clients give up after 10 s.
	maxFullWait = 8 * time.Second
	// maxGapWait is how long a transaction waits for the account's previous transaction to pass through geth's queue.
	maxGapWait = 300 * time.Millisecond
)

var (
	// ErrFull refuses a transaction for which there is no room.
	ErrFull = jsonrpc.Errorf(codeLimitExceeded, "txpool is full: the node is overloaded; nothing was sent, retry later")
	errGap  = jsonrpc.Errorf(codeLimitExceeded, "txpool is full of transactions that wait for an earlier nonce; nothing was "+
		"sent, retry after the account's earlier transactions")
)

// Limits are the limits of geth's pool, in transactions. A guard without limits holds nothing back.
type Limits struct {
	Pending int // --txpool.globalslots
	Queued  int // the lower of --txpool.globalqueue and --txpool.accountqueue
}

// A Guard holds back the transactions that geth's pool has no room for.
type Guard struct {
	geth    *geth.Client
	limits  Limits
	freeGas bool
	maxWait time.Duration

	refreshing sync.Mutex // held while geth is asked for its status

	mu              sync.Mutex
	pending, queued int       // at the time of checked
	reserved        int       // transactions that are on their way to geth
	released        int       // transactions that may have reached geth since checked
	checked         time.Time // of the last status
	fullSince       time.Time // zero if there is room for a transaction that can run
}

// NewGuard returns a guard for a pool. It leaves an eighth of each limit for transactions that are on their way from clients
// and peers. Where gas has a price, a transaction that waited in vain goes to geth, which prefers higher prices.
func NewGuard(client *geth.Client, limits Limits, freeGas bool) *Guard {
	limits = Limits{limits.Pending - limits.Pending/8, limits.Queued - limits.Queued/8}
	return &Guard{geth: client, limits: limits, freeGas: freeGas, maxWait: maxFullWait}
}

// TryReserve takes room for a transaction if the pool certainly has it. Call [Guard.Release] once geth has answered.
func (g *Guard) TryReserve() bool { return g.reserve(true) }

func (g *Guard) reserve(mayQueue bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	coming := g.reserved + g.released
	if g.limits.Pending > 0 && (time.Since(g.checked) > maxStatusAge || g.pending+coming >= g.limits.Pending ||
		mayQueue && g.queued+coming >= g.limits.Queued) {
		return false
	}
	g.reserved++
	return true
}

// Release ends reservations.
func (g *Guard) Release(count int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.reserved, g.released = g.reserved-count, g.released+count
}

// Reserve is like [Guard.TryReserve], and waits for room. hasGap reports whether the transaction would wait for an earlier nonce.
func (g *Guard) Reserve(ctx context.Context, hasGap func() bool) error {
	for start := time.Now(); ; {
		fullFor, err := g.refresh(ctx)
		if err != nil {
			return err
		}
		switch {
		case g.reserve(true):
			return nil
		case fullFor > g.maxWait && g.freeGas:
			return ErrFull
		case fullFor > 0 && fullFor <= g.maxWait:
		case !hasGap():
			if fullFor > 0 { // geth decides by the price
				g.mu.Lock()
				defer g.mu.Unlock()
				g.reserved++
				return nil
			}
			if g.reserve(false) {
				return nil
			}
		case time.Since(start) > maxGapWait && g.queueIsFull():
			return errGap
		case fullFor > 0:
			return ErrFull
		}
		select {
		case <-ctx.Done():
			return ErrFull
		case <-time.After(pollInterval):
		}
	}
}

func (g *Guard) queueIsFull() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queued >= g.limits.Queued
}

// IsFull reports whether the pool has no room for a transaction that can run.
func (g *Guard) IsFull(ctx context.Context) bool {
	if g.limits.Pending == 0 {
		return false
	}
	fullFor, _ := g.refresh(ctx)
	return fullFor > 0
}

// refresh reads the size of the pool, unless that was done just now. It returns for how long the pool has been full.
func (g *Guard) refresh(ctx context.Context) (fullFor time.Duration, err error) {
	g.refreshing.Lock()
	defer g.refreshing.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.checked) >= pollInterval {
		var status struct{ Pending, Queued hexutil.Uint }
		counted := g.released
		g.mu.Unlock()
		err = g.geth.Call(ctx, &status, "txpool_status")
		g.mu.Lock()
		if err != nil {
			return 0, err
		}
		g.pending, g.queued, g.released, g.checked = int(status.Pending), int(status.Queued), g.released-counted, time.Now()
		if g.pending < g.limits.Pending {
			g.fullSince = time.Time{}
		} else if g.fullSince.IsZero() {
			g.fullSince = g.checked
		}
	}
	if g.fullSince.IsZero() {
		return 0, nil
	}
	return max(time.Since(g.fullSince), time.Nanosecond), nil
}

// Explain adds the way out to geth's own refusals of a full pool, which large transactions can fill early.
func Explain(err error) error {
	var refusal *jsonrpc.Error
	if errors.As(err, &refusal) {
		switch refusal.Message {
		case "transaction underpriced":
			refusal.Message += ": the txpool is full; nothing was sent, retry later or pay more"
		case "txpool is full":
			refusal.Message += ": the node is overloaded; nothing was sent, retry later"
		}
	}
	return err
}
