package ledger

import (
	"context"
	"maps"

	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// WithPending returns readers that also see the effects of some markers that are in no block yet. Their state is that of the block
// after the given one, if it had these markers after those that r sees already. Nothing is stored.
func (r *Reader) WithPending(ctx context.Context, block uint64, markers []*types.Transaction) (Readers, error) {
	state, done, err := r.stateAt(block)
	if err != nil {
		return nil, err
	}
	defer done()
	next, machine, err := r.chain.Pending(ctx, block, markers)
	if err != nil {
		return nil, err
	}
	run := r.newRun(ctx, r.chain, state.At(next.Number()-1), next)
	run.State.AddChanges(state)
	if run.machine = machine; r.pending != nil {
		maps.Copy(run.Gas, r.pending.Gas)
	}
	for _, c := range next.Candidates {
		if c.Payload == nil { // it may still be on its way, and holds nothing so far
			continue
		} else if err := run.runCandidate(c); err != nil {
			return nil, err
		}
	}
	wider := *r
	wider.pending = run.Results
	return &wider, nil
}

// stateAt is like At, with the effects of the reader's pending markers.
func (r *Reader) stateAt(block uint64) (*statedb.State, func() error, error) {
	state, done, err := r.At(block)
	if err == nil && r.pending != nil {
		state.AddChanges(r.pending.State)
	}
	return state, done, err
}
