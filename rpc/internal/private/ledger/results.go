package ledger

import (
	"cmp"
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// LogQuery selects logs as eth_getLogs does.
type LogQuery struct {
	From, To  uint64
	Addresses []common.Address
	Topics    [][]common.Hash
	Chain     statedb.GroupChain // of the URL
	Limit     int                // if it is not 0, the result ends with the block in which it gets more logs than this
}

// Logs returns the private logs for a query.
func (r *Reader) Logs(ctx context.Context, q LogQuery) (logs []*types.Log, err error) {
	state, done := r.LatestState()
	defer done()
	if q.To > state.Block {
		return nil, errNotRun(q.To)
	}
	blocks, err := state.BlocksWithLogs(q.From, q.To, q.Addresses, q.Topics)
	if err != nil {
		return nil, err
	}
	for _, block := range blocks {
		found, err := state.ResultsOf(block)
		if err != nil || ctx.Err() != nil {
			return nil, cmp.Or(err, ctx.Err())
		}
		for _, log := range found.Block(block, false).LogsOn(q.Chain, q.Addresses) {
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
func (r *Reader) Payload(ctx context.Context, hash []byte) (*wire.Transaction, error) {
	found, err := r.manager.Payloads(ctx, [][]byte{hash})
	if err != nil || found[0] == nil {
		return nil, err
	}
	if t := wire.Decode(found[0].Payload); t != nil {
		return t, nil
	}
	return &wire.Transaction{Data: found[0].Payload, Raw: true}, nil
}

// MaxGas returns the most gas that a new transaction can have, by the rules of the last block that has run.
func (r *Reader) MaxGas(ctx context.Context) (uint64, error) {
	machine, err := r.chain.MachineAt(ctx, r.Block())
	if err != nil {
		return 0, err
	}
	return wire.MaxGas(machine.Rules()), nil
}
