package private

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// firstLog is the index of a block's first private log. Public logs count from 0, so the indexes do not overlap.
const firstLog = 1 << 20

// syncedWithin is the number of blocks that may still have to run when a node ends syncing. Requests wait for them.
const syncedWithin = 20

// Executor follows the chain, and runs its private transactions. It is safe for concurrent use.
type Executor struct {
	*ledger
	chain      *chain
	geth       *rpc.Client
	manager    *tm.Client
	agreement  observer
	onApproved func() // called after a block in which a change of parties got its last approval
	path       string // of the store

	arrived  *uint64       // cursor of the arrivals; only follow uses this and the next two fields
	arriving chan arrivals // the answer to the open request for arrivals, if any
	saved    time.Time     // when the head was last saved

	// The ledger's lock guards these fields too.
	present     uint64 // geth's latest block
	synced      bool   // see Status.Syncing
	rerunFrom   uint64 // first block to run again, or 0
	problem     error
	moved       chan struct{} // closed when the head moves, or syncing ends
	subscribers map[chan Block]bool
}

// observer is the part of the agreement that the executor reports to and asks. The caller must not hold the ledger's lock.
type observer interface {
	blockRan(changed []common.Address)
	undone(after uint64, changed []common.Address)
	allStopped() []Stopped
	recoveryStatus() Recovery
}

// Status returns the executor's progress and problems.
func (x *Executor) Status() Status {
	status := Status{Recovery: x.agreement.recoveryStatus(), Stopped: x.agreement.allStopped()}
	x.lock.RLock()
	defer x.lock.RUnlock()
	status.Block, status.Head, status.Syncing = x.head.Number, x.present, !x.synced
	status.Contracts = len(x.contracts) - len(x.extensions)
	if x.problem != nil {
		status.Problem = x.problem.Error()
	}
	return status
}

// setProblem records why no block runs.
func (x *Executor) setProblem(problem error) {
	x.lock.Lock()
	defer x.lock.Unlock()
	x.problem = problem
}

// IsSyncing reports whether the node may not know all its contracts; see Status.Syncing.
func (x *Executor) IsSyncing() bool {
	x.lock.RLock()
	defer x.lock.RUnlock()
	return !x.synced
}

// IsCurrent reports whether the node has run all blocks that it has seen, and so knows all its contracts.
func (x *Executor) IsCurrent() bool {
	x.lock.RLock()
	defer x.lock.RUnlock()
	return x.synced && x.head.Number >= x.present
}

// endSyncing is called while the node has the payloads of all members that answer. It ends syncing if the chain has run too.
func (x *Executor) endSyncing(ctx context.Context) {
	if !x.IsSyncing() {
		return
	}
	latest, err := x.chain.height(ctx)
	x.lock.Lock()
	defer x.lock.Unlock()
	x.synced = err == nil && x.head.Number+syncedWithin >= latest
	x.wakeWaiters()
}

// wakeWaiters makes the callers of Wait look again. The caller holds the lock.
func (x *Executor) wakeWaiters() {
	close(x.moved)
	x.moved = make(chan struct{})
}

// Wait returns once the block has run and the node is not syncing.
func (x *Executor) Wait(ctx context.Context, block uint64) error {
	for {
		x.lock.RLock()
		hasRun, moved := x.synced && x.head.Number >= block, x.moved
		x.lock.RUnlock()
		if hasRun {
			return nil
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Blocks returns the blocks that run from now on, until ctx ends. Blocks are dropped while the receiver is 1,024 behind.
func (x *Executor) Blocks(ctx context.Context) <-chan Block {
	blocks := make(chan Block, 1024)
	x.lock.Lock()
	defer x.lock.Unlock()
	x.subscribers[blocks] = true
	context.AfterFunc(ctx, func() {
		x.lock.Lock()
		defer x.lock.Unlock()
		delete(x.subscribers, blocks)
		close(blocks)
	})
	return blocks
}

// publish sends a block to the subscribers. The caller holds the lock.
func (x *Executor) publish(b Block) {
	for subscriber := range x.subscribers {
		select {
		case subscriber <- b:
		default:
		}
	}
}

// setHead moves the head, which ends the problem that held it up. The caller holds the lock.
func (x *Executor) setHead(to head, latest *types.Header) {
	x.head, x.problem = to, nil
	x.chain.latest.Store(latest)
	x.decoded.Purge() // blocks may have been undone
	x.wakeWaiters()
}

// rollBack undoes the blocks after the given one.
func (x *Executor) rollBack(block uint64, isNewChain bool) error {
	changed, err := x.undo(block, isNewChain)
	if err == nil {
		x.agreement.undone(block, changed)
	}
	return err
}

// undo is the part of rollBack that changes the ledger. It returns the contracts that have changed.
func (x *Executor) undo(block uint64, isNewChain bool) ([]common.Address, error) {
	x.lock.Lock()
	defer x.lock.Unlock()
	var undone []Block
	if len(x.subscribers) > 0 {
		err := x.store.records(x.head.Number, func(number uint64, found *record) (bool, error) {
			if number > block {
				undone = append(undone, found.block(number, true))
			}
			return number > block, nil
		})
		if err != nil {
			return nil, err
		}
	}
	to, changed, err := x.store.undo(x.head, block, isNewChain)
	if err != nil && to != x.head {
		return nil, fatal{err} // some blocks are undone, so the cache is ahead of the store
	} else if err != nil {
		return nil, err
	}
	state := newState(x.store.db, block)
	for _, contract := range changed {
		if err := x.directory.update(state, contract); err != nil {
			return nil, fatal{err} // the cache is ahead of the store
		}
	}
	for _, each := range undone {
		x.publish(each)
	}
	x.synced = x.synced && block+syncedWithin >= x.head.Number
	x.setHead(to, nil)
	return changed, nil
}
