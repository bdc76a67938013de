package outbox

import (
	"cmp"
	"context"
	"encoding/json"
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
	// A transaction that can run is looked for in geth's pool again after offerPause; all other checks have slowPause.
	offerPause = time.Second
	slowPause  = 15 * time.Second
)

const (
	maxExamined = 10 // transactions in one review
	// Consensus needs the processor. So idleFactor times the duration of a review passes before the next one, up to maxReviewPause,
	// which is also the pause while blocks are busy and most late transactions only wait for their turn.
	idleFactor     = 10
	maxReviewPause = 5 * time.Second
)

// Start keeps the transactions moving until stop is called. It judges them only once isCaughtUp returns true, because a geth that
// is executing old blocks again has old nonces, balances and roles.
func (o *Outbox) Start(ctx context.Context, isCaughtUp func() bool) (stop func()) {
	context.AfterFunc(ctx, func() { o.isStopping.Store(true) })
	ctx, cancel := context.WithCancel(ctx)
	o.geth.Call(ctx, o.head.Load(), "eth_getHeaderByNumber", "latest")
	var wg sync.WaitGroup
	wg.Go(func() { o.follow(ctx, o.onPending, "newPendingTransactions", true) })
	wg.Go(func() { o.follow(ctx, func(event json.RawMessage) { o.onHead(ctx, event) }, "newHeads") })
	wg.Go(func() {
		// What peers sent while this program was down has passed no check of its role or its gas. They will relay the rest again.
		var pool struct{ Pending hexutil.Uint }
		if o.Roles != nil && o.geth.Call(ctx, &pool, "txpool_status") == nil && pool.Pending > 0 {
			o.mustClear.Store(true)
		}
		for pause := reviewInterval; sleep(ctx, pause); {
			start := time.Now()
			if isCaughtUp() && (o.mustClear.Load() || o.count() > 0) && o.review(ctx, o.mustClear.Swap(false)) {
				o.mustClear.Store(true)
			}
			o.tidy()
			if pause = max(reviewInterval, idleFactor*time.Since(start)); pause > maxReviewPause || o.isBusy() {
				pause = maxReviewPause
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
		o.tidy()
	}
}

func (o *Outbox) isBusy() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.blockSize >= busyBlock && len(o.entries) >= busyBlock
}

// review settles the late transactions. geth cannot remove a single one that was dropped, so its pool is cleared, and it gets all
// others again. review reports whether that remains to be done; after an error the next review does the work.
func (o *Outbox) review(ctx context.Context, mustClear bool) bool {
	ctx, cancel := context.WithTimeout(ctx, geth.RequestTimeout)
	defer cancel()
	var progress struct{ CurrentBlock, HighestBlock hexutil.Uint64 }
	if o.geth.Call(ctx, &progress, "eth_syncing"); progress.CurrentBlock < progress.HighestBlock { // the answer false is no object
		return mustClear
	}
	if !o.reviewAccounts(ctx, lateAfter) && !mustClear {
		return false
	}
	if o.geth.Call(ctx, new(json.RawMessage), "debug_clearTxpool") != nil {
		return true
	}
	o.reviewAccounts(ctx, 0)
	return false
}

// byAccount returns copies of the entries that have reached an age, in the order of their nonces.
func (o *Outbox) byAccount(age time.Duration) map[common.Address][]*entry {
	before := time.Now().Add(-age)
	found := map[common.Address][]*entry{}
	for _, e := range o.snapshot(func(e *entry) bool { return e.arrived.Before(before) }) {
		found[e.From] = append(found[e.From], e)
	}
	for _, entries := range found {
		slices.SortFunc(entries, func(a, b *entry) int { return cmp.Compare(a.Nonce, b.Nonce) })
	}
	return found
}

// A suspect is a transaction that geth's nonces do not show in its pool.
type suspect struct {
	*entry
	verdict
}

// accountState is what a review has found out about an account.
type accountState struct {
	// The next nonce in the chain, in geth's pool, and with the transactions that the outbox will return to geth.
	used, pooled, gap uint64
	hasExpired        bool // geth has evicted the transactions that wait for an earlier nonce
	wasCleared        bool // geth's pool is empty
}

// A verdict says where a transaction is, and what the review does about it.
type verdict struct {
	dropReason                         string
	isNonceUsed, isWaiting, hasExpired bool
	isInPool, isFirst                  bool // isFirst: it is its account's next transaction
	isSuspect                          bool // it is looked for in geth
	mustExamine                        bool // it is run, to find out why no block takes it
}

// judge decides on a transaction, and changes nothing.
func judge(e *entry, account accountState, missingRole error, now time.Time) verdict {
	unchecked := now.Sub(e.checkedAt)
	switch {
	case e.Nonce < account.used:
		return verdict{isNonceUsed: true, isSuspect: e.Accepted != 0} // a copy needs no reason
	case missingRole != nil:
		return verdict{dropReason: missingRole.Error()}
	case e.Nonce >= account.pooled:
		v := verdict{isWaiting: e.Nonce > account.gap, hasExpired: account.hasExpired && e.WaitingSince != 0}
		v.isSuspect = account.wasCleared || unchecked > slowPause || unchecked > offerPause && !v.isWaiting
		return v
	}
	v := verdict{isInPool: true, isFirst: e.Nonce == account.used}
	v.mustExamine = v.isFirst && !e.firstAt.IsZero() && now.Sub(e.firstAt) > examineAfter && unchecked > slowPause
	return v
}

// apply changes an entry as a verdict says. The caller holds o.mu.
func (o *Outbox) apply(e *entry, v verdict) {
	switch {
	case v.dropReason != "":
		o.drop(e, v.dropReason)
	case v.isInPool:
		if o.setPooled(e); v.isFirst && e.firstAt.IsZero() {
			e.firstAt = time.Now()
		}
		if v.mustExamine {
			e.checkedAt = time.Now()
		}
	case !v.isNonceUsed:
		o.setUnpooled(e, v.isWaiting)
	case !v.isSuspect:
		o.remove(e)
	}
}

// reviewAccounts compares the transactions of an age with their accounts' nonces and roles; the age 0 is for a cleared pool. It
// reports whether it dropped a transaction that geth still has.
func (o *Outbox) reviewAccounts(ctx context.Context, age time.Duration) (hasDropped bool) {
	byAccount := o.byAccount(age)
	accounts := slices.Collect(maps.Keys(byAccount))
	// The pool's nonces come first, so that a transaction that gets into a block meanwhile does not count as lost.
	pooled, errs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, "pending")
	used, moreErrs := geth.CallEach[hexutil.Uint64](ctx, o.geth, "eth_getTransactionCount", accounts, "latest")
	if len(accounts) == 0 || cmp.Or(append(errs, moreErrs...)...) != nil || o.removeIncluded(ctx, "latest") != nil {
		return false
	}
	var suspects []suspect
	inPool, examined := 0, 0
	for i, account := range accounts {
		state := accountState{used: uint64(used[i]), pooled: uint64(max(pooled[i], used[i])), wasCleared: age == 0}
		state.gap = o.skipKept(account, state.pooled)
		inPool += int(state.pooled - state.used)
		for _, e := range byAccount[account] {
			var missingRole error
			if e.Nonce >= state.used {
				if missing := o.Roles.Missing(ctx, account, e.call); missing != nil { // revoked, or from a peer that does not filter
					missingRole = missing
				}
			}
			// geth evicts all waiting transactions of an account at once (core/txpool/legacypool/queue.go, evictList).
			state.hasExpired = state.hasExpired || missingRole == nil && e.Nonce >= state.pooled && o.hasExpired(e)
			v := judge(e, state, missingRole, time.Now())
			if v.mustExamine = v.mustExamine && examined < maxExamined; v.mustExamine {
				examined++
				if tx, err := e.decode(); err == nil {
					v.dropReason = o.whyNoBlockTakes(ctx, tx, account)
				}
			}
			o.update(e.Hash, func(kept *entry) {
				if o.apply(kept, v); v.isSuspect {
					suspects = append(suspects, suspect{e, v})
				}
			})
			hasDropped = hasDropped || v.dropReason != ""
		}
	}
	if reaches(inPool, o.Pool.Pending) { // copies would push the node's own transactions out of the pool
		suspects = slices.DeleteFunc(suspects, func(s suspect) bool { return s.Accepted == 0 })
	}
	o.settle(ctx, suspects)
	return hasDropped
}

// settle looks for transactions in geth. It ends those whose nonces are used, and returns the lost ones to geth unless they have
// expired: their sender has given them up, and may use the missing nonce at any later time.
func (o *Outbox) settle(ctx context.Context, suspects []suspect) {
	hashes := make([]common.Hash, len(suspects))
	for i, s := range suspects {
		hashes[i] = s.Hash
	}
	var lost []suspect
	var raws []hexutil.Bytes
	found, errs := o.lookUp(ctx, hashes)
	for i, s := range suspects {
		o.update(s.Hash, func(e *entry) {
			switch e.checkedAt = time.Now(); {
			case found[i] != nil && found[i].BlockNumber != nil:
				o.remove(e)
			case s.isNonceUsed && errs[i] == nil:
				o.drop(e, fmt.Sprintf("another transaction with the nonce %d is in a block", e.Nonce))
			case s.isNonceUsed || !isMissing(found[i], errs[i]):
			case s.hasExpired:
				o.drop(e, fmt.Sprintf("it waited for %v for a transaction with an earlier nonce", o.Lifetime))
			case e.size() == 0:
				o.drop(e, "the node kept no copy of it")
			default:
				lost = append(lost, s)
			}
		})
	}
	for _, s := range lost {
		raws = append(raws, s.encode())
	}
	taken := 0
	_, errs = geth.CallEach[common.Hash](ctx, o.geth, "eth_sendRawTransaction", raws)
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
	switch refusal, isRefused := err.(*jsonrpc.Error); {
	case !isRefused:
		e.refusal, e.refusedAt = "", time.Time{}
	case isWaiting || geth.IsNonceTaken(err) || geth.IsInFlightLimit(err) || geth.IsPoolFull(err):
		e.refusal, e.refusedAt = refusal.Message, time.Time{}
	case e.refusedAt.IsZero():
		e.refusal, e.refusedAt = refusal.Message, time.Now()
	case time.Since(e.refusedAt) > refusedFor:
		o.drop(e, "geth no longer accepts it: "+refusal.Message)
	}
}

// A report is geth's description of a transaction that is in its pool or in a block.
type report struct {
	From        common.Address
	Nonce       hexutil.Uint64
	BlockNumber *hexutil.Uint64
	GasPrice    *hexutil.Big // the fee cap, while it is in no block
}

// lookUp asks geth for transactions, before they are sent again: geth would log a warning for each that it gets twice.
func (o *Outbox) lookUp(ctx context.Context, hashes []common.Hash) ([]*report, []error) {
	return geth.CallEach[*report](ctx, o.geth, "eth_getTransactionByHash", hashes)
}

// isMissing reports whether a result of lookUp shows that geth's pool lacks the transaction.
func isMissing(found *report, err error) bool {
	_, isIndexing := err.(*jsonrpc.Error) // geth gives this error only after it has looked into its pool
	return isIndexing || err == nil && found == nil
}
