package filler

import (
	"errors"
	"fmt"
	"math/big"
	"path/filepath"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/ethereum/go-ethereum/triedb/hashdb"
	"github.com/ethereum/go-ethereum/triedb/pathdb"
)

// recoveryMark is the extra data of a recovery block.
const recoveryMark = "recovery: validators were lost"

// A Recovery describes the block that removes lost validators from the validator contract. No transaction could do that,
// as the contract needs their votes.
type Recovery struct {
	// Number and Parent identify the last block that the validators decided.
	Number uint64
	Parent common.Hash
	// Height is the consensus height of the recovery block. Consensus begins again after it.
	Height   uint64
	Contract common.Address
	Storage  map[common.Hash]common.Hash
	// Code has contracts without storage that the block adds, by address.
	Code map[common.Address]hexutil.Bytes
}

// Recover adds the blocks of the recoveries to the chain in a directory, in order and as far as the chain has their
// parents. It returns how many of them the chain has then. geth must not run.
func Recover(chaindata string, recoveries []Recovery) (count int, err error) {
	db, err := open(chaindata)
	if err != nil {
		return 0, err
	}
	config := &triedb.Config{Preimages: true, HashDB: hashdb.Defaults}
	if rawdb.ReadStateScheme(db) == rawdb.PathScheme {
		path := *pathdb.Defaults
		path.StateHistory, path.NoAsyncFlush = 0, true // geth itself deletes the history that it does not need
		path.JournalDirectory = filepath.Join(filepath.Dir(chaindata), "triedb")
		config.HashDB, config.PathDB = nil, &path
	}
	count, err = recoverAll(db, config, recoveries)
	return count, errors.Join(err, db.Close())
}

func recoverAll(db ethdb.Database, config *triedb.Config, recoveries []Recovery) (int, error) {
	for count, r := range recoveries {
		if done, err := r.apply(db, config); !done || err != nil {
			return count, err
		}
	}
	return len(recoveries), nil
}

// apply reports whether the chain has the recovery block and its state, after adding them if it can.
func (r Recovery) apply(db ethdb.Database, config *triedb.Config) (done bool, err error) {
	head := rawdb.ReadHeadBlock(db)
	if head == nil || head.NumberU64() < r.Number {
		return false, nil
	}
	parent := rawdb.ReadHeader(db, rawdb.ReadCanonicalHash(db, r.Number), r.Number)
	next := rawdb.ReadHeader(db, rawdb.ReadCanonicalHash(db, r.Number+1), r.Number+1)
	if parent == nil || parent.Hash() != r.Parent || next != nil && !r.isBlock(next) {
		return false, fmt.Errorf("this node has blocks that the recovery after block %d leaves out", r.Number)
	}
	if head.NumberU64() > r.Number+1 {
		return true, nil
	}
	tries := triedb.NewDatabase(db, config)
	defer func() { err = errors.Join(err, tries.Close()) }()
	states := state.NewDatabase(tries, nil)
	if next != nil {
		if _, err := state.New(next.Root, states); err == nil && head.Hash() == next.Hash() {
			return true, nil
		}
	}
	accounts, err := state.New(parent.Root, states)
	if err != nil {
		return false, nil // geth was killed, and has to execute its last blocks again
	}
	for slot, value := range r.Storage {
		accounts.SetState(r.Contract, slot, value)
	}
	for address, code := range r.Code {
		accounts.SetNonce(address, 1, tracing.NonceChangeNewContract)
		accounts.SetCode(address, code, tracing.CodeChangeContractCreation)
	}
	rules := rawdb.ReadChainConfig(db, rawdb.ReadCanonicalHash(db, 0)).Rules(parent.Number, true, parent.Time)
	root, err := accounts.Commit(rules, r.Number+1)
	if err != nil {
		return false, err
	}
	// The block comes first: without its state, the next call starts from the parent's again.
	block, batch := r.block(parent, root), db.NewBatch()
	rawdb.WriteBlock(batch, block)
	rawdb.WriteReceipts(batch, block.Hash(), block.NumberU64(), nil)
	rawdb.WriteCanonicalHash(batch, block.Hash(), block.NumberU64())
	if err := moveHead(db, batch, block.Hash()); err != nil {
		return false, err
	}
	// This writes all states in memory to the disk, so that a killed geth never falls back to a block before this one,
	// which it could not execute.
	return true, errors.Join(tries.Commit(root, false), db.SyncKeyValue())
}

func (r Recovery) isBlock(header *types.Header) bool {
	return string(header.Extra) == recoveryMark && header.ParentBeaconRoot != nil && *header.ParentBeaconRoot == r.beaconRoot()
}

// beaconRoot returns the header field in which blocks have their consensus height.
func (r Recovery) beaconRoot() common.Hash {
	return common.BigToHash(new(big.Int).SetUint64(r.Height))
}

// block returns the recovery block. It keeps its parent's time, so that no fork begins with it.
func (r Recovery) block(parent *types.Header, root common.Hash) *types.Block {
	header, height := types.CopyHeader(parent), r.beaconRoot()
	header.ParentHash, header.Root, header.Extra, header.ParentBeaconRoot = r.Parent, root, []byte(recoveryMark), &height
	header.Number.SetUint64(r.Number + 1)
	header.TxHash, header.ReceiptHash, header.RequestsHash = types.EmptyTxsHash, types.EmptyReceiptsHash, &types.EmptyRequestsHash
	header.Coinbase, header.Bloom, header.GasUsed = common.Address{}, types.Bloom{}, 0
	if header.SlotNumber != nil {
		header.SlotNumber, header.BlockAccessListHash = &r.Height, &types.EmptyBlockAccessListHash
	}
	return emptyBlock(header)
}
