package changes

import (
	"context"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// An import brings contracts from another network to their old addresses. Each party stages its own copy of the state. The
// import is then a party change from no parties to all: a party approves only if its copy has the proposed digests, and the
// state arrives by a handover, which the transaction managers keep like any other payload.

// ImportPart is a part of the state of a contract that is to be imported.
type ImportPart = statedb.ImportPart

// staging opens the store with the staged contracts, and returns their state.
func (c *Changes) staging() (*statedb.State, error) {
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	if c.Staged == nil {
		opened, err := statedb.OpenStore(c.stagingPath, c.stagingSecret, statedb.SmallCache)
		if err != nil {
			return nil, err
		}
		c.Staged, c.stagedDigests = opened, map[common.Address]common.Hash{}
	}
	return c.Staged.StateAt(0), nil
}

func (c *Changes) CloseStaging() error {
	if c.Staged == nil {
		return nil
	}
	return c.Staged.Close()
}

// StageImport stores parts of contracts for an import. Nothing leaves the node.
func (c *Changes) StageImport(parts []ImportPart) error {
	if _, err := c.staging(); err != nil {
		return err
	}
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	clear(c.stagedDigests)
	return c.Staged.Stage(parts)
}

// DiscardImport deletes everything that was staged.
func (c *Changes) DiscardImport() error {
	if _, err := c.staging(); err != nil {
		return err
	}
	return c.Staged.DiscardStaged()
}

// StagedStorageRoot returns the storage root of a staged contract, for comparison with the old network's.
func (c *Changes) StagedStorageRoot(contract common.Address) (common.Hash, error) {
	state, err := c.staging()
	if err != nil {
		return common.Hash{}, err
	}
	if _, err := state.StagedAccount(contract); err != nil {
		return common.Hash{}, err
	}
	return state.StorageRoot(contract)
}

// stagedDigest returns the digest of a staged contract. It is kept until more is staged, because planning, proposing and approving
// each need it, and it is most of an import's work.
func (c *Changes) stagedDigest(contract common.Address) (common.Hash, error) {
	c.stagingLock.Lock()
	defer c.stagingLock.Unlock()
	if _, isKnown := c.stagedDigests[contract]; !isKnown {
		total, err := c.Staged.SumAt(contract, 0)
		if err != nil {
			return common.Hash{}, err
		}
		c.stagedDigests[contract] = total.Digest(contract)
	}
	return c.stagedDigests[contract], nil
}

// NewImport returns the proposal to import staged contracts, which must have the same parties.
func (c *Changes) NewImport(contracts []common.Address) (*wire.Proposal, error) {
	state, err := c.staging()
	if err != nil {
		return nil, err
	}
	p := &wire.Proposal{Contracts: contracts}
	for i, address := range contracts {
		contract, err := state.StagedAccount(address)
		if err != nil {
			return nil, err
		}
		parties, err := state.Parties(contract.Parties)
		if err != nil {
			return nil, err
		}
		if i > 0 && !slices.Equal(parties, p.Add) {
			return nil, errOtherParties(contracts[0], p.Add, address, parties)
		}
		digest, err := c.stagedDigest(address)
		if err != nil {
			return nil, err
		}
		p.Add, p.Imports = parties, append(p.Imports, digest)
	}
	return p, nil
}

// checkImport refuses to approve an import unless this node has staged the same state and has none of the contracts.
func (c *Changes) checkImport(ctx context.Context, identity *tm.Identity, p *wire.Proposal) error {
	own, err := c.NewImport(p.Contracts)
	if err != nil {
		return err
	}
	if !slices.Equal(own.Add, p.Add) {
		return fmt.Errorf("this node has staged %v for %s, and the proposal is for %s",
			p.Contracts[0], tm.JoinWithAnd(own.Add), tm.JoinWithAnd(p.Add))
	}
	var differing []string
	for i, contract := range p.Contracts {
		if c.IsPrivate(contract) {
			return fmt.Errorf("this node has %v already", contract)
		}
		if own.Imports[i] != p.Imports[i] {
			differing = append(differing, contract.String())
		}
	}
	if len(differing) > 0 {
		return fmt.Errorf("this node has staged another state of %s than the proposer", tm.JoinWithAnd(differing))
	}
	return c.checkJoining(ctx, identity, p)
}

// sourceOf returns the state to hand over: that after the handover's block, or the staged one for a new import.
func (c *Changes) sourceOf(h *statedb.Handover, state *statedb.State) (*statedb.State, error) {
	if effect, err := state.Effect(h.Proposal, h.Address); err != nil || !h.IsImport() || effect == statedb.Applied {
		return state, err
	}
	return c.staging()
}
