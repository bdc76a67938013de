package filler

import (
	"context"
	"errors"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/memorydb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/triedb"
)

var contract = common.Address{0x10}

func newChain(t *testing.T) (ethdb.Database, *types.Block) {
	db, err := rawdb.Open(memorydb.New(), rawdb.OpenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	genesis := &core.Genesis{Config: params.MergedTestChainConfig, GasLimit: 1e9, Alloc: types.GenesisAlloc{contract: {Code: []byte{0}}}}
	return db, genesis.MustCommit(db, triedb.NewDatabase(db, nil))
}

func TestInterruptedFillGivesTheSameChain(t *testing.T) {
	const last = batchBlocks + 10
	whole, genesis := newChain(t)
	if err := fill(t.Context(), whole, last, func(uint64) {}); err != nil {
		t.Fatal(err)
	}
	interrupted, _ := newChain(t)
	ctx, cancel := context.WithCancel(t.Context())
	if err := fill(ctx, interrupted, last, func(uint64) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want the interruption", err)
	}
	if head := rawdb.ReadHeadBlockHash(interrupted); head != genesis.Hash() {
		t.Errorf("the head moved to %v before all blocks were there", head)
	}
	for range 2 {
		if err := fill(t.Context(), interrupted, last, func(uint64) {}); err != nil {
			t.Fatal(err)
		}
	}
	head := rawdb.ReadHeadBlock(interrupted)
	if head.Hash() != rawdb.ReadHeadBlockHash(whole) || head.NumberU64() != last || head.Root() != genesis.Root() {
		t.Errorf("the head is block %d, %v, with the state %v", head.NumberU64(), head.Hash(), head.Root())
	}
	first := rawdb.ReadHeader(interrupted, rawdb.ReadCanonicalHash(interrupted, 1), 1)
	if first.ParentHash != genesis.Hash() || Last(first) != last || Last(genesis.Header()) != 0 {
		t.Errorf("block 1 follows %v, and names %d as the last filler block", first.ParentHash, Last(first))
	}
	first.Time = 1
	if Last(first) != 0 {
		t.Error("a proposer can make its block pass for a filler block")
	}
}
