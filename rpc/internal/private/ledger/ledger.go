package ledger

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Ledger is the private state up to the last block that has run. Only the Executor changes it.
type Ledger struct {
	Store    *statedb.Store
	Journal  *statedb.Journal
	unopened statedb.Unopened
	identity func() *tm.Identity // the last one that the transaction manager has given
	Registry statedb.Registry
	running  sync.Mutex // held while a block runs, so that this node does not vote to void a step that is running

	RecoveryWait   func() time.Duration // returns defaultRecoveryWait; a test can replace it for its own nodes
	ComparisonWait time.Duration        // likewise for defaultComparisonWait

	callers       *lru.Cache[common.Address, bool]    // whether a contract's code can reach other contracts
	noticed       *lru.Cache[common.Hash, noticeText] // by the transaction of a notice
	readingGroups sync.Map                            // hashes of the groups that are known to have such a contract

	lock sync.RWMutex // guards the fields below, and is held while blocks are undone
	Head statedb.Head
	statedb.Directory
	waits
	present  uint64        // geth's latest block
	synced   bool          // see Status.Syncing
	problem  error         // why no block runs
	moved    chan struct{} // closed when any of these changes, or the recovery
	caughtUp uint64        // grows with each change after which the node is not behind; see WatchCatchUp

	checked    uint64                     // last block whose results have been compared with the journal
	lastServed statedb.Head               // by the journal
	differing  map[common.Hash]difference // the groups that the guard has stopped
	keyLosses  []statedb.KeyLoss

	decoding sync.Mutex // guards decoded, which readers change
	decoded  lru.BasicLRU[uint64, blockResults]
}

// maxDecodedBlocks is the number of blocks whose receipts stay in memory.
const maxDecodedBlocks = 8

