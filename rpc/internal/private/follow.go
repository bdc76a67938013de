package private

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/filler"
)

const (
	pollInterval    = time.Second      // for late payloads, and for blocks if geth announces none
	saveInterval    = 10 * time.Second // between writes of the head; a killed process reads the later blocks again
	bundleSize      = 256 << 10        // bytes of blocks that are fetched together while catching up
	maxBundleBlocks = 32               // blocks in a bundle
)

// fatal is an error that a retry cannot fix.
type fatal struct{ error }

// follow runs new blocks until ctx ends, and calls onReady before the first. It returns only errors that a retry cannot fix.
func (x *Executor) follow(ctx context.Context, onReady func()) error {
	isReady := false
	heads, subscription := make(chan *types.Header, 16), (*rpc.ClientSubscription)(nil)
	for ctx.Err() == nil {
		var err error
		hasMore := false
		if !isReady {
			if err = x.prepare(ctx); err == nil {
				isReady = true
				onReady()
			}
		}
		if isReady {
			hasMore, err = x.step(ctx)
		}
		x.setProblem(err)
		if stop := (fatal{}); errors.As(err, &stop) {
			return stop.error
		}
		if err == nil && hasMore {
			continue
		}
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
	if err := x.advance(ctx); errors.Is(err, errStartOver) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	if err := x.rewind(ctx); err != nil {
		return false, err
	}
	if hasMore, err = x.resume(ctx); err == nil {
		err = x.serveUpToHead(ctx)
	}
	if err == nil && !x.journal.isTagsOnly.Load() {
		_, err = x.noteUntaggedNeeded()
	}
	if err == nil {
		err = x.noteServed()
	}
	return hasMore || x.head.Number < x.present, err
}

// prepare checks that geth, the transaction manager and the store fit together.
func (x *Executor) prepare(ctx context.Context) error {
	config, err := readChainRules(ctx, x.geth)
	if err != nil {
		return err
	}
	x.chain.config.Store(config)
	genesis, err := headerAt(ctx, x.geth, 0)
	if err != nil {
		return err
	}
	if err = x.store.bind(genesis.Hash()); err != nil {
		return fatal{err}
	}
	hash := genesis.Hash()
	last, err := x.journal.bind(hash)
	if err != nil {
		return fatal{err}
	}
	x.lock.Lock()
	x.lastServed, x.checked = last, min(x.checked, last.Number, x.head.Number)
	x.lock.Unlock()
	x.chain.genesis.Store(&hash)
	if err = x.store.completeLogIndex(); err != nil {
		return err
	}
	if err = x.undoAfterBackup(ctx); err != nil {
		return err
	}
	filled, err := filler.LastOf(ctx, x.geth.CallContext)
	if err != nil {
		return fmt.Errorf("geth: %w", err)
	}
	x.lock.Lock()
	x.head.Scanned = max(x.head.Scanned, filled) // filler blocks have no transactions
	x.lock.Unlock()
	// This also declares the payload version, which other nodes need before they send.
	if _, err = x.manager.Refresh(ctx, nil); err != nil {
		return err
	}
	_, err = x.store.load(key(servedKey), &x.served)
	if err = errors.Join(err, x.completeUntaggedIndex(ctx), x.loadAlwaysSince(ctx)); err != nil {
		return err
	}
	// Payloads that arrive from here on are noticed, even if their blocks are read before.
	if x.arrived, err = x.store.cursor(); err == nil && x.arrived == nil {
		var now uint64
		if now, _, err = x.manager.Arrivals(ctx, nil); err == nil {
			x.arrived = &now
			err = save(x.store.db, key(arrivalKey), now, pebble.Sync)
		}
	}
	return err
}

// advance runs all blocks up to the present one.
func (x *Executor) advance(ctx context.Context) error {
	present, err := x.chain.height(ctx)
	if err != nil {
		return fmt.Errorf("geth: %w", err)
	}
	x.lock.Lock()
	x.present = present
	at := x.head
	x.lock.Unlock()
	if at.Number > present {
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
			if !x.head.isBefore(b) {
				return x.leaveFork(ctx, present)
			}
			if err := x.runBlock(ctx, b, b.number() == present); err != nil {
				return fmt.Errorf("block %d: %w", b.number(), err)
			}
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	// The skipped blocks have nothing for this node.
	if at := x.head; at.Number < min(at.Scanned, present) {
		x.lock.Lock()
		x.setHead(head{Number: min(at.Scanned, present), Scanned: at.Scanned}, nil)
		x.lock.Unlock()
		x.agreement.blockRan(nil)
	}
	return nil
}

// fetched holds blocks in order, or an error.
type fetched struct {
	blocks []*block
	err    error
}

// prefetch fetches the next blocks to run while earlier blocks are running.
func (x *Executor) prefetch(ctx context.Context, at head, until uint64) <-chan fetched {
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
				next, err := x.store.next(at)
				if err != nil {
					give(fetched{err: err})
					return
				}
				if next > until {
					break
				}
				numbers = append(numbers, next)
				at = head{Number: next, Scanned: max(next, at.Scanned)}
			}
			if len(numbers) == 0 {
				return
			}
			blocks, err := x.chain.fetch(ctx, numbers)
			if !give(fetched{blocks, err}) || err != nil {
				return
			}
			size := 1
			for _, each := range blocks {
				size += each.size
			}
			count = min(max(1, count*bundleSize/size), 2*count, maxBundleBlocks)
		}
	}()
	return bundles
}

// leaveFork rolls back to the last block with private transactions that is on geth's chain.
func (x *Executor) leaveFork(ctx context.Context, present uint64) error {
	isLatest, last := true, uint64(0)
	err := x.store.records(min(x.head.Number, present), func(block uint64, found *record) (bool, error) {
		header, err := headerAt(ctx, x.geth, block)
		if err != nil {
			return false, err
		}
		if header.Hash() == found.Hash {
			last = block
			return false, nil
		}
		isLatest = false
		return true, nil
	})
	if err != nil || isLatest && x.head.Number > present {
		return err // geth is behind, as after a crash, on the same chain
	}
	header, err := headerAt(ctx, x.geth, last)
	if err != nil {
		return err
	}
	return x.leaveChainAfter(ctx, header.Hash())
}
