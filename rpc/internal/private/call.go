package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/params"
)

// Call runs a transaction on the state after a block and discards its changes. A call to a private contract has the parties
// that the contract had then. Any other call sees what its parties see, or all this node's contracts if it has no parties.
func (r *Reader) Call(ctx context.Context, t *Transaction, block uint64) (*Result, error) {
	return r.TraceCall(ctx, t, block, nil)
}

// TraceCall is Call with a tracer, which may be nil.
func (r *Reader) TraceCall(ctx context.Context, t *Transaction, block uint64, tracer *tracing.Hooks) (*Result, error) {
	// Whether a proposal or a vote has an effect depends on the party that sends it, which Prepare checks.
	if t.Message || r.proposalAt(t.To) != nil || t.To == nil && decodeProposal(t.Data, nil) != nil {
		return &Result{GasUsed: params.TxGas}, nil
	}
	state, done, err := r.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	call := *t
	call.Version, call.Parties = version3, union(t.Parties) // a call changes nothing, so it may read groups that are not final
	if call.To != nil {
		contract, err := state.account(*call.To)
		if err == nil && contract != nil {
			call.Parties, err = state.parties(contract.Parties)
		}
		if err != nil {
			return nil, err
		}
	} else if len(call.Parties) == 0 {
		return nil, errors.New("a private call needs a private contract or parties")
	}
	guard, ran, err := r.chain.simulate(ctx, state, &call, tracer)
	if err != nil {
		return nil, err
	}
	result := &Result{GasUsed: ran.UsedGas}
	if err := r.judgeReads(guard, block); err != nil {
		return nil, err
	}
	if result.Err = r.manager.ErrorWithNames(cmp.Or(guard.conflict(), guard.refusal)); result.Err == nil {
		result.Return, result.Err, result.Revert = ran.Return(), ran.Err, ran.Revert()
	}
	return result, nil
}

// judgeReads applies the gate to the contracts that a call has used, which are known only afterwards.
func (r *Reader) judgeReads(g *guard, block uint64) error {
	wider, isHeld := r.currentHolds().first(block, g.view.tx.Parties)
	var used []common.Address
	for address, contract := range g.view.visible {
		if contract != nil {
			used = append(used, address)
		} else if change, isWaiting := r.changeFor(address, block, g.view.tx.Parties); isWaiting {
			return r.agreement.errHeld(change)
		} else if isHeld && !g.view.tx.IsTrial && g.mayHideContract(address) {
			return r.agreement.errHeld(wider)
		}
	}
	return r.agreement.Judge(block, Scope{Addresses: used})
}

// changeFor returns the waiting change that may give some parties a contract at an address.
func (l *ledger) changeFor(a common.Address, block uint64, parties []string) (hold, bool) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	change, isWaiting := l.changeOf(a, block)
	return change, isWaiting && isSubset(parties, change.After)
}

// Trace runs the private transactions of a block again, with the tracers that are given by their markers' hashes. A tracer
// is not called for a transaction that runs no code: a message, a proposal, a vote, or one that was refused at the start.
func (r *Reader) Trace(ctx context.Context, block uint64, tracers map[common.Hash]*tracing.Hooks) error {
	state, done, err := r.at(block)
	if err != nil {
		return err
	}
	defer done()
	blocks, err := r.chain.fetch(ctx, []uint64{block})
	if err != nil {
		return err
	}
	run := r.newRun(ctx, r.chain, state.from, blocks[0])
	run.tracers = maps.Clone(tracers)
	for _, c := range blocks[0].candidates {
		if err := run.runCandidate(c); err != nil || len(run.tracers) == 0 {
			return err
		}
	}
	return fmt.Errorf("the transaction manager lacks a payload of block %d", block)
}
