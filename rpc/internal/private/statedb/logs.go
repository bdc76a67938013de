package statedb

import (
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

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
		batch.Set(keyOf(logKey, term[:], wire.Number(block)), nil, nil)
	}
	save(batch, keyOf(indexedKey), block, nil)
}

// CompleteLogIndex adds the blocks that a release without the index has run.
func (s *Store) CompleteLogIndex() error {
	var last uint64
	if _, err := load(s.db, keyOf(indexedKey), &last); err != nil {
		return err
	}
	batch := s.db.NewBatch()
	defer batch.Close()
	err := s.RecordsFrom(last+1, func(block uint64, found *StoredBlock) (bool, error) {
		if indexLogs(batch, block, found.Receipts); batch.Len() < indexBatchSize {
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

// BlocksWithLogs returns the blocks of a range that may have logs for a query, in order.
func (c committed) BlocksWithLogs(from, to uint64, addresses []common.Address, topics [][]common.Hash) (blocks []uint64, err error) {
	var prefixes [][]byte
	for _, address := range addresses {
		prefixes = append(prefixes, keyOf(logKey, common.LeftPadBytes(address[:], common.HashLength)))
	}
	if len(addresses) == 0 && len(topics) > 0 {
		for _, topic := range topics[0] {
			prefixes = append(prefixes, keyOf(logKey, topic[:]))
		}
	}
	if prefixes == nil {
		prefixes = [][]byte{keyOf(relevantKey)}
	}
	for _, prefix := range prefixes {
		err := eachKey(c.from, prefix, slices.Concat(prefix, wire.Number(from)), func(at, _ []byte) (bool, error) {
			block := binary.BigEndian.Uint64(at[len(prefix):])
			if block <= to {
				blocks = append(blocks, block)
			}
			return block < to, nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(blocks)
	return slices.Compact(blocks), nil
}
