package ledger

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/filler"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

const (
	pollInterval    = time.Second      // for late payloads, and for blocks if geth announces none
	saveInterval    = 10 * time.Second // between writes of the head; a killed process reads the later blocks again
	bundleSize      = 256 << 10        // bytes of blocks that are fetched together while catching up
	maxBundleBlocks = 32               // blocks in a bundle
)

// Follow runs new blocks until ctx ends, and calls onReady before the first. It returns only errors that a retry cannot fix.
func (x *Executor) Follow(ctx context.Context, onReady func()) error {
	isReady := false
	heads, subscription := make(chan *types.Header, 16), (*rpc.ClientSubscription)(nil)
	for ctx.Err() == nil {
		var err error
		hasMore := false
		if !isReady {
			if err = x.Connect(ctx); err == nil {
				isReady = true
				onReady()
			}
		}
		if isReady {
			hasMore, err = x.step(ctx)
		}
		x.SetProblem(err)
		if stop := (evm.Fatal{}); errors.As(err, &stop) {
			return stop.Cause
		}
		if err == nil && hasMore {
			continue
		}
		x.isResuming.Store(false)
		if subscription == nil {
			subscription, _ = x.geth.EthSubscribe(ctx, heads, "newHeads")
		}
		var ended <-chan error
		if subscription != nil {
			ended = subscription.Err()
		}
		select {
		case <-heads:
		case <-x.wake:
		case <-ended:
			subscription = nil
		case <-time.After(x.pause()):
		case <-ctx.Done():
		}
	}
	return nil
}

// step runs the new blocks, and then the old ones whose payloads have arrived. It reports whether more is due at once.
func (x *Executor) step(ctx context.Context) (hasMore bool, err error) {
	if err := x.Advance(ctx); errors.Is(err, errStartOver) {
		return true, nil
	} else if err != nil || x.present < x.tip.Number { // geth's blocks may then be another chain's
		return false, err
	}
	hasLate, err := x.rewind(ctx)
	if err == nil {
		hasMore, err = x.resume(ctx)
	}
	if err == nil {
		err = x.serveUpToHead(ctx)
	}
	if err == nil && !x.Journal.IsTagsOnly.Load() {
		_, err = x.noteUntaggedNeeded()
	}
	if err == nil {
		err = x.noteServed()
	}
	return hasLate || hasMore || x.Head.Number < x.present, err
}

// Connect checks that geth, the transaction manager and the store fit together.
func (x *Executor) Connect(ctx context.Context) error {
	config, err := evm.ReadChainRules(ctx, x.geth)
	if err != nil {
		return err
	}
	x.Registry.SetNetwork(config.ChainID)
	x.Chain.Config.Store(config)
	genesis, err := evm.HeaderAt(ctx, x.geth, 0)
	if err != nil {
		return err
	}
	if err = x.Store.Bind(genesis.Hash()); err != nil {
		return evm.Fatal{Cause: err}
	}
	hash := genesis.Hash()
	last, err := x.Journal.Bind(hash)
	if err != nil {
		return evm.Fatal{Cause: err}
	}
	x.lock.Lock()
	x.lastServed, x.checked = last, min(x.checked, last.Number, x.Head.Number)
	x.lock.Unlock()
	x.Chain.Genesis.Store(&hash)
	if err = x.Store.CompleteLogIndex(); err != nil {
		return err
	}
	if x.tip, err = x.Store.Tip(); err != nil {
		return err
	} else if x.tip.Number < x.Head.Number { // earlier releases store none
		x.tip = x.Head
	}
	if err = x.undoAfterBackup(ctx); err != nil {
		return err
	}
	if err = x.undoForNewKeys(ctx); err != nil {
		return err
	}
	filled, err := filler.LastOf(ctx, x.geth.CallContext)
	if err != nil {
		return fmt.Errorf("geth: %w", err)
	}
	x.lock.Lock()
	x.Head.Scanned = max(x.Head.Scanned, filled) // filler blocks have no transactions
	x.lock.Unlock()
	// This also declares the payload version, which other nodes need before they send.
	if _, err = x.Manager.Refresh(ctx, nil); err != nil {
		return err
	}
	x.served, err = x.Store.Served()
	if err = errors.Join(err, x.completeUntaggedIndex(ctx), x.noteHadUntagged(), x.loadAlwaysSince(ctx), x.endUntaggedForNewKey()); err != nil {
		return err
	}
	// Payloads that arrive from here on are noticed, even if their blocks are read before.
	if x.arrived, err = x.Store.Cursor(); err == nil && x.arrived == nil {
		var now uint64
		if now, _, err = x.Manager.Arrivals(ctx, nil); err == nil {
			x.arrived = &now
			err = x.Store.SaveCursor(now, true)
		}
	}
	if err == nil {
		x.savedCursor = *x.arrived
	}
	return err
}

