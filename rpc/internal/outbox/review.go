package outbox

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// These times are variables so that tests can shorten them.
var (
	reviewInterval = 500 * time.Millisecond
	lateAfter      = 1500 * time.Millisecond // most transactions are in a block by then, and cost no review
	// examineAfter is how long an account's first transaction stays out of blocks before it is run, to find out why.
	examineAfter = 2 * time.Second
	// refusedFor is how long geth must keep refusing a transaction before it is dropped.
	refusedFor = 10 * time.Second
	// offerPause is the time between two attempts to return a transaction to geth. One that waits for a nonce gets slowPause.
	offerPause = time.Second
	slowPause  = 15 * time.Second
)

const (
	maxExamined = 10 // transactions in one review
	// idleFactor times the duration of a review passes before the next one, up to maxReviewPause: consensus needs the processor.
	idleFactor     = 10
	maxReviewPause = 5 * time.Second
)

// Start keeps the transactions moving until stop is called. It judges them only once isCaughtUp returns true, because a geth that
// is executing old blocks again has old nonces, balances and roles.
func (o *Outbox) Start(ctx context.Context, isCaughtUp func() bool) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { o.follow(ctx, o.onPending, "newPendingTransactions", true) })
	wg.Go(func() { o.follow(ctx, o.onHead, "newHeads") })
	wg.Go(func() {
		var r reviewer
		for sleep(ctx, reviewInterval) {
			if isCaughtUp() {
				ctx, cancel := context.WithTimeout(ctx, geth.RequestTimeout)
				r.review(ctx, o) // after an error geth is stopping or busy, and the next review does the work
				cancel()
			}
			o.tidy()
		}
	})
	return func() {
		cancel()
		wg.Wait()
		o.tidy()
	}
}

// A reviewer holds what one review leaves for the next.
type reviewer struct {
	accountsAt, strangersAt time.Time // when these are looked at next
	mustClear               bool      // geth's pool has a transaction that was dropped
}

func (r *reviewer) review(ctx context.Context, o *Outbox) error {
	if time.Now().After(r.strangersAt) {
		r.strangersAt = time.Now().Add(slowPause)
		r.mustClear = r.mustClear || o.poolHasStrangers(ctx)
	}
	if o.count() == 0 && !r.mustClear {
		return nil
	}
	var progress struct{ CurrentBlock, HighestBlock hexutil.Uint64 }
	if o.geth.Call(ctx, &progress, "eth_syncing"); progress.CurrentBlock < progress.HighestBlock { // the answer false is no object
		return nil
	}
	if err := o.removeIncluded(ctx); err != nil {
		return err
	}
	r.mustClear = o.dropForbidden(ctx) || r.mustClear
	if start := time.Now(); start.After(r.accountsAt) && !r.mustClear {
		r.mustClear = o.reviewAccounts(ctx, false)
		r.accountsAt = time.Now().Add(min(idleFactor*time.Since(start), maxReviewPause))
	}
	if r.mustClear { // geth cannot remove one transaction, so it gets all others again
		if err := o.geth.Call(ctx, new(json.RawMessage), "debug_clearTxpool"); err != nil {
			return err
		}
		r.mustClear = o.reviewAccounts(ctx, true)
	}
	return nil
}

func (o *Outbox) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.entries)
}

// snapshot returns copies of the entries that match.
func (o *Outbox) snapshot(matches func(*entry) bool) (found []entry) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.entries {
		if matches(e) {
			found = append(found, *e)
		}
	}
	return found
}

// identify recovers the senders that geth has not reported, as of transactions that wait for an earlier nonce.
func (o *Outbox) identify(before time.Time) {
	for _, e := range o.snapshot(func(e *entry) bool { return !e.hasSender() && e.arrived.Before(before) }) {
		if tx, err := e.decode(); err == nil {
			from, _ := geth.Sender(tx) // geth has accepted the signature
			o.update(e.Hash, func(e *entry) { o.setSender(e, from) })
		}
	}
}

func (o *Outbox) dropNow(hash common.Hash, reason string) {
	o.update(hash, func(e *entry) { o.drop(e, reason) })
}

