package statedb

import (
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/trie"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Block is a block whose private transactions have run.
type Block struct {
	Number   uint64
	Hash     common.Hash
	Logs     []*types.Log // with the hashes of their markers; see LogsOn
	Receipts []*wire.Receipt
	Removed  bool // the block was undone, as the chain or a payload changed
}

// FirstLog is the index of a block's first private log. Public logs count from 0, so the indexes do not overlap.
const FirstLog = 1 << 20

// firstTaggedLog returns the index of a tagged transaction's first log. It depends on no other transaction, as those of other
// groups may run later. The gas of a transaction pays for fewer than 2^16 logs.
func firstTaggedLog(transaction uint) uint { return 2*FirstLog + transaction<<16 }

func (s *State) StorageRoot(a common.Address) (common.Hash, error) {
	leaves := map[common.Hash][]byte{}
	err := eachAt(s.from, keyOf(slotKey, a[:]), s.Block, func(key, value []byte) (err error) {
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

// Creation returns the hash of the block's transaction that created a contract directly, or nil.
func (r *StoredBlock) Creation(a common.Address) *common.Hash {
	for _, receipt := range r.Receipts {
		if receipt.Contract != nil && *receipt.Contract == a {
			return &receipt.Transaction
		}
	}
	return nil
}

// Block fills in the fields of receipts and logs that are stored once for the whole block, and returns the logs.
func (r *StoredBlock) Block(number uint64, isRemoved bool) Block {
	all := Block{Number: number, Hash: r.Hash, Receipts: r.Receipts, Removed: isRemoved}
	untagged := uint(FirstLog)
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