// Advance runs all blocks up to the present one.
func (x *Executor) Advance(ctx context.Context) error {
	present, err := x.Chain.Height(ctx)
	if err != nil {
		return fmt.Errorf("geth: %w", err)
	}
	// geth may have come back to the tip's height on another chain. The gate opens at that height, so this comes first.
	if x.present < x.tip.Number && x.tip.Number <= present && x.tip.Hash != (common.Hash{}) {
		if isSame, err := x.isOnChain(ctx, x.tip.Number, x.tip.Hash); err != nil {
			return fmt.Errorf("geth: %w", err)
		} else if !isSame {
			return x.leaveFork(ctx, present)
		}
	}
	x.lock.Lock()
	x.present = present
	at := x.Head
	x.lock.Unlock()
	if x.tip.Number > present {
		return x.leaveFork(ctx, present)
	}
	ctx, cancel := context.WithCancel(ctx)
	bundles := x.prefetch(ctx, at, present)
	defer func() {
		cancel()
		for range bundles { // until nothing uses the store any more
		}
	}()
	for next := range bundles {
		if next.err != nil {
			return next.err
		}
		for _, b := range next.blocks {
			if !x.Head.IsBefore(b) {
				return x.leaveFork(ctx, present)
			}
			if err := x.runBlock(ctx, b, b.Number() == present); err != nil {
				return fmt.Errorf("block %d: %w", b.Number(), err)
			}
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	// The skipped blocks have nothing for this node.
	if at := x.Head; at.Number < min(at.Scanned, present) {
		x.lock.Lock()
		x.setHead(statedb.Head{Number: min(at.Scanned, present), Scanned: at.Scanned}, nil)
		x.lock.Unlock()
		x.Agreement.blockRan(nil)
	}
	return nil
}

func (x *Executor) setTip(number uint64, hash common.Hash) error {
	x.tip = statedb.Head{Number: number, Hash: hash}
	return x.Store.SaveTip(x.tip)
}

// fetched holds blocks in order, or an error.
type fetched struct {
	blocks []*statedb.Fetched
	err    error
}

// prefetch fetches the next blocks to run while earlier blocks are running.
func (x *Executor) prefetch(ctx context.Context, at statedb.Head, until uint64) <-chan fetched {
	bundles := make(chan fetched, 1)
	give := func(next fetched) bool {
		select {
		case bundles <- next:
			return true
		case <-ctx.Done():
			return false
		}
	}
	go func() {
		defer close(bundles)
		count := 1
		for {
			var numbers []uint64
			for len(numbers) < count {
				next, err := x.Store.Next(at)
				if err != nil {
					give(fetched{err: err})
					return
				}
				if next > until {
					break
				}
				numbers = append(numbers, next)
				at = statedb.Head{Number: next, Scanned: max(next, at.Scanned)}
			}
			if len(numbers) == 0 {
				return
			}
			blocks, err := x.Chain.Fetch(ctx, numbers)
			if !give(fetched{blocks, err}) || err != nil {
				return
			}
			size := 1
			for _, each := range blocks {
				size += each.Size
			}
			count = min(max(1, count*bundleSize/size), 2*count, maxBundleBlocks)
		}
	}()
	return bundles
}

// isOnChain reports whether geth's block with a number has a hash. Otherwise the chain has been replaced.
func (x *Executor) isOnChain(ctx context.Context, block uint64, hash common.Hash) (bool, error) {
	header, err := evm.HeaderAt(ctx, x.geth, block)
	return err == nil && header.Hash() == hash, err
}

// leaveFork rolls back to the last block with private transactions that is on geth's chain.
func (x *Executor) leaveFork(ctx context.Context, present uint64) error {
	isLatest, last := true, uint64(0)
	err := x.Store.RecordsBackFrom(min(x.Head.Number, present), func(block uint64, found *statedb.StoredBlock) (bool, error) {
		if isSame, err := x.isOnChain(ctx, block, found.Hash); isSame || err != nil {
			last = block
			return false, err
		}
		isLatest = false
		return true, nil
	})
	if err != nil || isLatest && x.tip.Number > present {
		return err // geth is behind, as after a crash, on the same chain
	}
	header, err := evm.HeaderAt(ctx, x.geth, last)
	if err != nil {
		return err
	}
	return x.leaveChainAfter(ctx, header.Hash())
}
