package private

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

	"quorumkit.invalid/rpc/internal/tm"
)

// ledger is the private state up to the last block that has run. Only the Executor changes it.
type ledger struct {
	store    *store
	journal  *journal
	unopened unopened
	registry registry
	running  sync.Mutex // held while a block runs, so that this node does not vote to void a step that is running

	recoveryWait func() time.Duration // returns defaultRecoveryWait; a test can replace it for its own nodes

	callers       *lru.Cache[common.Address, bool] // whether a contract's code can reach other contracts
	readingGroups sync.Map                         // hashes of the groups that are known to have such a contract

	lock sync.RWMutex // guards the fields below, and is held while blocks are undone
	head head
	directory
	holds    holds
	changing waitingChanges
	present  uint64        // geth's latest block
	synced   bool          // see Status.Syncing
	problem  error         // why no block runs
	moved    chan struct{} // closed when any of these changes, or the recovery

	checked    uint64                 // last block whose results have been compared with the journal
	lastServed head                   // by the journal
	differing  map[common.Hash]uint64 // the groups that the guard has stopped, with the first block that differs

	decoding sync.Mutex // guards decoded, which readers change
	decoded  lru.BasicLRU[uint64, blockResults]
}

// maxDecodedBlocks is the number of blocks whose receipts stay in memory.
const maxDecodedBlocks = 8

func openLedger(path string, secret []byte) (*ledger, error) {
	store, err := openStore(path, secret, stateCache)
	if err != nil {
		return nil, err
	}
	journal, err := openJournal(path+journalSuffix, secret, store)
	if err != nil {
		return nil, errors.Join(err, store.close())
	}
	l := &ledger{
		journal: journal, differing: map[common.Hash]uint64{}, store: store, moved: make(chan struct{}), decoded: lru.NewBasicLRU[uint64, blockResults](maxDecodedBlocks),
		callers: lru.NewCache[common.Address, bool](maxCachedCallers), recoveryWait: func() time.Duration { return defaultRecoveryWait },
	}
	if _, err = store.load(key(headKey), &l.head); err == nil {
		l.directory, err = store.directory()
	}
	_, checkedErr := store.load(key(checkedKey), &l.checked)
	if err = errors.Join(err, checkedErr, l.unopened.load(store.db), l.registry.load(store.db), l.loadHolds()); err != nil {
		return nil, errors.Join(err, l.close())
	}
	return l, nil
}

func (l *ledger) close() error { return errors.Join(l.store.close(), l.journal.close()) }

// Block returns the last block that has run.
func (l *ledger) Block() uint64 {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.head.Number
}

// hasRun reports whether a block has run, and so have all that had run before blocks were undone or a store was repaired: a later
// block may have a decision about an earlier one, and no answer may go back in time. The caller holds the lock.
func (l *ledger) hasRun(block uint64) bool {
	return l.synced && min(l.checked, l.present) >= l.needed(block)
}

func (l *ledger) needed(block uint64) uint64 { return max(block, l.head.Scanned, l.lastServed.Number) }

// Moved returns a channel that is closed at the ledger's next change.
func (l *ledger) Moved() <-chan struct{} {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.moved
}

// wakeWaiters closes that channel. The caller holds the lock.
func (l *ledger) wakeWaiters() {
	close(l.moved)
	l.moved = make(chan struct{})
}

// await waits until a change of the ledger makes a condition true. It returns false if ctx ends first.
func (l *ledger) await(ctx context.Context, isSo func() bool) bool {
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

// at returns the private state after a block. It is a snapshot, valid until done is called.
func (l *ledger) at(block uint64) (then *privateState, done func() error, err error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	if block > l.head.Number {
		return nil, nil, errNotRun(block)
	}
	snapshot := l.store.db.NewSnapshot()
	return newState(snapshot, block), snapshot.Close, nil
}

// latestState is like at, for the last block that has run.
func (l *ledger) latestState() (state *privateState, done func() error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	snapshot := l.store.db.NewSnapshot()
	return newState(snapshot, l.head.Number), snapshot.Close
}

// Contract returns the parties of a private contract that this node has.
func (l *ledger) Contract(a common.Address) (parties []string, isPrivate bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	parties, isPrivate = l.contracts[a]
	return parties, isPrivate
}

func (l *ledger) isPrivate(a common.Address) bool {
	_, isPrivate := l.Contract(a)
	return isPrivate
}

// writableParties returns the parties of a contract that this node is still a party of.
func (l *ledger) writableParties(contract common.Address) ([]string, error) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	parties, ok := l.contracts[contract]
	if !ok {
		return nil, notPrivate(contract)
	}
	if l.left[contract] {
		return nil, fmt.Errorf("this node is no longer a party of %v, which is now private to %s: it can only read the state "+
			"that it had when it was removed", contract, tm.JoinWithAnd(parties))
	}
	return parties, nil
}

// proposalAt returns the proposal at an address, or nil.
func (l *ledger) proposalAt(address *common.Address) *proposal {
	if address == nil {
		return nil
	}
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.extensions[*address]
}

// hasOtherGroups reports whether this node may have a contract with other parties than these.
func (l *ledger) hasOtherGroups(parties []string) bool {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return len(l.groups) > 1 || len(l.groups) == 1 && l.groups[partiesHash(parties)] == nil
}

// Mandatory returns the parties that cannot be removed from a private contract.
func (l *ledger) Mandatory(a common.Address) []string {
	state, done := l.latestState()
	defer done()
	if contract, err := state.account(a); err == nil && contract != nil {
		return contract.mandatory()
	}
	return nil
}

// Marker returns the hash under which the chain has a transaction that its signer knows by another hash: a signed
// transaction that used its nonce, or a transaction that was signed with v 37 or 38.
func (l *ledger) Marker(alias common.Hash) (common.Hash, bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	value, err := readAt(l.store.db, key(aliasKey, alias[:]), l.head.Number)
	return common.BytesToHash(value), err == nil && len(value) > 0
}

// blockResults is the decoded record of a block.
type blockResults struct {
	receipts map[common.Hash]*Receipt // by their markers' hashes
	waiting  []waiting
}

func errNotRun(block uint64) error {
	return refusal(ReasonSyncing, "the private transactions of block %d have not run yet", block)
}

// resultsOf returns the results of a block. The store has them in one value and clients ask for one after the other, so they
// stay decoded until the head moves. The caller holds the lock for reading.
func (l *ledger) resultsOf(block uint64) (blockResults, error) {
	if block > l.head.Number {
		return blockResults{}, errNotRun(block)
	}
	l.decoding.Lock()
	defer l.decoding.Unlock()
	if results, isKnown := l.decoded.Get(block); isKnown {
		return results, nil
	}
	var found record
	if _, err := l.store.load(key(blockKey, number(block)), &found); err != nil {
		return blockResults{}, err
	}
	found.block(block, false)
	results := blockResults{make(map[common.Hash]*Receipt, len(found.Receipts)), found.Waiting}
	for _, receipt := range found.Receipts {
		results.receipts[receipt.Transaction] = receipt
	}
	l.decoded.Add(block, results)
	return results, nil
}

// allParties returns the keys of all that are or were parties of this node's contracts.
func (l *ledger) allParties() []string {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return union(slices.Collect(maps.Values(l.groups))...)
}

// size returns the number of a group's contracts.
func (l *ledger) size(group common.Hash) int {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.sizes[group]
}

// GroupFacts returns the number of contracts that have exactly some parties, and whether their results are final.
func (l *ledger) GroupFacts(parties []string) (contracts int, isFinal bool) {
	group := partiesHash(parties)
	return l.size(group), l.registry.standing(group).isFinal()
}