// dropForbidden drops the transactions whose senders lack their role: from before a revocation, or from a peer that does not
// filter. It reports whether there were any.
func (o *Outbox) dropForbidden(ctx context.Context) (found bool) {
	if !o.Roles.AreEnforced() {
		return false
	}
	o.identify(time.Now().Add(-reviewInterval))
	for _, e := range o.snapshot((*entry).hasSender) {
		if missing := o.Roles.Missing(ctx, e.From, e.call); missing != nil {
			o.dropNow(e.Hash, missing.Error())
			found = true
		}
	}
	return found
}

// poolHasStrangers reports whether geth's pool has transactions of accounts without any role that geth has not reported, such as
// those that wait for an earlier nonce.
func (o *Outbox) poolHasStrangers(ctx context.Context) bool {
	var status struct{ Pending, Queued hexutil.Uint }
	var pool map[string]map[common.Address]struct{}
	if !o.Roles.AreEnforced() || o.geth.Call(ctx, &status, "txpool_status") != nil || int(status.Pending+status.Queued) <= o.count() ||
		o.geth.Call(ctx, &pool, "txpool_inspect") != nil {
		return false
	}
	for _, accounts := range pool {
		for account := range accounts {
			if o.Roles.HasNone(ctx, account) {
				return true
			}
		}
	}
	return false
}

// reviewAccounts compares the late transactions, or all after the pool was cleared, with their accounts' nonces. It reports
// whether it dropped one that geth still has.
func (o *Outbox) reviewAccounts(ctx context.Context, isCleared bool) (mustClear bool) {
	now := time.Now()
	before := now.Add(-lateAfter)
	if isCleared {
		before = now
	}
	o.identify(before)
	byAccount := map[common.Address][]entry{}
	for _, e := range o.snapshot(func(e *entry) bool { return e.hasSender() && e.arrived.Before(before) }) {
		byAccount[e.From] = append(byAccount[e.From], e)
	}
	accounts := slices.Collect(maps.Keys(byAccount))
	// The pool's nonces come first, so that a transaction that gets into a block meanwhile does not count as lost.
	pooled, errs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, "pending")
	used, moreErrs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, "latest")
	if cmp.Or(append(errs, moreErrs...)...) != nil {
		return false
	}
	var done, first []entry
	var unsure []candidate
	isFull := o.room.IsFull(ctx)
	for i, account := range accounts {
		entries := byAccount[account]
		slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.Nonce, b.Nonce) })
		gap, hasExpired := o.skipKept(account, uint64(max(pooled[i], used[i]))), false
		for _, e := range entries {
			switch {
			case e.Nonce < uint64(used[i]):
				done = append(done, e)
			case e.Nonce < uint64(pooled[i]):
				o.update(e.Hash, o.setPooled)
				if e.Nonce == uint64(used[i]) {
					first = append(first, e)
				}
			default:
				// geth evicts all waiting transactions of an account at once (core/txpool/legacypool/queue.go, evictList).
				hasExpired = hasExpired || o.hasExpired(&e)
				c, pause := candidate{e, e.Nonce > gap, hasExpired && e.WaitingSince != 0}, offerPause
				if c.isWaiting {
					o.update(e.Hash, o.setWaiting)
					pause = slowPause
				}
				// Copies would push the node's own transactions out of a full pool.
				if isCleared || now.Sub(e.offeredAt) > pause && (e.Accepted != 0 || !isFull) {
					unsure = append(unsure, c)
				}
			}
		}
	}
	o.settle(ctx, done)
	o.offer(ctx, unsure)
	return o.examine(ctx, first)
}

// setWaiting notes that a transaction waits for an earlier nonce. The caller holds o.mu.
func (o *Outbox) setWaiting(e *entry) {
	if e.WaitingSince == 0 {
		since := time.Now()
		if e.relayAt.IsZero() { // it has never been able to run, and must not expire later than in geth
			since = e.arrived
		}
		e.WaitingSince = since.Unix()
		o.file.append(&e.record)
	}
}

