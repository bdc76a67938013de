package evm

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func Names(tx *types.Transaction, name []byte) bool {
	return len(tx.Data()) == tm.HashBytes && bytes.HasPrefix(tx.Data(), name)
}

// WasNamed reports whether a transaction up to the state's block starts with a name. No payload has such a hash, so the index of
// missing payloads has each block with such a transaction. That index differs between nodes, and can have blocks of a chain that
// was replaced, so only the block itself decides.
func (c *Chain) WasNamed(ctx context.Context, state *statedb.State, name []byte) (found bool, err error) {
	err = state.EachBlockLacking(name, func(block uint64) (bool, error) {
		if block > state.Block {
			return true, nil
		}
		var raw hexutil.Bytes
		if err := c.Geth.CallContext(ctx, &raw, "debug_getRawBlock", hexutil.Uint64(block)); err != nil {
			return false, err
		}
		whole, err := statedb.DecodeBlock(raw, block)
		found = err == nil && slices.ContainsFunc(whole.Transactions(), func(tx *types.Transaction) bool { return Names(tx, name) })
		return !found, err
	})
	return found, err
}

// Fetch reads blocks from geth, and their payloads from the transaction manager.
func (c *Chain) Fetch(ctx context.Context, numbers []uint64) ([]*statedb.Fetched, error) {
	raw := make([]hexutil.Bytes, len(numbers))
	batch := make([]rpc.BatchElem, len(numbers))
	for i, number := range numbers {
		batch[i] = rpc.BatchElem{Method: "debug_getRawBlock", Args: []any{hexutil.Uint64(number)}, Result: &raw[i]}
	}
	if err := CallAll(ctx, c.Geth, batch); err != nil {
		return nil, err
	}
	blocks := make([]*statedb.Fetched, len(numbers))
	var candidates []*statedb.Candidate
	for i, number := range numbers {
		whole, err := statedb.DecodeBlock(raw[i], number)
		if err != nil {
			return nil, err
		}
		b := &statedb.Fetched{Header: whole.Header(), Hash: whole.Hash(), Size: len(raw[i])}
		for index, tx := range whole.Transactions() {
			if err := c.add(ctx, &statedb.Candidate{Block: b, Index: index, At: wire.PositionOf(number, index), Tx: tx}); err != nil {
				return nil, fmt.Errorf("transaction %v: %w", tx.Hash(), err)
			}
		}
		blocks[i], candidates = b, append(candidates, b.Candidates...)
	}
	return blocks, c.addPayloads(ctx, candidates)
}

// Pending returns a block with some markers that follows another, and its machine. It leaves out the records of decisions.
func (c *Chain) Pending(ctx context.Context, parent uint64, markers []*types.Transaction) (*statedb.Fetched, *Machine, error) {
	machine, err := c.MachineAt(ctx, parent)
	if err != nil {
		return nil, nil, err
	}
	machine.advance()
	b := &statedb.Fetched{Header: machine.header}
	for index, tx := range markers {
		if len(tx.Data()) != tm.HashBytes {
			continue
		} else if err := c.add(ctx, &statedb.Candidate{Block: b, Index: index, At: wire.PositionOf(parent+1, index), Tx: tx}); err != nil {
			return nil, nil, err
		}
	}
	return b, machine, c.addPayloads(ctx, b.Candidates)
}

// add adds a transaction to its block if it may be a marker, or may have a decision of this node's; see Executor.admit.
func (c *Chain) add(ctx context.Context, each *statedb.Candidate) (err error) {
	b, data := each.Block, each.Tx.Data()
	mayBeRecord := each.IsMarker() && len(data) > tm.HashBytes && len(data) <= statedb.MaxRecordBytes
	if len(data) != tm.HashBytes && !mayBeRecord {
		return nil
	}
	if each.Account, err = types.Sender(types.LatestSigner(c.ChainConfig()), each.Tx); err != nil || !mayBeRecord {
		b.Candidates = append(b.Candidates, each)
		return err
	}
	found, err := c.Manager.PeekAtRecord(ctx, data)
	if found == nil {
		return err
	}
	identity, err := c.Manager.Identity(ctx)
	if m := c.DecodeMotion(found.Content, found.Parties); m != nil && err == nil {
		own := wire.Without(m.Parties, wire.Without(m.Parties, identity.Keys...)...)
		b.Decisions = append(b.Decisions, &wire.Decided{Motion: *m, Signers: found.Signers, Secret: nil, Own: own, At: each.At, Transaction: each.Tx.Hash(), Account: each.Account, Record: data})
	}
	return err
}

// addPayloads gives the candidates their payloads.
func (c *Chain) addPayloads(ctx context.Context, candidates []*statedb.Candidate) error {
	names := make([][]byte, len(candidates))
	for i, each := range candidates {
		names[i] = each.Name()
	}
	payloads, err := c.Manager.Payloads(ctx, names)
	for i, payload := range payloads {
		if candidates[i].Payload = payload; payload != nil {
			candidates[i].Block.Size += len(payload.Payload)
		}
	}
	return err
}
