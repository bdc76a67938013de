package private

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"
)

// Contract returns the parties of a private contract that this node has.
func (x *Executor) Contract(a common.Address) (parties []string, isPrivate bool) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	parties, isPrivate = x.contracts[a]
	return parties, isPrivate
}

func (x *Executor) isPrivate(a common.Address) bool {
	_, isPrivate := x.Contract(a)
	return isPrivate
}

// at returns the private state after a block. It is a snapshot, valid until done is called.
func (x *Executor) at(block uint64) (then *privateState, done func() error, err error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	if block > x.head.Number {
		return nil, nil, fmt.Errorf("the private transactions of block %d have not run yet", block)
	}
	snapshot := x.store.db.NewSnapshot()
	return newState(snapshot, block), snapshot.Close, nil
}

// latestState is like at, for the last block that has run.
func (x *Executor) latestState() (state *privateState, done func() error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	snapshot := x.store.db.NewSnapshot()
	return newState(snapshot, x.head.Number), snapshot.Close
}

// ChainConfig returns the chain's rules, or nil while the executor is starting.
func (x *Executor) ChainConfig() *params.ChainConfig {
	x.lock.RLock()
	defer x.lock.RUnlock()
	return x.config
}

func (x *Executor) chainConfig() (*params.ChainConfig, error) {
	if config := x.ChainConfig(); config != nil {
		return config, nil
	}
	return nil, errors.New("private transactions are starting")
}

// readContract reads from the state after a block, unless the contract is stopped.
func readContract[T any](x *Executor, a common.Address, block uint64, read func(*privateState) (T, error)) (value T, err error) {
	if err := x.check(a); err != nil {
		return value, err
	}
	state, done, err := x.at(block)
	if err != nil {
		return value, err
	}
	defer done()
	return read(state)
}

// Code returns the code of a private contract after a block.
func (x *Executor) Code(a common.Address, block uint64) ([]byte, error) {
	return readContract(x, a, block, func(state *privateState) ([]byte, error) {
		_, code, err := state.contractWithCode(a)
		return code, err
	})
}

// Storage returns the value of a private contract's slot after a block.
func (x *Executor) Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	return readContract(x, a, block, func(state *privateState) (common.Hash, error) { return state.slot(a, slot) })
}

// Nonce returns the nonce of a private contract after a block.
func (x *Executor) Nonce(a common.Address, block uint64) (uint64, error) {
	return readContract(x, a, block, func(state *privateState) (uint64, error) {
		contract, err := state.account(a)
		if err != nil || contract == nil {
			return 0, err
		}
		return contract.Nonce, nil
	})
}

// StorageRoot returns the root that a private contract's storage trie would have after a block.
func (x *Executor) StorageRoot(a common.Address, block uint64) (common.Hash, error) {
	return readContract(x, a, block, func(state *privateState) (common.Hash, error) {
		return state.storageRoot(a)
	})
}

func (s *privateState) storageRoot(a common.Address) (common.Hash, error) {
	leaves := map[common.Hash][]byte{}
	err := eachAt(s.from, key(slotKey, a[:]), s.block, func(key, value []byte) (err error) {
		if _, slot := contractOf(key); len(value) > 0 {
			leaves[crypto.Keccak256Hash(slot)], err = rlp.EncodeToBytes(value)
		}
		return err
	})
	storage := trie.NewStackTrie(nil)
	for _, path := range slices.SortedFunc(maps.Keys(leaves), common.Hash.Cmp) {
		err = errors.Join(err, storage.Update(path[:], leaves[path]))
	}
	return storage.Hash(), err
}

// Mandatory returns the parties that cannot be removed from a private contract.
func (x *Executor) Mandatory(a common.Address) []string {
	state, done := x.latestState()
	defer done()
	if contract, err := state.account(a); err == nil && contract != nil {
		return contract.mandatory()
	}
	return nil
}

// Receipt returns the receipt of a private transaction by the marker's hash, or nil if this node has none. Callers share the
// receipt, and must not change it.
func (x *Executor) Receipt(tx common.Hash) (*Receipt, error) {
	x.lock.RLock()
	at, err := read(x.store.db, key(markerKey, tx[:]))
	var receipts map[common.Hash]*Receipt
	if err == nil && at != nil {
		receipts, err = x.receiptsOf(binary.BigEndian.Uint64(at))
	}
	x.lock.RUnlock()
	if err != nil || at == nil {
		return nil, err
	}
	if receipt := receipts[tx]; receipt != nil {
		return receipt, x.check(receipt.contracts()...)
	}
	return nil, fmt.Errorf("the private state lacks the receipt of %v", tx)
}