// settle removes transactions whose nonces are used.
func (o *Outbox) settle(ctx context.Context, entries []entry) {
	if len(entries) == 0 || o.removeIncluded(ctx) != nil { // most are in a block that came a moment ago
		return
	}
	var own []common.Hash
	for _, e := range entries {
		if e.Accepted == 0 {
			o.update(e.Hash, o.remove)
		} else if o.Has(e.Hash) {
			own = append(own, e.Hash)
		}
	}
	receipts, errs := geth.CallEach[*struct{}](ctx, o.geth, "eth_getTransactionReceipt", own)
	for i, hash := range own {
		o.update(hash, func(e *entry) {
			if receipts[i] != nil {
				o.remove(e)
			} else if errs[i] == nil {
				o.drop(e, fmt.Sprintf("another transaction with the nonce %d is in a block", e.Nonce))
			}
		})
	}
}

// missingInGeth reports for each transaction whether geth lacks it. geth would log a warning for each that it gets twice.
func (o *Outbox) missingInGeth(ctx context.Context, hashes []common.Hash) []bool {
	raws, errs := geth.CallEach[string](ctx, o.geth, "eth_getRawTransactionByHash", hashes)
	missing := make([]bool, len(raws))
	for i, raw := range raws {
		_, isIndexing := errs[i].(*jsonrpc.Error) // geth gives this error only after it has looked into its pool
		missing[i] = isIndexing || errs[i] == nil && len(raw) <= len("0x")
	}
	return missing
}

// A candidate is a transaction that geth may have lost.
type candidate struct {
	entry
	isWaiting, hasExpired bool
}

// offer returns to geth the transactions that it has lost, except those that have expired: their sender has given them up, and
// may use the missing nonce at any later time.
func (o *Outbox) offer(ctx context.Context, candidates []candidate) {
	hashes := make([]common.Hash, len(candidates))
	for i := range candidates {
		hashes[i] = candidates[i].Hash
	}
	var lost []candidate
	var raws []hexutil.Bytes
	for i, isMissing := range o.missingInGeth(ctx, hashes) {
		c := candidates[i]
		o.update(c.Hash, func(e *entry) { e.offeredAt = time.Now() })
		if !isMissing || !o.Has(c.Hash) {
			continue
		}
		if c.hasExpired {
			o.dropNow(c.Hash, fmt.Sprintf("it waited for %v for a transaction with an earlier nonce", o.Lifetime))
		} else if raw := c.encode(); raw == nil {
			o.dropNow(c.Hash, "the node kept no copy of it")
		} else {
			lost, raws = append(lost, c), append(raws, raw)
		}
	}
	_, errs := geth.CallEach[common.Hash](ctx, o.geth, "eth_sendRawTransaction", raws)
	taken := 0
	for i, err := range errs {
		if err == nil {
			taken++
		}
		o.update(lost[i].Hash, func(e *entry) { o.noteAnswer(e, err, lost[i].isWaiting) })
	}
	if taken > 0 {
		fmt.Printf("INFO sent transactions to geth again that it had lost: %d\n", taken)
	}
}

// noteAnswer drops a transaction that geth keeps refusing. The caller holds o.mu.
func (o *Outbox) noteAnswer(e *entry, err error, isWaiting bool) {
	var refusal *jsonrpc.Error
	switch {
	case !errors.As(err, &refusal):
		e.refusal, e.refusedAt = "", time.Time{}
	case isWaiting || geth.IsNonceTaken(err) || geth.IsInFlightLimit(err) || geth.IsPoolFull(err):
		e.refusal, e.refusedAt = refusal.Message, time.Time{}
	case e.refusedAt.IsZero():
		e.refusal, e.refusedAt = refusal.Message, time.Now()
	case time.Since(e.refusedAt) > refusedFor:
		o.drop(e, "geth no longer accepts it: "+refusal.Message)
	}
}

// examine drops those of the accounts' first transactions that no block can take. It reports whether there were any.
func (o *Outbox) examine(ctx context.Context, entries []entry) (found bool) {
	now, examined := time.Now(), 0
	for _, e := range entries {
		if e.examineAt.IsZero() {
			o.update(e.Hash, func(e *entry) { e.examineAt = now.Add(examineAfter) })
			continue
		}
		if now.Before(e.examineAt) || examined == maxExamined {
			continue
		}
		examined++
		o.update(e.Hash, func(e *entry) { e.examineAt = now.Add(slowPause) })
		if tx, err := e.decode(); err == nil {
			if reason := o.whyNoBlockTakes(ctx, tx, e.From); reason != "" {
				o.dropNow(e.Hash, reason)
				found = true
			}
		}
	}
	return found
}
