package statedb

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A GroupChain selects the private results that a URL shows. The zero value is the plain URL's, which shows all.
//
// Once a group is final, its chain has only its own logs beside the public ones. So no other group can hold it back, or change
// the indexes of its logs.
type GroupChain struct {
	ID      uint64
	Eras    []Era  // the latest first
	EndedAt uint64 // the last block of the last era, if no group of this node has the id any more
}

// An Era is a time in which a final group has had the chain id.
type Era struct {
	After   uint64 // block
	Group   common.Hash
	Parties []string
}

// NoGroup has the eras in which none of this node's groups had a chain id. Its chain then lists no private results.
var NoGroup = common.MaxHash

// EraOf returns the era of a block, if the group was final then.
func (c GroupChain) EraOf(block uint64) (era Era, isFinal bool) {
	for _, e := range c.Eras {
		if block > e.After && (c.EndedAt == 0 || block <= c.EndedAt) {
			return e, true
		}
	}
	return era, false
}

// IsOrdered reports whether a block has only public logs and the group's own, which are then numbered together.
func (c GroupChain) IsOrdered(block uint64) bool {
	_, isFinal := c.EraOf(block)
	return isFinal
}

// Shows reports whether the chain's blocks list the result of a transaction.
func (c GroupChain) Shows(receipt *wire.Receipt) bool {
	era, isFinal := c.EraOf(receipt.Block)
	return !isFinal || receipt.Group == era.Group
}

// Numbered returns a receipt whose logs have their indexes on this chain.
func (c GroupChain) Numbered(receipt *wire.Receipt) *wire.Receipt {
	if !c.IsOrdered(receipt.Block) || !c.Shows(receipt) {
		return receipt
	}
	numbered := *receipt
	numbered.Logs = make([]*types.Log, len(receipt.Logs))
	for i, shared := range receipt.Logs {
		log := *shared
		log.Index, numbered.Logs[i] = receipt.FirstLog+uint(i), &log
	}
	return &numbered
}

// On returns the part of a block that a chain lists.
func (b Block) On(chain GroupChain) Block {
	if !chain.IsOrdered(b.Number) {
		return b
	}
	return b.With(chain.Shows)
}

// LogsOn returns the logs that a query for some addresses can get on a chain. If it names its contracts, these may belong to any
// group. The logs of the group's signed transactions have the signer's hash.
func (b Block) LogsOn(chain GroupChain, addresses []common.Address) (logs []*types.Log) {
	for _, receipt := range b.Receipts {
		if len(receipt.Logs) == 0 || len(addresses) == 0 && !chain.Shows(receipt) {
			continue
		}
		tx := receipt.SignedFor(chain.ID)
		for _, log := range chain.Numbered(receipt).Logs {
			if tx != nil {
				renamed := *log
				renamed.TxHash, log = tx.Hash(), &renamed
			}
			logs = append(logs, log)
		}
	}
	return logs
}

// With returns a block with only some of its receipts, and their logs.
func (b Block) With(keeps func(*wire.Receipt) bool) Block {
	receipts := b.Receipts
	b.Receipts, b.Logs = nil, nil
	for _, receipt := range receipts {
		if keeps(receipt) {
			b.Receipts, b.Logs = append(b.Receipts, receipt), append(b.Logs, receipt.Logs...)
		}
	}
	return b
}
