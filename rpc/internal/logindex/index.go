// Package logindex finds the blocks that can have logs for a query, so that geth need not read all others.
//
// It replaces geth's own index, which writes its newest part again with every block: on a chain with few logs that
// is more than a megabyte a second. This index writes only for blocks that have logs. It is a cache: it does not sync
// the disk, and is rebuilt from the chain if it is missing, damaged or made for other blocks.
package logindex

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// maxGap is the number of blocks between two matches up to which they share a Range. geth skips that many blocks in
// the time that a further request takes.
const maxGap = 8

// A term is the hash of an address, or of a topic and its position. Each key in the store is a term followed by the
// number of a block that has it. A collision only makes geth read a block in vain.
type term [8]byte

var (
	anyLog    = newTerm('l', nil) // the block has logs
	unindexed = newTerm('u', nil) // the block has logs, and is too large to read: it matches every query
)

func newTerm(kind byte, value []byte) term {
	sum := sha256.Sum256(append([]byte{kind}, value...))
	return term(sum[:8])
}

func addressTerm(address common.Address) term { return newTerm('a', address[:]) }

func topicTerm(position int, topic common.Hash) term { return newTerm('0'+byte(position), topic[:]) }

func (t term) key(block uint64) []byte { return binary.BigEndian.AppendUint64(t[:], block) }

// progressKey is shorter than the keys of terms.
var progressKey = []byte("progress")

// progress says which blocks are indexed.
type progress struct {
	next uint64      // number of the first block that is not indexed
	last common.Hash // hash of the block before it
}

// Chain reads the blocks of a chain whose blocks are final.
type Chain interface {
	// Head returns the number of the newest block.
	Head(ctx context.Context) (uint64, error)
	// Headers returns the headers of a range of blocks.
	Headers(ctx context.Context, blocks Range) ([]*types.Header, error)
	// Logs returns the addresses and topics of the logs of a block that has some.
	Logs(ctx context.Context, block common.Hash) ([]*types.Log, error)
}

// A Range is the blocks From to To, inclusive.
type Range struct{ From, To uint64 }

// An Index maps addresses and topics to the blocks whose logs have them.
type Index struct {
	chain   Chain
	db      *pebble.DB
	flushed uint64      // progress.next at the last flush
	damaged atomic.Bool // whether Pebble has read a damaged file

	mu       sync.RWMutex // held for reading during a search
	progress progress     // written only by Follow
	closed   bool
}

// Open opens the index in a directory. It replaces an index that cannot be read.
func Open(directory string, chain Chain) (*Index, error) {
	x, err := open(directory, chain)
	if err != nil {
		if err = os.RemoveAll(directory); err == nil {
			x, err = open(directory, chain)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("log index %s: %w", directory, err)
	}
	return x, nil
}

func open(directory string, chain Chain) (*Index, error) {
	cache := pebble.NewCache(4 << 20)
	defer cache.Unref()
	options := &pebble.Options{Cache: cache, MemTableSize: 2 << 20, MaxOpenFiles: 64, DisableWAL: true, Logger: quiet{}}
	x := &Index{chain: chain}
	// By default Pebble ends the process if it reads a damaged file.
	options.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) { x.damaged.Store(true) }}
	db, err := pebble.Open(directory, options)
	if err != nil {
		return nil, err
	}
	x.db = db
	value, closer, err := db.Get(progressKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return x, nil
	} else if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	defer closer.Close()
	x.progress = progress{binary.BigEndian.Uint64(value), common.BytesToHash(value[8:])}
	x.flushed = x.progress.next
	return x, nil
}

// Close writes the index to disk. Follow must have returned. Later searches do not use the index.
func (x *Index) Close() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.closed = true
	return errors.Join(x.db.Flush(), x.db.Close())
}

