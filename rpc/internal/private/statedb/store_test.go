package statedb

import (
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

func TestStoreWithoutItsManifestIsNotTakenForANewOne(t *testing.T) {
	directory := t.TempDir()
	s, err := OpenStore(directory, nil, SmallCache)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.db.Set([]byte("key"), nil, nil), s.db.Flush(), s.db.Close(), CheckManifest(directory)); err != nil {
		t.Fatal(err)
	}
	markers, _ := filepath.Glob(filepath.Join(directory, "marker.manifest.*"))
	if err := os.Remove(markers[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenStore(directory, nil, SmallCache); err == nil || !strings.Contains(err.Error(), "marker.manifest is missing") {
		t.Fatalf("got %v", err)
	}
}

// A new party looks up each contract of a handover, and finds none. These come in the order of their addresses.
func TestLookupOfMissingAccountReadsNoRecordOfABlock(t *testing.T) {
	const contracts = 3000
	s, err := OpenStore(t.TempDir(), nil, StateCache)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	results := NewResults(newState(s.db, 0), nil)
	results.IsRelevant = true
	for i := range int64(contracts) {
		results.State.SetAccount(common.BigToAddress(big.NewInt(i)), Account{Nonce: 1})
	}
	_, _, err = s.Commit(Head{Number: 1}, &Fetched{Header: &types.Header{Number: common.Big1}}, results, nil, false)
	if err := errors.Join(err, s.db.Flush()); err != nil {
		t.Fatal(err)
	}
	bytesRead := func() (sum uint64) {
		for _, each := range s.db.Metrics().CategoryStats {
			sum += each.CategoryStats.BlockBytes
		}
		return sum
	}
	for _, number := range []int64{contracts - 1, contracts} {
		before := bytesRead()
		found, err := newState(s.db, 1).Account(common.BigToAddress(big.NewInt(number)))
		if err != nil || (found != nil) != (number < contracts) {
			t.Fatalf("contract %d: got %v, %v", number, found, err)
		}
		if read := bytesRead() - before; read > 10_000 || found != nil && read == 0 {
			t.Errorf("the lookup of contract %d has read %d bytes", number, read)
		}
	}
}
