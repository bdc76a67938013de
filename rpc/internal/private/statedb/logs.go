package statedb

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// The index of logs lists the blocks that have private logs of a contract, or with a first topic. It may list too many, as
// undoing a block leaves its entries.

// indexBatchSize is the number of bytes after which the index of an earlier release's blocks is written.
const indexBatchSize = 1 << 20

// indexLogs adds a block to the index, and notes that all blocks up to it are there.
func indexLogs(batch *pebble.Batch, block uint64, receipts []*wire.Receipt) {
	terms := map[common.Hash]bool{}
	for _, receipt := range receipts {
		for _, log := range receipt.Logs {
			terms[common.BytesToHash(log.Address[:])] = true
			if len(log.Topics) > 0 {
				terms[log.Topics[0]] = true
			}
		}
	}
	for term := range terms {
		batch.Set(Key(LogKey, term[:], wire.Number(block)), nil, nil)
	}
	Save(batch, Key(IndexedKey), block, nil)
}

// CompleteLogIndex adds the blocks that a release without the index has run.
func (s *Store) CompleteLogIndex() error {
	var last uint64
	if _, err := s.Load(Key(IndexedKey), &last); err != nil {
		return err
	}
	batch := s.Db.NewBatch()
	defer batch.Close()
	err := Each(s.Db, Key(BlockKey), Key(BlockKey, wire.Number(last+1)), func(at, value []byte) (bool, error) {
		var found StoredBlock
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		if indexLogs(batch, binary.BigEndian.Uint64(at[1:]), found.Receipts); batch.Len() < indexBatchSize {
			return true, nil
		}
		defer batch.Reset()
		return true, batch.Commit(pebble.NoSync)
	})
	if err != nil {
		return err
	}
	return batch.Commit(pebble.NoSync)
}
