package ledger

import (
	"cmp"
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// syncedWithin is the number of blocks that may still have to run when a node ends syncing. Requests wait for them.
const syncedWithin = 20

// Executor follows the chain, and runs its private transactions. It is safe for concurrent use.
type Executor struct {
	*Ledger
	Chain            *evm.Chain
	geth             *rpc.Client
	Manager          *tm.Client
	Agreement        *Agreement    // must be called without the ledger's lock
	OnDecision       func()        // called after a block that may make a decision or a handover due
	wake             chan struct{} // of Follow
	isCurrent        atomic.Bool   // the node has had the payloads of all members that answer, since Follow last looked
	isEndingUntagged atomic.Bool   // nothing needs payloads without tags, and the node waits for the last ones
	isResuming       atomic.Bool   // see IsResuming
	always           []string      // see Settings
	ExcludesEarlier  func() bool   // see Settings
	NewKeyFile       string        // see Settings

	// Only Follow uses these fields.
	tip            statedb.Head  // the highest block that the store may have anything of; undoing keeps it, unless the chain is replaced
	arrived        *uint64       // cursor of the arrivals
	savedCursor    uint64        // the same in the store, where it moves once the late blocks have run
	late           []uint64      // blocks that have yet to run again for those arrivals, in order
	hasRevisited   bool          // one of them has run since resuming last began
	arriving       chan arrivals // the answer to the open request for arrivals, if any
	saved          time.Time     // when the head was last saved
	compared       time.Time     // when the parties were last asked for missing payloads
	resumeFrom     uint64        // first block whose waiting steps may be able to run, or 0
	UntaggedNeeded time.Time     // when payloads without tags were last needed
	served         uint64        // see noteServed
	alwaysSince    uint64        // see loadAlwaysSince

	// The ledger's lock guards these fields too.
	due          []uint64 // blocks for Revisit
	subscribers  map[chan statedb.Block]bool
	acknowledged map[common.Hash]bool // groups that the guard has stopped, and that are to go on
}

// SetProblem records why no block runs.
func (x *Executor) SetProblem(problem error) {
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

// noteCurrent is called while the node has the payloads of all members that answer.
func (x *Executor) noteCurrent() {
	if x.IsSyncing() {
		x.isCurrent.Store(true)
		Wake(x.wake)
	}
}

// serveUpToHead lets the gate serve the blocks that have run, and ends syncing, unless the node is still behind.
func (x *Executor) serveUpToHead(ctx context.Context) error {
	if isCurrent := x.isCurrent.Swap(false); !x.synced && !isCurrent || min(x.Head.Number, x.present) < x.needed(0) {
		return nil
	}
	if !x.synced {
		if latest, err := x.Chain.Height(ctx); err != nil || x.Head.Number+syncedWithin < latest {
			return err
		}
	}
	if err := x.checkUpToHead(ctx); err != nil || x.synced {
		return err
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	x.synced = true
	x.wakeWaiters()
	return nil
}

// Wait returns once the block has run and the node is not syncing.
func (x *Executor) Wait(ctx context.Context, block uint64) error {
	hasRun := func() bool {
		x.lock.RLock()
		defer x.lock.RUnlock()
		return x.hasRun(block)
	}
	if !x.Await(ctx, hasRun) {
		return ctx.Err()
	}
	return nil
}

// Blocks returns the blocks that run from now on, until ctx ends. Blocks are dropped while the receiver is 1,024 behind.
func (x *Executor) Blocks(ctx context.Context) <-chan statedb.Block {
	blocks := make(chan statedb.Block, 1024)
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

// publish sends a block to the subscribers, with those of its results that can change. The caller holds the lock.
func (x *Executor) publish(b statedb.Block) {
	b = b.With(func(receipt *wire.Receipt) bool {
		return len(x.subscribers) > 0 && len(receipt.Logs) > 0 &&
			!x.Registry.Standing(cmp.Or(receipt.Group, wire.PartiesHash(x.Contracts[receipt.Logs[0].Address]))).IsFinal()
	})
	for subscriber := range x.subscribers {
		select {
		case subscriber <- b:
		default:
		}
	}
}

// setHead moves the head, which ends the problem that held it up. The caller holds the lock.
func (x *Executor) setHead(to statedb.Head, latest *types.Header) {
	x.Head, x.problem = to, nil
	x.Chain.Latest.Store(latest)
	x.decoded.Purge() // blocks may have been undone
	x.wakeWaiters()
}

// rollBack undoes the blocks after the given one.
func (x *Executor) rollBack(block uint64, isNewChain bool) error {
	if isNewChain {
		// Undo before the decisions are forgotten: a process that is killed between the two does both again.
		kept, err := x.lastUndecided(block)
		if err == nil {
			block, err = kept, x.undoFrom(kept+1)
		}
		if err != nil {
			return err
		}
		if err := x.forgetDecisions(block); err != nil {
			return evm.Fatal{Cause: err} // the registry may differ from the store
		}
	}
	changed, err := x.undo(block, isNewChain)
	if err == nil {
		x.Agreement.undone(block, changed)
	}
	return err
}

// undo is the part of rollBack that changes the ledger. It returns the contracts that have changed.
func (x *Executor) undo(block uint64, isNewChain bool) ([]common.Address, error) {
	x.lock.Lock()
	defer x.lock.Unlock()
	var undone []statedb.Block
	if len(x.subscribers) > 0 {
		err := x.Store.RecordsBackFrom(x.Head.Number, func(number uint64, found *statedb.StoredBlock) (bool, error) {
			if number > block {
				undone = append(undone, found.Block(number, true))
			}
			return number > block, nil
		})
		if err != nil {
			return nil, err
		}
	}
	to, changed, err := x.Store.Undo(x.Head, block, isNewChain)
	if err != nil && to != x.Head {
		return nil, evm.Fatal{Cause: err} // some blocks are undone, so the cache is ahead of the store
	} else if err != nil {
		return nil, err
	}
	state := x.Store.StateAt(block)
	for _, contract := range changed {
		if err := x.Directory.Update(state, contract); err != nil {
			return nil, evm.Fatal{Cause: err} // the cache is ahead of the store
		}
	}
	if err := x.loadHolds(); err != nil {
		return nil, evm.Fatal{Cause: err}
	}
	for _, each := range undone {
		x.publish(each)
	}
	x.checked = min(x.checked, block)
	maps.DeleteFunc(x.differing, func(_ common.Hash, first difference) bool { return first.block > block })
	x.synced = x.synced && block+syncedWithin >= x.Head.Number
	x.setHead(to, nil)
	return changed, nil
}