// Search returns the parts of blocks that can have matching logs, in order. The addresses and topics are those of
// eth_getLogs. Blocks that are not indexed are always included.
func (x *Index) Search(ctx context.Context, blocks Range, addresses []common.Address, topics [][]common.Hash) []Range {
	x.mu.RLock()
	defer x.mu.RUnlock()
	next := x.progress.next
	if x.closed || blocks.From >= next || blocks.From > blocks.To {
		return []Range{blocks}
	}
	// The chain may have been restored from a backup a moment ago.
	if ok, err := x.matchesChain(ctx); err != nil || !ok {
		return []Range{blocks}
	}
	found, err := x.search(ctx, Range{blocks.From, min(blocks.To, next-1)}, conditions(addresses, topics))
	if err != nil {
		return []Range{blocks}
	}
	if blocks.To >= next {
		found = extend(found, Range{next, blocks.To})
	}
	return found
}

// matchesChain reports whether the last indexed block is in the chain.
func (x *Index) matchesChain(ctx context.Context) (bool, error) {
	last := x.progress.next - 1
	headers, err := x.chain.Headers(ctx, Range{last, last})
	return err == nil && headers[0].Hash() == x.progress.last, err
}

// search returns the blocks that meet all conditions.
func (x *Index) search(ctx context.Context, blocks Range, all []condition) (found []Range, err error) {
	iter, err := x.db.NewIter(nil)
	if err != nil {
		return nil, err
	}
	defer iter.Close()
	for block := blocks.From; block <= blocks.To; {
		candidate := block
		for _, each := range all {
			if candidate, err = each.first(iter, candidate); err != nil {
				return nil, err
			}
		}
		if err = ctx.Err(); err != nil {
			return nil, err
		}
		if candidate == block {
			found = extend(found, Range{block, block})
			candidate++
		}
		block = candidate
	}
	return found, nil
}

// extend appends later blocks to a list of ranges.
func extend(ranges []Range, later Range) []Range {
	if last := len(ranges) - 1; last >= 0 && later.From-ranges[last].To <= maxGap+1 {
		ranges[last].To = later.To
		return ranges
	}
	return append(ranges, later)
}

// A condition is met by a block that has any of its terms.
type condition []cursor

// A cursor remembers the next block that has a term.
type cursor struct {
	term  term
	block uint64
	valid bool
}

func conditions(addresses []common.Address, topics [][]common.Hash) (all []condition) {
	if len(addresses) > 0 {
		anyOf := condition{{term: unindexed}}
		for _, address := range addresses {
			anyOf = append(anyOf, cursor{term: addressTerm(address)})
		}
		all = append(all, anyOf)
	}
	for position, alternatives := range topics {
		anyOf := condition{{term: unindexed}}
		for _, topic := range alternatives {
			anyOf = append(anyOf, cursor{term: topicTerm(position, topic)})
		}
		if len(alternatives) > 0 {
			all = append(all, anyOf)
		}
	}
	if all == nil {
		return []condition{{{term: anyLog}}}
	}
	return all
}

// first returns the first block from a number on that meets the condition, or math.MaxUint64. The numbers of
// successive calls must not decrease.
func (c condition) first(iter *pebble.Iterator, from uint64) (uint64, error) {
	first := uint64(math.MaxUint64)
	for i := range c {
		at := &c[i]
		if !at.valid || at.block < from {
			at.block, at.valid = math.MaxUint64, true
			if iter.SeekGE(at.term.key(from)) {
				if key := iter.Key(); len(key) == 16 && term(key[:8]) == at.term {
					at.block = binary.BigEndian.Uint64(key[8:])
				}
			} else if err := iter.Error(); err != nil {
				return 0, err
			}
		}
		first = min(first, at.block)
	}
	return first, nil
}

// quiet is a logger for Pebble, whose default logger reports each flush.
type quiet struct{}

func (quiet) Infof(string, ...any)  {}
func (quiet) Errorf(string, ...any) {}
func (quiet) Fatalf(format string, values ...any) {
	panic(fmt.Errorf("log index: "+format, values...))
}
