package private

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
)

// Contract returns the parties of a private contract that this node is a party of.
func (x *Executor) Contract(a common.Address) (parties []string, isPrivate bool) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	parties, isPrivate = x.contracts[a]
	return parties, isPrivate
}

// at returns the private state after a block. It stays as it is until `done` is called, also if blocks are undone meanwhile.
func (x *Executor) at(block uint64) (then *privateState, done func() error, err error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	if block > x.head.Number {
		return nil, nil, fmt.Errorf("the private transactions of block %d have not run yet", block)
	}
	snapshot := x.store.db.NewSnapshot()
	return &privateState{from: snapshot, block: block}, snapshot.Close, nil
}

// check fails if other parties have another state of one of these contracts.
func (x *Executor) check(contracts ...common.Address) error {
	x.lock.RLock()
	defer x.lock.RUnlock()
	for _, contract := range contracts {
		if found := x.stopped(&contract); len(found) > 0 {
			return fmt.Errorf("private contract %v is stopped: its state at block %d differs from that of party %s",
				contract, found[0].Block, found[0].Party)
		}
	}
	return nil
}

// Code returns the code of a private contract as it was after a block.
func (x *Executor) Code(a common.Address, block uint64) ([]byte, error) {
	if err := x.check(a); err != nil {
		return nil, err
	}
	then, done, err := x.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	contract, err := then.account(a)
	if err != nil || contract == nil || contract.Code == types.EmptyCodeHash {
		return nil, err
	}
	return then.code(contract.Code)
}

// Storage returns the value of a private contract's slot as it was after a block.
func (x *Executor) Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	if err := x.check(a); err != nil {
		return common.Hash{}, err
	}
	then, done, err := x.at(block)
	if err != nil {
		return common.Hash{}, err
	}
	defer done()
	return then.slot(a, slot)
}

// Call runs a transaction on the state after a block, without keeping its changes. Without parties it runs as one of the
// contract's.
func (x *Executor) Call(ctx context.Context, t *Transaction, block uint64) (*Result, error) {
	then, done, err := x.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	call := *t
	if len(call.Parties) == 0 && call.To != nil {
		var isPrivate bool
		if call.Parties, isPrivate = x.Contract(*call.To); !isPrivate {
			return nil, notPrivate(*call.To)
		}
	}
	if len(call.Parties) == 0 {
		return nil, errors.New("a private call needs a private contract or parties")
	}
	call.Parties = partiesOf(slices.Clone(call.Parties)...)
	x.lock.RLock()
	header, config := x.latest, x.config
	x.lock.RUnlock()
	if config == nil {
		return nil, errors.New("private transactions are starting")
	}
	if header == nil || header.Number.Uint64() != block {
		if header, err = headerAt(ctx, x.geth, block); err != nil {
			return nil, err
		}
	}
	if x.isExtension(&call) {
		return &Result{GasUsed: extensionGas}, nil // whether it does anything depends on the party, which is known when it is sealed
	}
	then.changes, then.codes = map[string][]byte{}, map[common.Hash][]byte{}
	state, result, err := newMachine(ctx, x.geth, config, header).run(ctx, then, &call, common.Hash{}, 0)
	if err != nil {
		return nil, err
	}
	for a, contract := range state.view.known {
		if contract != nil {
			if err = x.check(a); err != nil {
				return nil, err
			}
		}
	}
	if state.refusal != nil {
		return &Result{GasUsed: result.UsedGas, Err: state.refusal}, nil
	}
	return &Result{Return: result.Return(), GasUsed: result.UsedGas, Err: result.Err, Revert: result.Revert()}, nil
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
	for _, receipt := range found.Receipts {
		if receipt.Contract != nil && *receipt.Contract == a {
			return &receipt.Transaction, nil
		}
	}
	return nil, nil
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

// block completes the receipts and logs, which are stored without what the block tells.
func (r *record) block(number uint64, isRemoved bool) Block {
	all := Block{Number: number, Hash: r.Hash, Removed: isRemoved}
	index := uint(firstLog)
	for _, receipt := range r.Receipts {
		receipt.Block, receipt.BlockHash = number, r.Hash
		for _, log := range receipt.Logs {
			log.BlockNumber, log.BlockHash, log.BlockTimestamp = number, r.Hash, r.Time
			log.TxHash, log.TxIndex, log.Index, log.Removed = receipt.Transaction, receipt.Index, index, isRemoved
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
	// A contract that differs may lack logs here. Any member can claim a digest for a public address, which must not count.
	asked := slices.Clone(addresses)
	if len(asked) == 0 {
		for _, each := range x.Status().Stopped {
			asked = append(asked, each.Contract)
		}
	}
	asked = slices.DeleteFunc(asked, func(a common.Address) bool {
		_, isPrivate := x.Contract(a)
		return !isPrivate
	})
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

// Matches tells whether eth_getLogs would return a log. An empty list of topics takes any.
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
