package private

import (
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"

	"quorumkit.invalid/rpc/internal/tm"
)

// Reader answers questions about private contracts and transactions, and runs calls. It is safe for concurrent use.
type Reader struct {
	*ledger
	chain     *chain
	manager   *tm.Client
	agreement *agreement

	lastParties *lru.Cache[uint64, []string] // by the chain id of their group, which may have moved since
}

func newReader(x *Executor) *Reader {
	return &Reader{x.ledger, x.chain, x.manager, x.agreement, lru.NewCache[uint64, []string](maxCachedGroups)}
}

// readState reads from the state after a block.
func readState[T any](r *Reader, block uint64, read func(*privateState) (T, error)) (value T, err error) {
	state, done, err := r.at(block)
	if err != nil {
		return value, err
	}
	defer done()
	return read(state)
}

// Code returns the code of a private contract after a block.
func (r *Reader) Code(a common.Address, block uint64) ([]byte, error) {
	return readState(r, block, func(state *privateState) ([]byte, error) {
		_, code, err := state.contractWithCode(a)
		return code, err
	})
}

// Storage returns the value of a private contract's slot after a block.
func (r *Reader) Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	return readState(r, block, func(state *privateState) (common.Hash, error) { return state.slot(a, slot) })
}

// Nonce returns the nonce of a private contract after a block.
func (r *Reader) Nonce(a common.Address, block uint64) (uint64, error) {
	return readState(r, block, func(state *privateState) (uint64, error) {
		contract, err := state.account(a)
		if err != nil || contract == nil {
			return 0, err
		}
		return contract.Nonce, nil
	})
}

// StorageRoot returns the root that a private contract's storage trie would have after a block.
func (r *Reader) StorageRoot(a common.Address, block uint64) (common.Hash, error) {
	return readState(r, block, func(state *privateState) (common.Hash, error) {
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

// Receipt returns the receipt of a private transaction by the marker's hash, or nil if this node has none. Callers share the
// receipt, and must not change it.
func (r *Reader) Receipt(tx common.Hash, block uint64) (*Receipt, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	found, err := r.resultsOf(block)
	return found.receipts[tx], err
}

// NeedsTags reports whether only tagged transactions could change a contract in a block.
func (r *Reader) NeedsTags(a common.Address, block uint64) (bool, error) {
	return readState(r, block-1, func(state *privateState) (bool, error) { return r.registry.isProtected(state, a) })
}

// Results returns the receipts and logs of a block that has run.
func (r *Reader) Results(block uint64) (Block, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	if block > r.head.Number {
		return Block{}, errNotRun(block)
	}
	var found record
	_, err := r.store.load(key(blockKey, number(block)), &found)
	return found.block(block, false), err
}

// SignedFor returns the transaction that a user has signed for the group with a chain id, or nil if the receipt has none.
func (r *Receipt) SignedFor(chainID uint64) *types.Transaction {
	tx := new(types.Transaction)
	if chainID == 0 || tx.UnmarshalBinary(r.Signed) != nil || tx.ChainId().Uint64() != chainID {
		return nil
	}
	return tx
}

// Creation returns the hash of the transaction that created a private contract. It is nil if another contract did so, or if this
// node got the contract later.
func (r *Reader) Creation(a common.Address) (*common.Hash, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	first, err := r.store.firstBlockOf(a)
	if err != nil {
		return nil, err
	}
	var found record
	if _, err := r.store.load(key(blockKey, number(first)), &found); err != nil {
		return nil, err
	}
	return found.creation(a), nil
}

// firstBlockOf returns the block in which this node got a contract.
func (s *store) firstBlockOf(a common.Address) (first uint64, err error) {
	err = each(s.db, key(accountKey, a[:]), nil, func(versioned, _ []byte) (bool, error) {
		_, first = versionOf(versioned) // the oldest comes last
		return true, nil
	})
	return first, err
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
	all := Block{Number: number, Hash: r.Hash, Receipts: r.Receipts, Removed: isRemoved}
	untagged := uint(firstLog)
	for _, receipt := range r.Receipts {
		receipt.Block, receipt.BlockHash = number, r.Hash
		index := firstTaggedLog(receipt.Index)
		if receipt.Group == (common.Hash{}) {
			index, untagged = untagged, untagged+uint(len(receipt.Logs))
		}
		for _, log := range receipt.Logs {
			log.BlockNumber, log.BlockHash, log.BlockTimestamp = number, r.Hash, r.Time
			log.TxHash, log.TxIndex, log.Index, log.Removed = receipt.Transaction, receipt.Index, index, isRemoved
			index++
		}
		all.Logs = append(all.Logs, receipt.Logs...)
	}
	return all
}
