package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Call runs a transaction on the state after a block and discards its changes. A call to a private contract has the parties
// that the contract had then. Any other call sees what its parties see, or all this node's contracts if it has no parties.
func (r *Reader) Call(ctx context.Context, t *wire.Transaction, block uint64) (*wire.Result, error) {
	return r.TraceCall(ctx, t, block, nil)
}

// TraceCall is Call with a tracer, which may be nil.
func (r *Reader) TraceCall(ctx context.Context, t *wire.Transaction, block uint64, tracer *tracing.Hooks) (*wire.Result, error) {
	// Whether a proposal or a vote has an effect depends on the party that sends it, which Prepare checks.
	if t.Message || t.To == nil && wire.DecodeProposal(t.Data, nil) != nil {
		return &wire.Result{GasUsed: params.TxGas}, nil
	}
	began := r.presentWaits()
	state, done, err := r.stateAt(block)
	if err != nil {
		return nil, err
	}
	defer done()
	call := *t
	call.IsPending = r.pending != nil
	call.Version, call.Parties = wire.Version3, wire.Union(t.Parties) // a call changes nothing, so it may read groups that are not final
	if call.To != nil {
		contract, err := state.Account(*call.To)
		if contract != nil && contract.IsProposal() {
			return &wire.Result{GasUsed: params.TxGas}, nil
		} else if err == nil && contract != nil {
			call.Parties, err = state.Parties(contract.Parties)
		}
		if err != nil {
			return nil, err
		}
	} else if len(call.Parties) == 0 {
		return nil, errors.New("a private call needs a private contract or parties")
	}
	guard, ran, err := r.chain.Simulate(ctx, state, &call, tracer)
	if err != nil {
		return nil, err
	}
	result := &wire.Result{GasUsed: ran.UsedGas}
	if err := r.judgeReads(guard, block, began); err != nil {
		return nil, err
	}
	if result.Err = r.manager.ErrorWithNames(cmp.Or(guard.Conflict(), guard.Refusal)); result.Err == nil {
		result.Return, result.Err, result.Revert = ran.Return(), ran.Err, ran.Revert()
	}
	return result, nil
}

// moment is what a node waits for when a call starts. The call has that state, so it is refused even if a wait ends while it runs.
type moment struct {
	waits
	notices []statedb.Notice
}

func (r *Reader) presentWaits() moment {
	notices := r.Registry.NoticesFor(r.manager.LastIdentity())
	r.lock.RLock()
	defer r.lock.RUnlock()
	return moment{r.waits, notices}
}

// judgeReads applies the gate to the contracts that a call has used, which are known only afterwards.
func (r *Reader) judgeReads(g *evm.Overlay, block uint64, began moment) error {
	t := g.View.Tx
	doubt := r.judgeWider(t.Parties, block, began.holds)
	var used []common.Address
	for address, contract := range g.View.Visible {
		for _, change := range began.changing {
			mayAlter := wire.IsSubset(t.Parties, change.After)
			if contract != nil {
				parties := r.Registry.Standing(contract.Parties).Parties // nil for a contract that this node has left
				mayAlter = parties == nil && !change.IsNotice() || change.MayReplace(parties)
			}
			if mayAlter && change.Covers(block) && change.Names(address) {
				return r.agreement.ErrHeld(change)
			}
		}
		switch {
		case contract == nil && doubt != nil && !t.IsTrial && g.MayHideContract(address):
			return doubt
		case contract != nil && began.holds[contract.Parties].Covers(block):
			return r.agreement.ErrHeld(began.holds[contract.Parties])
		case contract != nil && (!t.IsPending || r.IsPrivate(address)): // the gate knows no contract before its block
			used = append(used, address)
		}
	}
	return cmp.Or(r.agreement.Judge(block, Scope{Addresses: used, ReadsState: true}), r.judgeNoticedReads(g, block, began.notices))
}

// judgeNoticedReads is checkNotices for a call. A node that is removed keeps the contract's state, so it answers a call at the plain
// URL that looks at nothing else.
func (r *Reader) judgeNoticedReads(g *evm.Overlay, block uint64, notices []statedb.Notice) error {
	t := g.View.Tx
	looksFurther := t.GroupChain || t.To == nil
	for address, contract := range g.View.Visible {
		looksFurther = looksFurther || address != *t.To && (address != t.From || contract != nil)
	}
	if len(notices) == 0 || !looksFurther {
		return nil
	}
	err := r.agreement.judgeNotices(notices, block, MovingChainID(t.Parties...))
	for address, contract := range g.View.Visible {
		if contract != nil && err == nil {
			err = r.agreement.judgeNotices(notices, block, MovingContract(address, r.Registry.Standing(contract.Parties).Parties))
		}
	}
	return err
}

// judgeWider refuses if a group that has at least some parties is held or stopped. It may then have contracts that this node lacks.
func (r *Reader) judgeWider(parties []string, block uint64, held Holds) error {
	if wider, isHeld := held.First(block, parties); isHeld {
		return r.agreement.ErrHeld(wider)
	}
	r.lock.RLock()
	defer r.lock.RUnlock()
	if len(r.differing) == 0 {
		return nil
	}
	isOther := func(group common.Hash) bool { return !wire.IsSubset(parties, r.Registry.Standing(group).Parties) }
	if wider := slices.DeleteFunc(r.Registry.Opened(), isOther); len(wider) > 0 {
		return r.judgeServed(wider...)
	}
	return nil
}

// Trace runs the private transactions of a block again, with the tracers that are given by their markers' hashes. A tracer
// is not called for a transaction that runs no code: a message, a proposal, a vote, or one that was refused at the start.
func (r *Reader) Trace(ctx context.Context, block uint64, tracers map[common.Hash]*tracing.Hooks) error {
	state, done, err := r.At(block)
	if err != nil {
		return err
	}
	defer done()
	blocks, err := r.chain.Fetch(ctx, []uint64{block})
	if err != nil {
		return err
	}
	run := r.newRun(ctx, r.chain, state.At(block-1), blocks[0])
	run.tracers = maps.Clone(tracers)
	for _, c := range blocks[0].Candidates {
		if err := run.runCandidate(c); err != nil {
			return err
		} else if slices.ContainsFunc(run.Waiting, func(step statedb.Waiting) bool { return tracers[step.Transaction] != nil }) {
			break // it has run without a write that it reads
		} else if len(run.tracers) == 0 {
			return nil
		}
	}
	return fmt.Errorf("the transaction manager lacks a payload of block %d", block)
}
