package logindex

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/filler"
)

const (
	pollInterval = 5 * time.Second // geth reads the few newer blocks itself
	batchBlocks  = 500
	batchBytes   = 1 << 20
	flushBlocks  = 5000 // blocks that may have to be indexed again after a crash

	// maxIndexedGas limits the memory for reading a block's receipts to about 50 MB.
	maxIndexedGas = 200_000_000

	// maxLostBlocks is how far geth's head may fall back without a rebuild. A killed geth loses about 130 blocks, and
	// gets the same blocks again.
	maxLostBlocks = 1000
)

// Follow indexes new blocks until ctx is done. It calls warn with the first of consecutive errors, and tries again.
func (x *Index) Follow(ctx context.Context, warn func(error)) {
	for failing := false; ; {
		err := x.catchUp(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			warn(err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval):
		}
	}
}

// catchUp indexes all blocks up to the head.
func (x *Index) catchUp(ctx context.Context) error {
	head, err := x.chain.Head(ctx)
	if err != nil {
		return err
	}
	if x.damaged.Swap(false) || head+maxLostBlocks < x.progress.next {
		if err := x.clear(); err != nil {
			return err
		}
	}
	for x.progress.next <= head {
		headers, err := x.chain.Headers(ctx, Range{x.progress.next, min(head, x.progress.next+batchBlocks-1)})
		if err != nil {
			return err
		}
		switch last := filler.Last(headers[0]); {
		case headers[0].ParentHash != x.progress.last:
			err = x.clear()
		case last > x.progress.next:
			err = x.skipTo(ctx, last)
		default:
			err = x.add(ctx, headers)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// skipTo lets the index continue with a later block, as the blocks before it have no logs.
func (x *Index) skipTo(ctx context.Context, block uint64) error {
	headers, err := x.chain.Headers(ctx, Range{block, block})
	if err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.progress = progress{block, headers[0].ParentHash}
	return nil
}

// add indexes the blocks that follow the last indexed block, or as many of them as fit into one batch.
func (x *Index) add(ctx context.Context, headers []*types.Header) error {
	batch := x.db.NewBatch()
	defer batch.Close()
	done := x.progress
	for _, header := range headers {
		if header.ParentHash != done.last || batch.Len() > batchBytes {
			break
		}
		terms, err := x.terms(ctx, header)
		if err != nil {
			return err
		}
		for each := range terms {
			batch.Set(each.key(done.next), nil, nil)
		}
		done = progress{done.next + 1, header.Hash()}
	}
	batch.Set(progressKey, append(binary.BigEndian.AppendUint64(nil, done.next), done.last[:]...), nil)
	if err := batch.Commit(pebble.NoSync); err != nil {
		return err
	}
	x.mu.Lock()
	x.progress = done
	x.mu.Unlock()
	if done.next < x.flushed+flushBlocks {
		return nil
	}
	x.flushed = done.next
	_, err := x.db.AsyncFlush()
	return err
}

// terms returns the terms of a block's logs.
func (x *Index) terms(ctx context.Context, header *types.Header) (map[term]bool, error) {
	if header.Bloom == (types.Bloom{}) {
		return nil, nil
	}
	if header.GasUsed > maxIndexedGas {
		return map[term]bool{anyLog: true, unindexed: true}, nil
	}
	logs, err := x.chain.Logs(ctx, header.Hash())
	terms := map[term]bool{anyLog: true}
	for _, log := range logs {
		terms[addressTerm(log.Address)] = true
		for position, topic := range log.Topics {
			terms[topicTerm(position, topic)] = true
		}
	}
	return terms, err
}

// clear removes all blocks from the index.
func (x *Index) clear() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.progress, x.flushed = progress{}, 0
	return x.db.DeleteRange([]byte{}, bytes.Repeat([]byte{0xff}, 17), pebble.NoSync)
}
