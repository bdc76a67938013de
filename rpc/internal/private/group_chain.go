package private

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
)

// A GroupChain selects the private results that a URL shows. The zero value is the plain URL's, which shows all.
//
// Once a group is final, its chain has only its own logs beside the public ones. So no other group can hold it back, or change
// the indexes of its logs.
type GroupChain struct {
	ID   uint64
	eras []era // the latest first
}

// An era is a time in which a final group has had the chain id.
type era struct {
	after uint64 // block
	group common.Hash
}

// ChainOf returns the chain of the group that some parties have now.
func (r *Reader) ChainOf(g *Group) (GroupChain, error) {
	state, done := r.latestState()
	defer done()
	chain := GroupChain{ID: g.ChainID.Uint64()}
	for group, until := partiesHash(g.Parties), state.block; r.registry.standing(group).isFinalAfter(until); {
		origin, moved, err := versionAt(state.from, key(originKey, group[:]), until)
		if err != nil {
			return chain, err
		}
		chain.eras = append(chain.eras, era{max(moved, r.registry.standing(group).finalAt), group})
		var earlier common.Hash
		for _, d := range r.registry.stepsIn(moved) {
			before, err := newState(state.from, moved-1).group(partiesHash(d.Motion.flagged(flagBefore)))
			if err != nil {
				return chain, err
			} else if bytes.Equal(before.origin[:], origin) {
				earlier = before.parties
			}
		}
		group, until = earlier, moved-1
	}
	return chain, nil
}

func (c GroupChain) groupIn(block uint64) (group common.Hash, isFinal bool) {
	for _, e := range c.eras {
		if block > e.after {
			return e.group, true
		}
	}
	return group, false
}

// IsOrdered reports whether a block has only public logs and the group's own, which are then numbered together.
func (c GroupChain) IsOrdered(block uint64) bool {
	_, isFinal := c.groupIn(block)
	return isFinal
}

// Shows reports whether the chain's blocks list the result of a transaction.
func (c GroupChain) Shows(receipt *Receipt) bool {
	group, isFinal := c.groupIn(receipt.Block)
	return !isFinal || receipt.Group == group
}

// Numbered returns a receipt whose logs have their indexes on this chain.
func (c GroupChain) Numbered(receipt *Receipt) *Receipt {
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

// LogsBefore returns the number that a chain adds to the indexes of a public transaction's logs.
func (r *Reader) LogsBefore(chain GroupChain, block uint64, transaction uint) (count uint, err error) {
	if !chain.IsOrdered(block) {
		return 0, nil
	}
	r.lock.RLock()
	defer r.lock.RUnlock()
	found, err := r.resultsOf(block)
	for _, receipt := range found.receipts {
		if receipt.Index < transaction && chain.Shows(receipt) {
			count += uint(len(receipt.Logs))
		}
	}
	return count, err
}

// numberLogs sets FirstLog in the receipts. It is stored, so that a query for logs needs no public receipts.
func (r *blockRun) numberLogs() error {
	isNumbered := func(receipt *Receipt) bool { return len(receipt.Logs) > 0 && receipt.Group != common.Hash{} }
	var public []hexutil.Bytes
	if r.block.header.Bloom != (types.Bloom{}) && slices.ContainsFunc(r.receipts, isNumbered) {
		if err := r.machine.geth.CallContext(r.ctx, &public, "debug_getRawReceipts", r.block.hash); err != nil || len(public) == 0 {
			return cmp.Or(err, errors.New("geth lacks the block's receipts"))
		}
	}
	next, publicLogs, ownLogs := 0, 0, map[common.Hash]int{}
	for _, receipt := range r.receipts {
		for ; next < min(int(receipt.Index), len(public)); next++ {
			var earlier types.Receipt
			if err := earlier.UnmarshalBinary(public[next]); err != nil {
				return err
			}
			publicLogs += len(earlier.Logs)
		}
		if isNumbered(receipt) {
			receipt.FirstLog = uint(publicLogs + ownLogs[receipt.Group])
			ownLogs[receipt.Group] += len(receipt.Logs)
		}
	}
	return nil
}

// On returns the part of a block that a chain lists.
func (b Block) On(chain GroupChain) Block {
	if !chain.IsOrdered(b.Number) {
		return b
	}
	return b.with(chain.Shows)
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

// with returns a block with only some of its receipts, and their logs.
func (b Block) with(keeps func(*Receipt) bool) Block {
	receipts := b.Receipts
	b.Receipts, b.Logs = nil, nil
	for _, receipt := range receipts {
		if keeps(receipt) {
			b.Receipts, b.Logs = append(b.Receipts, receipt), append(b.Logs, receipt.Logs...)
		}
	}
	return b
}
