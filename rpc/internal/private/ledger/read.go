package ledger

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Reader answers questions about private contracts and transactions, and runs calls. It is safe for concurrent use.
type Reader struct {
	*Ledger
	chain     *evm.Chain
	manager   *tm.Client
	agreement *Agreement

	origins *lru.Cache[uint64, common.Hash] // by chain id
	pending *statedb.Results                // see WithPending
}

func NewReader(x *Executor) *Reader {
	return &Reader{x.Ledger, x.Chain, x.Manager, x.Agreement, lru.NewCache[uint64, common.Hash](statedb.MaxCachedGroups), nil}
}

// readState reads from the state after a block.
func readState[T any](r *Reader, block uint64, read func(*statedb.State) (T, error)) (value T, err error) {
	state, done, err := r.stateAt(block)
	if err != nil {
		return value, err
	}
	defer done()
	return read(state)
}

// Code returns the code of a private contract after a block.
func (r *Reader) Code(a common.Address, block uint64) ([]byte, error) {
	return readState(r, block, func(state *statedb.State) ([]byte, error) {
		_, code, err := state.ContractWithCode(a)
		return code, err
	})
}

// Storage returns the value of a private contract's slot after a block.
func (r *Reader) Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	return readState(r, block, func(state *statedb.State) (common.Hash, error) { return state.Slot(a, slot) })
}

// Nonce returns the nonce of a private contract after a block.
func (r *Reader) Nonce(a common.Address, block uint64) (uint64, error) {
	return readState(r, block, func(state *statedb.State) (uint64, error) {
		contract, err := state.Account(a)
		if err != nil || contract == nil {
			return 0, err
		}
		return contract.Nonce, nil
	})
}

// StorageRoot returns the root that a private contract's storage trie would have after a block.
func (r *Reader) StorageRoot(a common.Address, block uint64) (common.Hash, error) {
	return readState(r, block, func(state *statedb.State) (common.Hash, error) {
		return state.StorageRoot(a)
	})
}

// Receipt returns the receipt of a private transaction by the marker's hash, or nil if this node has none. Callers share the
// receipt, and must not change it.
func (r *Reader) Receipt(tx common.Hash, block uint64) (*wire.Receipt, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	found, err := r.resultsOf(block)
	return found.receipts[tx], err
}

// FinalGroupOf returns the group of a contract in a block, or zero unless only tagged transactions could change it there, and this
// node was a party. A former key gets no notice of its removal, so for the time until its retirement the group may come with a refusal.
func (r *Reader) FinalGroupOf(a common.Address, block uint64) (common.Hash, error) {
	group, err := readState(r, block-1, func(state *statedb.State) (common.Hash, error) { return r.Registry.ProtectedGroupOf(state, a) })
	then, former := r.Registry.Standing(group).Parties, r.manager.LastIdentity().Former
	if err != nil || !wire.Overlaps(then, former) {
		return group, err
	} else if r.Registry.WasRetiredBefore(then, block) {
		return common.Hash{}, nil
	}
	now, _ := r.Contract(a)
	return group, r.agreement.judgeAbsence(a, block, wire.Overlaps(now, former))
}

// Results returns the receipts and logs of a block that has run.
func (r *Reader) Results(block uint64) (statedb.Block, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	if block > r.Head.Number {
		return statedb.Block{}, errNotRun(block)
	}
	found, err := r.Store.ResultsOf(block)
	return found.Block(block, false), err
}

// Creation returns the hash of the transaction that created a private contract. It is nil if another contract did so, or if this
// node got the contract later.
func (r *Reader) Creation(a common.Address) (*common.Hash, error) {
	r.lock.RLock()
	defer r.lock.RUnlock()
	first, err := r.Store.FirstBlockOf(a)
	if err != nil {
		return nil, err
	}
	found, err := r.Store.ResultsOf(first)
	if err != nil {
		return nil, err
	}
	return found.Creation(a), nil
}
