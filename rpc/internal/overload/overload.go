// Package overload keeps geth's transaction pool from overflowing.
//
// geth returns a transaction's hash before it applies the limits of its pool, and then drops transactions silently
// (core/txpool/legacypool, truncatePending and truncateQueue). So a transaction that may not fit waits here for room,
// and is refused with an error if none comes. A signed transaction that geth drops nevertheless is sent again.
package overload

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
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
	errFull = jsonrpc.Errorf(codeLimitExceeded, "txpool is full: the node is overloaded; nothing was sent, retry later")
	errGap  = jsonrpc.Errorf(codeLimitExceeded, "txpool is full of transactions that wait for an earlier nonce; nothing was "+
		"sent, retry after the account's earlier transactions")
)

// Limits are the limits of geth's pool, in transactions.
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
	admitted        int       // since checked
	checked         time.Time // of the last status
	fullSince       time.Time // zero if there is room for a transaction that can run
}

// NewGuard returns a guard for a pool. It leaves an eighth of each limit for transactions that are on their way from clients
// and peers. Where gas has a price, a transaction that waited in vain goes to geth, which prefers higher prices.
func NewGuard(client *geth.Client, limits Limits, freeGas bool) *Guard {
	limits = Limits{limits.Pending - limits.Pending/8, limits.Queued - limits.Queued/8}
	return &Guard{geth: client, limits: limits, freeGas: freeGas, maxWait: maxFullWait}
}

// Register guards the methods that send a transaction. Call it after their other routes are added.
func (g *Guard) Register(table *methods.Table) {
	for _, name := range []string{
		"eth_sendRawTransaction", "eth_sendRawTransactionSync", "eth_sendRawPrivateTransaction", "eth_sendTransaction",
	} {
		table.Add(name, methods.Method{Route: g.route, Amend: explainFullPool})
	}
	resender := &resender{geth: g.geth, queueStatus: g.queueStatus}
	g.geth.OnAccepted = resender.add
	table.Add("eth_sendRawTransaction", methods.Method{
		Amend: func(_ context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
			if gjson.GetBytes(response, "result").Exists() {
				resender.add(req.FirstParam().Str)
			}
			return response
		},
	})
}

func (g *Guard) route(req *jsonrpc.Request) (methods.Handler, error) {
	if g.admit(true) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return nil, g.wait(ctx, req) }, nil
}

// admit counts a transaction if the pool certainly has room for it.
func (g *Guard) admit(mayQueue bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.checked) > maxStatusAge || g.pending+g.admitted >= g.limits.Pending ||
		mayQueue && g.queued+g.admitted >= g.limits.Queued {
		return false
	}
	g.admitted++
	return true
}

// wait returns methods.ErrPass once the pool has room for a transaction, or the reason to refuse it.
func (g *Guard) wait(ctx context.Context, req *jsonrpc.Request) error {
	for start := time.Now(); ; {
		fullFor, err := g.refresh(ctx)
		if err != nil {
			return err
		}
		switch {
		case g.admit(true):
			return methods.ErrPass
		case fullFor > g.maxWait && g.freeGas:
			return errFull
		case fullFor > 0 && fullFor <= g.maxWait:
		case !g.hasGap(ctx, req):
			if fullFor > 0 || g.admit(false) {
				return methods.ErrPass
			}
		case time.Since(start) > maxGapWait && g.queueIsFull():
			return errGap
		case fullFor > 0:
			return errFull
		}
		select {
		case <-ctx.Done():
			return errFull
		case <-time.After(pollInterval):
		}
	}
}

func (g *Guard) queueIsFull() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queued >= g.limits.Queued
}

// queueStatus returns the number of transactions in geth's queue, and whether the queue has reached the guard's limit.
func (g *Guard) queueStatus(ctx context.Context) (queued int, isFull bool, err error) {
	_, err = g.refresh(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.queued, g.queued >= g.limits.Queued, err
}

// refresh reads the size of the pool, unless that was done just now. It returns for how long the pool has been full.
func (g *Guard) refresh(ctx context.Context) (fullFor time.Duration, err error) {
	g.refreshing.Lock()
	defer g.refreshing.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.checked) >= pollInterval {
		var status struct{ Pending, Queued hexutil.Uint }
		counted := g.admitted
		g.mu.Unlock()
		err = g.geth.Call(ctx, &status, "txpool_status")
		g.mu.Lock()
		if err != nil {
			return 0, err
		}
		g.pending, g.queued, g.admitted, g.checked = int(status.Pending), int(status.Queued), g.admitted-counted, time.Now()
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

// hasGap reports whether a request has a signed transaction that would wait for an earlier nonce. It does not know the sender
// of a transaction that is signed in GoQuorum's way.
func (g *Guard) hasGap(ctx context.Context, req *jsonrpc.Request) bool {
	if req.Method == "eth_sendRawPrivateTransaction" {
		return false
	}
	sender, nonce, ok := senderAndNonce(req.FirstParam().Str)
	if !ok {
		return false
	}
	next, err := g.geth.NonceAt(ctx, sender, "pending")
	return err == nil && nonce > next
}

// senderAndNonce decodes a signed transaction from its hex form.
func senderAndNonce(text string) (sender common.Address, nonce uint64, ok bool) {
	var tx types.Transaction
	if raw, err := hexutil.Decode(text); err != nil || tx.UnmarshalBinary(raw) != nil {
		return sender, 0, false
	}
	sender, err := geth.Sender(&tx)
	return sender, tx.Nonce(), err == nil
}

// explainFullPool adds the way out to geth's own refusals of a full pool, which large transactions can fill early.
func explainFullPool(_ context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
	var refusal *jsonrpc.Error
	if !bytes.Contains(response, []byte(`"error"`)) || !errors.As(jsonrpc.DecodeResult(response, new(json.RawMessage)), &refusal) {
		return response
	}
	switch refusal.Message {
	case "transaction underpriced":
		refusal.Message += ": the txpool is full; nothing was sent, retry later or pay more"
	case "txpool is full":
		refusal.Message += ": the node is overloaded; nothing was sent, retry later"
	default:
		return response
	}
	return req.Response(nil, refusal)
}
