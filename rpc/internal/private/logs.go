package private

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
)

// The index of logs lists the blocks that have private logs of a contract, or with a first topic. It may list too many, as
// undoing a block leaves its entries.

// indexBatchSize is the number of bytes after which the index of an earlier release's blocks is written.
const indexBatchSize = 1 << 20

// indexLogs adds a block to the index, and notes that all blocks up to it are there.
func indexLogs(batch *pebble.Batch, block uint64, receipts []*Receipt) {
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
		batch.Set(key(logKey, term[:], number(block)), nil, nil)
	}
	save(batch, key(indexedKey), block, nil)
}

// completeLogIndex adds the blocks that a release without the index has run.
func (s *store) completeLogIndex() error {
	var last uint64
	if _, err := s.load(key(indexedKey), &last); err != nil {
		return err
	}
	batch := s.db.NewBatch()
	defer batch.Close()
	err := each(s.db, key(blockKey), key(blockKey, number(last+1)), func(at, value []byte) (bool, error) {
		var found record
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

// blocksWithLogs returns the blocks of a range that may have logs for a query, in order.
func blocksWithLogs(in pebble.Reader, from, to uint64, addresses []common.Address, topics [][]common.Hash) (blocks []uint64, err error) {
	var prefixes [][]byte
	for _, address := range addresses {
		prefixes = append(prefixes, key(logKey, common.LeftPadBytes(address[:], common.HashLength)))
	}
	if len(addresses) == 0 && len(topics) > 0 {
		for _, topic := range topics[0] {
			prefixes = append(prefixes, key(logKey, topic[:]))
		}
	}
	if prefixes == nil {
		prefixes = [][]byte{key(relevantKey)}
	}
	for _, prefix := range prefixes {
		err := each(in, prefix, slices.Concat(prefix, number(from)), func(at, _ []byte) (bool, error) {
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

// LogQuery selects logs as eth_getLogs does.
type LogQuery struct {
	From, To  uint64
	Addresses []common.Address
	Topics    [][]common.Hash
	Chain     GroupChain // of the URL
	Limit     int        // if it is not 0, the result ends with the block in which it gets more logs than this
}

// Logs returns the private logs for a query.
func (r *Reader) Logs(ctx context.Context, q LogQuery) (logs []*types.Log, err error) {
	state, done := r.latestState()
	defer done()
	if q.To > state.block {
		return nil, errNotRun(q.To)
	}
	blocks, err := blocksWithLogs(state.from, q.From, q.To, q.Addresses, q.Topics)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		var found record
		if _, err := load(state.from, key(blockKey, number(block)), &found); err != nil || ctx.Err() != nil {
			return nil, cmp.Or(err, ctx.Err())
		}
		for _, log := range found.block(block, false).LogsOn(q.Chain, q.Addresses) {
			if Matches(log, q.Addresses, q.Topics) {
				logs = append(logs, log)
			}
		}
		if q.Limit > 0 && len(logs) > q.Limit {
			break
		}
	}
	return logs, nil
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

// Payload returns the transaction with the given payload hash, or nil if this node is not a party.
func (r *Reader) Payload(ctx context.Context, hash []byte) (*Transaction, error) {
	found, err := r.manager.Payloads(ctx, [][]byte{hash})
	if err != nil || found[0] == nil {
		return nil, err
	}
	if t := decode(found[0].Payload); t != nil {
		return t, nil
	}
	return &Transaction{Data: found[0].Payload, Raw: true}, nil
}

// MaxGas returns the most gas that a new transaction can have, by the rules of the last block that has run.
func (r *Reader) MaxGas(ctx context.Context) (uint64, error) {
	machine, err := r.chain.machineAt(ctx, r.Block())
	if err != nil {
		return 0, err
	}
	return maxGas(machine.rules()), nil
}
