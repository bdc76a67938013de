// Package filler writes the blocks that no consensus decided. Each node adds them to its own database while geth does not
// run, so no node ever executes them, and consensus begins after them.
//
// Filler blocks let a chain continue the block numbers of an older chain, as geth takes no genesis above block 0. A recovery
// block lets a chain continue without validators that are lost.
package filler

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"path/filepath"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/pebble"
	"github.com/ethereum/go-ethereum/rlp"
)

// mark is the extra data of each filler block, which explorers show. It has at most 32 bytes.
const mark = "filler: see the old network"

const (
	batchBlocks = 50_000
	cacheMiB    = 256
	openFiles   = 256
)

// Last returns the number of the last filler block if the header is of a filler block, and otherwise 0.
func Last(header *types.Header) uint64 {
	// A proposer can choose the extra data of its block, but not the time of the genesis.
	if header == nil || header.Time != 0 || string(header.Extra) != mark {
		return 0
	}
	return header.MixDigest.Big().Uint64()
}

// A Caller sends requests to geth.
type Caller func(ctx context.Context, result any, method string, args ...any) error

// LastOf returns the number of the last filler block in geth's chain, or 0 if it has none.
func LastOf(ctx context.Context, call Caller) (uint64, error) {
	var first *types.Header
	err := call(ctx, &first, "eth_getHeaderByNumber", "0x1")
	return Last(first), err
}

// after returns the filler block that follows parent. It keeps the state root and the time of the genesis.
func after(parent *types.Header, last uint64) *types.Header {
	header := *parent
	header.ParentHash, header.Number = parent.Hash(), new(big.Int).Add(parent.Number, common.Big1)
	header.Extra, header.MixDigest = []byte(mark), common.BigToHash(new(big.Int).SetUint64(last))
	return &header
}

// Fill writes the blocks 1 to last into the chain that `geth init` created in a directory. geth must not run. If it is
// interrupted, the next call continues. It reports the number of the newest block after each batch.
func Fill(ctx context.Context, chaindata string, last uint64, report func(uint64)) error {
	db, err := open(chaindata)
	if err != nil {
		return err
	}
	return errors.Join(fill(ctx, db, last, report), db.Close())
}

func open(chaindata string) (ethdb.Database, error) {
	if rawdb.PreexistingDatabase(chaindata) != rawdb.DBPebble || pebble.NeedsV1(chaindata) {
		return nil, fmt.Errorf("%s is not in the format of geth's present Pebble database", chaindata)
	}
	store, err := pebble.New(chaindata, cacheMiB, openFiles, "", false)
	if err != nil {
		return nil, err
	}
	db, err := rawdb.Open(store, rawdb.OpenOptions{Ancient: filepath.Join(chaindata, "ancient")})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return db, nil
}

func emptyBlock(header *types.Header) *types.Block {
	return types.NewBlockWithHeader(header).WithBody(types.Body{Withdrawals: []*types.Withdrawal{}})
}

// moveHead writes a batch, and with it makes a block the final head.
func moveHead(db ethdb.Database, batch ethdb.Batch, hash common.Hash) error {
	rawdb.WriteHeadHeaderHash(batch, hash)
	rawdb.WriteHeadFastBlockHash(batch, hash)
	rawdb.WriteHeadBlockHash(batch, hash)
	rawdb.WriteFinalizedBlockHash(batch, hash)
	return errors.Join(batch.Write(), db.SyncKeyValue())
}

// fill appends the blocks to geth's files for old blocks (the freezer), which is far faster than an import.
func fill(ctx context.Context, db ethdb.Database, last uint64, report func(uint64)) error {
	if head := rawdb.ReadHeadHeader(db); head == nil {
		return errors.New("the database has no genesis")
	} else if head.Number.Uint64() >= last {
		return nil
	}
	next, err := db.Ancients()
	if err != nil {
		return err
	}
	newest := max(next, 1) - 1
	header := rawdb.ReadHeader(db, rawdb.ReadCanonicalHash(db, newest), newest)
	if header == nil {
		return fmt.Errorf("the database lacks block %d", newest)
	}
	for next <= last {
		if err := ctx.Err(); err != nil {
			return err
		}
		var blocks []*types.Block
		for ; next <= last && len(blocks) < batchBlocks; next++ {
			if next > 0 {
				header = after(header, last)
			}
			blocks = append(blocks, emptyBlock(header))
		}
		if err := appendBlocks(db, blocks); err != nil {
			return err
		}
		report(next - 1)
	}
	// The head moves last, so that geth never has a head without the blocks before it.
	batch := db.NewBatch()
	rawdb.WriteTxIndexTail(batch, 0) // there are no transactions to index
	return moveHead(db, batch, header.Hash())
}

// appendBlocks stores the numbers by hash first, as a later run continues after the last block of the freezer.
func appendBlocks(db ethdb.Database, blocks []*types.Block) error {
	batch, receipts := db.NewBatch(), make([]rlp.RawValue, len(blocks))
	for i, block := range blocks {
		rawdb.WriteHeaderNumber(batch, block.Hash(), block.NumberU64())
		receipts[i] = rlp.EmptyList
	}
	if err := errors.Join(batch.Write(), db.SyncKeyValue()); err != nil {
		return err
	}
	if _, err := rawdb.WriteAncientBlocks(db, blocks, receipts); err != nil {
		return err
	}
	return db.SyncAncient()
}
