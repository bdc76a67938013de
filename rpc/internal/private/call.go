package private

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/params"
)

// Call runs a transaction on the state after a block and discards its changes. A call to a private contract has the parties
// that the contract had then. Any other call sees what its parties see, or all this node's contracts if it has no parties.
func (x *Executor) Call(ctx context.Context, t *Transaction, block uint64) (*Result, error) {
	return x.TraceCall(ctx, t, block, nil)
}

// TraceCall is Call with a tracer, which may be nil.
func (x *Executor) TraceCall(ctx context.Context, t *Transaction, block uint64, tracer *tracing.Hooks) (*Result, error) {
	// Whether a proposal or a vote has an effect depends on the party that sends it, which Seal checks.
	if t.Message || x.proposalAt(t.To) != nil || t.To == nil && decodeProposal(t.Data, nil) != nil {
		return &Result{GasUsed: params.TxGas}, nil
	}
	state, done, err := x.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	call := *t
	call.Version, call.Parties = latestVersion, union(t.Parties)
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
	guard, ran, err := x.simulate(ctx, state, &call, tracer)
	if err != nil {
		return nil, err
	}
	result := &Result{GasUsed: ran.UsedGas}
	for address, contract := range guard.view.visible {
		if contract != nil {
			if err := x.check(address); err != nil {
				return nil, err
			}
		}
	}
	if result.Err = x.withNames(cmp.Or(guard.conflict(), guard.refusal)); result.Err == nil {
		result.Return, result.Err, result.Revert = ran.Return(), ran.Err, ran.Revert()
	}
	return result, nil
}

// simulate runs a transaction on a state, in the context of the state's block, with at most the gas that this block allows.
func (x *Executor) simulate(ctx context.Context, state *privateState, t *Transaction, tracer *tracing.Hooks) (*guard, *core.ExecutionResult, error) {
	machine, err := x.machineAt(ctx, state.block)
	if err != nil {
		return nil, nil, err
	}
	machine.tracer = tracer
	if x.settings.IdleTime != nil && !t.AtBlockTime {
		// A fork begins only with a block.
		if now, ok := x.settings.IdleTime(); ok && machine.config.LatestFork(now) == machine.config.LatestFork(machine.header.Time) {
			present := *machine.header
			present.Time = now
			machine.header = &present
		}
	}
	limited := *t
	limited.Gas = min(t.Gas, maxGas(machine.rules()))
	return machine.run(ctx, state, &limited, common.Hash{}, 0)
}

// machineAt returns a machine with the context and the public state of a block.
func (x *Executor) machineAt(ctx context.Context, block uint64) (*machine, error) {
	config, err := x.chainConfig()
	if err != nil {
		return nil, err
	}
	x.lock.RLock()
	header := x.latest
	x.lock.RUnlock()
	if header == nil || header.Number.Uint64() != block {
		if header, err = headerAt(ctx, x.geth, block); err != nil {
			return nil, err
		}
	}
	return x.newMachine(ctx, config, header), nil
}

// Trace runs a private transaction again with a tracer, after the private transactions before it in its block. The tracer
// is not called for a transaction that runs no code: a message, a proposal, a vote, or one that was refused at the start.
func (x *Executor) Trace(ctx context.Context, marker common.Hash, tracer *tracing.Hooks) error {
	config, err := x.chainConfig()
	if err != nil {
		return err
	}
	state, done := x.latestState()
	defer done()
	at, err := read(state.from, key(markerKey, marker[:]))
	if err != nil {
		return err
	}
	if at == nil {
		return fmt.Errorf("%v is no private transaction of this node's", marker)
	}
	number := binary.BigEndian.Uint64(at)
	blocks, err := x.fetch(ctx, []uint64{number})
	if err != nil {
		return err
	}
	found, machine := newResults(newState(state.from, number-1)), x.newMachine(ctx, config, blocks[0].header)
	for _, t := range blocks[0].private {
		if t.marker == marker {
			machine.tracer = tracer
		}
		if _, err := machine.transaction(ctx, found, t); err != nil || t.marker == marker {
			return err
		}
	}
	return fmt.Errorf("the transaction manager lacks the payload of %v", marker)
}
