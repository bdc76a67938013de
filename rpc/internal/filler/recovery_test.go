package filler

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/triedb"
)

func TestRecoveryBlockChangesTheContractOnce(t *testing.T) {
	db, genesis := newChain(t)
	slot, value := common.Hash{1}, common.Hash{2}
	first := Recovery{Parent: genesis.Hash(), Height: 7, Contract: contract, Storage: map[common.Hash]common.Hash{slot: value}}
	first.Code = map[common.Address]hexutil.Bytes{{9}: {0xfe}}
	later := Recovery{Number: 50, Height: 70}
	for range 2 {
		if count, err := recoverAll(db, triedb.HashDefaults, []Recovery{first, later}); count != 1 || err != nil {
			t.Fatalf("the chain has %d recoveries: %v", count, err)
		}
	}
	head := rawdb.ReadHeadBlock(db)
	accounts, err := state.New(head.Root(), state.NewDatabase(triedb.NewDatabase(db, nil), nil))
	if err != nil {
		t.Fatal(err)
	}
	if head.NumberU64() != 1 || head.BeaconRoot().Big().Uint64() != 7 || accounts.GetState(contract, slot) != value {
		t.Errorf("the head is block %d of height %v, and the slot has %v", head.NumberU64(), head.BeaconRoot(), accounts.GetState(contract, slot))
	}
	if code := accounts.GetCode(common.Address{9}); string(code) != "\xfe" {
		t.Errorf("the added contract has the code %x", code)
	}
}

func TestRecoveryOfAnotherChainIsRefused(t *testing.T) {
	db, genesis := newChain(t)
	if err := fill(t.Context(), db, 3, func(uint64) {}); err != nil {
		t.Fatal(err)
	}
	for _, r := range []Recovery{{Parent: genesis.Hash()}, {Number: 3, Parent: common.Hash{1}}} {
		if count, err := recoverAll(db, triedb.HashDefaults, []Recovery{r}); count != 0 || err == nil {
			t.Errorf("after block %d: %d recoveries, %v", r.Number, count, err)
		}
	}
}