// receiptsOf returns the receipts of a block by their markers' hashes. The store has them in one value and clients ask for one
// after the other, so they stay decoded until the head moves. The caller holds the lock for reading.
func (x *Executor) receiptsOf(block uint64) (map[common.Hash]*Receipt, error) {
	x.decoding.Lock()
	defer x.decoding.Unlock()
	if receipts, isKnown := x.decoded.Get(block); isKnown {
		return receipts, nil
	}
	var found record
	if _, err := x.store.load(key(blockKey, number(block)), &found); err != nil {
		return nil, err
	}
	found.block(block, false)
	receipts := make(map[common.Hash]*Receipt, len(found.Receipts))
	for _, receipt := range found.Receipts {
		receipts[receipt.Transaction] = receipt
	}
	x.decoded.Add(block, receipts)
	return receipts, nil
}

// Creation returns the hash of the transaction that created a private contract. It is nil if another contract did so, or if this
// node got the contract later.
func (x *Executor) Creation(a common.Address) (*common.Hash, error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	var first uint64
	err := each(x.store.db, key(accountKey, a[:]), nil, func(versioned, _ []byte) (bool, error) {
		_, first = versionOf(versioned) // the oldest comes last
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	var found record
	if _, err := x.store.load(key(blockKey, number(first)), &found); err != nil {
		return nil, err
	}
	return found.creation(a), nil
}

// creation returns the hash of the block's transaction that created a contract directly, or nil.
func (r *record) creation(a common.Address) *common.Hash {
	for _, receipt := range r.Receipts {
		if receipt.Contract != nil && *receipt.Contract == a {
			return &receipt.Transaction
		}
	}
	return nil
}

// contracts returns the contracts that the receipt says something about.
func (r *Receipt) contracts() (found []common.Address) {
	for _, contract := range []*common.Address{r.To, r.Contract} {
		if contract != nil {
			found = append(found, *contract)
		}
	}
	for _, log := range r.Logs {
		found = append(found, log.Address)
	}
	return found
}

// block fills in the fields of receipts and logs that are stored once for the whole block, and returns the logs.
func (r *record) block(number uint64, isRemoved bool) Block {
	all := Block{Number: number, Hash: r.Hash, Removed: isRemoved}
	index := uint(firstLog)
	for _, receipt := range r.Receipts {
		receipt.Block, receipt.BlockHash = number, r.Hash
		hash := receipt.Transaction
		if len(receipt.Signed) > 0 {
			hash = crypto.Keccak256Hash(receipt.Signed) // the hash that the signer knows
		}
		for _, log := range receipt.Logs {
			log.BlockNumber, log.BlockHash, log.BlockTimestamp = number, r.Hash, r.Time
			log.TxHash, log.TxIndex, log.Index, log.Removed = hash, receipt.Index, index, isRemoved
			index++
		}
		all.Logs = append(all.Logs, receipt.Logs...)
	}
	return all
}

// Logs returns the private logs of a range of blocks, filtered as by eth_getLogs.
func (x *Executor) Logs(ctx context.Context, from, to uint64, addresses []common.Address, topics [][]common.Hash) ([]*types.Log, error) {
	x.lock.RLock()
	snapshot, last := x.store.db.NewSnapshot(), x.head.Number
	x.lock.RUnlock()
	defer snapshot.Close()
	if to > last {
		return nil, fmt.Errorf("the private transactions of block %d have not run yet", to)
	}
	// A stopped contract may lack logs here, which fails only the queries that name it. Any member can claim a digest for a
	// public address, so those do not count.
	asked := slices.DeleteFunc(slices.Clone(addresses), func(a common.Address) bool { return !x.isPrivate(a) })
	if err := x.check(asked...); err != nil {
		return nil, err
	}
	var logs []*types.Log
	err := each(pebble.Reader(snapshot), key(blockKey), key(blockKey, number(from)), func(at, value []byte) (bool, error) {
		number := binary.BigEndian.Uint64(at[1:])
		if number > to {
			return false, nil
		}
		var found record
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		for _, log := range found.block(number, false).Logs {
			if Matches(log, addresses, topics) {
				logs = append(logs, log)
			}
		}
		return true, ctx.Err()
	})
	return logs, err
}

// Matches reports whether eth_getLogs would return a log. An empty list of topics matches any topic.
func Matches(log *types.Log, addresses []common.Address, topics [][]common.Hash) bool {
	if len(addresses) > 0 && !slices.Contains(addresses, log.Address) || len(topics) > len(log.Topics) {
		return false
	}
	for i, choice := range topics {
		if len(choice) > 0 && !slices.Contains(choice, log.Topics[i]) {
			return false
		}
	}
	return true
}
