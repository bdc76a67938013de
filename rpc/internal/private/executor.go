package private

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"
)

// firstLog is the index of a block's first private log. Public logs count from 0, so the indexes do not overlap.
const firstLog = 1 << 20

// syncedWithin is the number of blocks that may still have to run when a node ends syncing. Requests wait for them.
const syncedWithin = 20

// maxDecodedBlocks is the number of blocks whose receipts stay in memory.
const maxDecodedBlocks = 8

// Executor runs private transactions and answers questions about their contracts. It is safe for concurrent use.
type Executor struct {
	settings Settings
	geth     *rpc.Client
	manager  *manager
	store    *store
	arrived  *uint64       // cursor of the arrivals; only Run uses this and the next two fields
	arriving chan arrivals // the answer to the open request for arrivals, if any
	saved    time.Time     // when the head was last saved

	lock    sync.RWMutex        // guards this group of fields; only Run changes the head and the directory
	config  *params.ChainConfig // set before the first block runs
	head    head
	latest  *types.Header // of the head, if known
	present uint64        // geth's latest block
	synced  bool          // see Status.Syncing
	directory
	handing     chan struct{} // wakes handOver
	agreement   *agreement
	rerunFrom   uint64 // first block to run again, or 0
	problem     error
	moved       chan struct{} // closed when the head moves, or syncing ends
	subscribers map[chan Block]bool

	callers *lru.Cache[common.Address, bool]      // whether a contract's code can reach other contracts
	warned  *lru.Cache[common.Address, []Warning] // by proposal

	stagingLock sync.Mutex
	staged      *store // contracts to import; opened on first use

	decoding sync.Mutex // guards decoded, which readers change
	decoded  lru.BasicLRU[uint64, map[common.Hash]*Receipt]
}

// Open opens the store, and connects to geth. The node's transaction manager may still be starting.
func Open(settings Settings) (*Executor, error) {
	geth, err := rpc.DialOptions(context.Background(), settings.Geth)
	if err != nil {
		return nil, err
	}
	store, err := openStore(settings.Store)
	if err != nil {
		geth.Close()
		return nil, err
	}
	x := &Executor{
		settings: settings, geth: geth, manager: newManager(settings.Manager), store: store, agreement: newAgreement(),
		moved: make(chan struct{}), subscribers: map[chan Block]bool{}, handing: make(chan struct{}, 1),
		decoded: lru.NewBasicLRU[uint64, map[common.Hash]*Receipt](maxDecodedBlocks),
		callers: lru.NewCache[common.Address, bool](maxCachedCallers),
		warned:  lru.NewCache[common.Address, []Warning](maxCachedWarnings),
	}
	if _, err = store.load(key(headKey), &x.head); err == nil {
		x.directory, err = store.directory()
	}
	if err != nil {
		return nil, errors.Join(err, x.Close())
	}
	return x, nil
}

// Close closes the store. Run must have returned.
func (x *Executor) Close() error {
	x.geth.Close()
	if x.staged != nil {
		return errors.Join(x.staged.close(), x.store.close())
	}
	return x.store.close()
}

// Status returns the executor's progress and problems.
func (x *Executor) Status() Status {
	x.lock.RLock()
	defer x.lock.RUnlock()
	status := Status{Block: x.head.Number, Head: x.present, Contracts: len(x.contracts) - len(x.extensions), Stopped: x.stopped(nil)}
	status.Syncing = !x.synced
	status.Recovery = x.agreement.recovery.status()
	if x.problem != nil {
		status.Problem = x.problem.Error()
	}
	return status
}

// Block returns the last block that has run.
func (x *Executor) Block() uint64 {
	x.lock.RLock()
	defer x.lock.RUnlock()
	return x.head.Number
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
	var latest hexutil.Uint64
	if !x.IsSyncing() || x.geth.CallContext(ctx, &latest, "eth_blockNumber") != nil {
		return
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	x.synced = x.head.Number+syncedWithin >= uint64(latest)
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
	x.head, x.latest, x.problem = to, latest, nil
	x.decoded.Purge() // blocks may have been undone
	x.wakeWaiters()
	x.compare()
}

// rollBack undoes the blocks after the given one.
func (x *Executor) rollBack(block uint64, isNewChain bool) error {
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
			return err
		}
	}
	to, err := x.store.undo(x.head, block, isNewChain)
	if err != nil {
		return err
	}
	if x.directory, err = x.store.directory(); err != nil {
		return fatal{err} // the cache is ahead of the store
	}
	for _, each := range undone {
		x.publish(each)
	}
	for contract := range x.contracts {
		x.agreement.changed(contract)
	}
	x.reopen(block)
	x.synced = x.synced && block+syncedWithin >= x.head.Number
	x.setHead(to, nil)
	return nil
}