func OpenLedger(path string, secret []byte) (*Ledger, error) {
	store, err := statedb.OpenStore(path, secret, statedb.StateCache)
	if err != nil {
		return nil, err
	}
	journal, err := statedb.OpenJournal(path+statedb.JournalSuffix, secret, store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	l := &Ledger{
		Journal: journal, differing: map[common.Hash]difference{}, Store: store, moved: make(chan struct{}), decoded: lru.NewBasicLRU[uint64, blockResults](maxDecodedBlocks),
		noticed: lru.NewCache[common.Hash, noticeText](statedb.MaxNotices),
		callers: lru.NewCache[common.Address, bool](maxCachedCallers), RecoveryWait: func() time.Duration { return defaultRecoveryWait },
		ComparisonWait: defaultComparisonWait,
	}
	if l.Head, err = store.Head(); err == nil {
		l.Directory, err = store.Directory()
	}
	if err == nil {
		l.checked, err = store.Checked()
	}
	if err = errors.Join(err, l.unopened.Load(store), l.Registry.Load(store), l.loadHolds(), l.loadKeyLosses()); err != nil {
		return nil, errors.Join(err, l.CloseStores())
	}
	return l, nil
}

func (l *Ledger) CloseStores() error { return errors.Join(l.Store.Close(), l.Journal.Close()) }

// Block returns the last block that has run.
func (l *Ledger) Block() uint64 {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.Head.Number
}

// heights returns how far the node has got. The caller of this and the next two methods holds the lock.
func (l *Ledger) heights() heights {
	return heights{run: l.Head.Number, had: max(l.Head.Scanned, l.lastServed.Number), checked: l.checked, inGeth: l.present, isSynced: l.synced}
}

func (l *Ledger) hasRun(block uint64) bool { return l.heights().hasRun(block) }

func (l *Ledger) needed(block uint64) uint64 { return max(block, l.heights().had) }

// Reached returns the highest block that the node has run or served. geth has fewer while its chain is repaired.
func (l *Ledger) Reached() uint64 {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.needed(l.Head.Number)
}

// WatchCatchUp returns a function that reports whether the node has caught up since, even for a moment. That is never so unless it
// now lacks blocks that it had before, as during a repair.
func (l *Ledger) WatchCatchUp() (hasCaughtUp func() bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	if l.hasRun(0) {
		return func() bool { return false }
	}
	before := l.caughtUp
	return func() bool {
		l.lock.RLock()
		defer l.lock.RUnlock()
		return l.caughtUp != before || l.hasRun(0)
	}
}

// Moved returns a channel that is closed at the ledger's next change.
func (l *Ledger) Moved() <-chan struct{} {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.moved
}

// wakeWaiters closes that channel. The caller holds the lock.
func (l *Ledger) wakeWaiters() {
	if l.hasRun(0) {
		l.caughtUp++
	}
	close(l.moved)
	l.moved = make(chan struct{})
}

// Await waits until a change of the ledger makes a condition true. It returns false if ctx ends first.
func (l *Ledger) Await(ctx context.Context, isSo func() bool) bool {
	for {
		moved := l.Moved()
		if isSo() {
			return true
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return false
		}
	}
}

// At returns the private state after a block. It is a snapshot, valid until done is called.
func (l *Ledger) At(block uint64) (then *statedb.State, done func() error, err error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	if block > l.Head.Number {
		return nil, nil, errNotRun(block)
	}
	then, done = l.Store.FrozenAt(block)
	return then, done, nil
}

// LatestState is like At, for the last block that has run.
func (l *Ledger) LatestState() (state *statedb.State, done func() error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.Store.FrozenAt(l.Head.Number)
}

// Contract returns the parties of a private contract that this node has.
func (l *Ledger) Contract(a common.Address) (parties []string, isPrivate bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	parties, isPrivate = l.Contracts[a]
	return parties, isPrivate
}

func (l *Ledger) IsPrivate(a common.Address) bool {
	_, isPrivate := l.Contract(a)
	return isPrivate
}

// WritableParties returns the parties of a contract that this node is still a party of.
func (l *Ledger) WritableParties(contract common.Address) ([]string, error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	parties, ok := l.Contracts[contract]
	if !ok {
		return nil, statedb.NotPrivate(contract)
	}
	if l.Left[contract] {
		return nil, fmt.Errorf("this node is no longer a party of %v, which is now private to %s: it can only read the state "+
			"that it had when it was removed", contract, tm.JoinWithAnd(parties))
	}
	return parties, nil
}

// ProposalAt returns the proposal at an address, or nil.
func (l *Ledger) ProposalAt(address *common.Address) *wire.Proposal {
	if address == nil {
		return nil
	}
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.Extensions[*address]
}

// HasOtherGroups reports whether this node may have a contract with other parties than these.
func (l *Ledger) HasOtherGroups(parties []string) bool {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return len(l.Groups) > 1 || len(l.Groups) == 1 && l.Groups[wire.PartiesHash(parties)] == nil
}

// Mandatory returns the parties that cannot be removed from a private contract.
func (l *Ledger) Mandatory(a common.Address) []string {
	state, done := l.LatestState()
	defer done()
	if contract, err := state.Account(a); err == nil && contract != nil {
		return contract.MandatoryParties()
	}
	return nil
}

// Marker returns the hash under which the chain has a transaction that its signer knows by another hash: a signed
// transaction that used its nonce, or a transaction that was signed with v 37 or 38.
func (l *Ledger) Marker(alias common.Hash) (common.Hash, bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.Store.MarkerOf(alias, l.Head.Number)
}

// blockResults is the decoded record of a block.
type blockResults struct {
	receipts map[common.Hash]*wire.Receipt // by their markers' hashes
	waiting  []statedb.Waiting
}

func errNotRun(block uint64) error {
	return refusal(ReasonSyncing, "the private transactions of block %d have not run yet", block)
}

// resultsOf returns the results of a block. The store has them in one value and clients ask for one after the other, so they
// stay decoded until the head moves. The caller holds the lock for reading.
func (l *Ledger) resultsOf(block uint64) (blockResults, error) {
	if block > l.Head.Number {
		return blockResults{}, errNotRun(block)
	}
	l.decoding.Lock()
	defer l.decoding.Unlock()
	if results, isKnown := l.decoded.Get(block); isKnown {
		return results, nil
	}
	found, err := l.Store.ResultsOf(block)
	if err != nil {
		return blockResults{}, err
	}
	found.Block(block, false)
	results := blockResults{make(map[common.Hash]*wire.Receipt, len(found.Receipts)), found.Waiting}
	for _, receipt := range found.Receipts {
		results.receipts[receipt.Transaction] = receipt
	}
	l.decoded.Add(block, results)
	return results, nil
}

// AllParties returns the keys of all that are or were parties of this node's contracts.
func (l *Ledger) AllParties() []string {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return wire.Union(slices.Collect(maps.Values(l.Groups))...)
}

// Size returns the number of a group's contracts.
func (l *Ledger) Size(group common.Hash) int {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.Sizes[group]
}

// GroupFacts returns the number of contracts that have exactly some parties, and whether their results are final.
func (l *Ledger) GroupFacts(parties []string) (contracts int, isFinal bool) {
	group := wire.PartiesHash(parties)
	return l.Size(group), l.Registry.Standing(group).IsFinal()
}
