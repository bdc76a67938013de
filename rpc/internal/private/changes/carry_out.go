package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// ChangeTasks returns a task for each approved change of parties that lacks a decision.
func (k *Keeper) ChangeTasks() (tasks []task) {
	identity := k.manager.LastIdentity()
	now, done := k.Inspect()
	defer done()
	for address, p := range now.Extensions {
		if !p.IsTagged || !wire.Overlaps(identity.Keys, p.Voters()) {
			continue
		}
		id, what := p.ID(address), fmt.Sprintf("the change of parties %v cannot be carried out", address)
		if change, ok := k.registry.Change(id); ok {
			h := &statedb.Handover{Proposal: p, Address: address, Block: change.At.Block()}
			carriers := h.Witnesses()
			if change.Handover == nil && h.IsOrphaned(identity) {
				carriers = h.After()
			}
			if wire.Overlaps(identity.Keys, carriers) && k.awaitsSnapshot(h, change) {
				carry := func(ctx context.Context) error { return k.handOver(ctx, h) }
				tasks = append(tasks, task{crypto.Keccak256Hash(id[:]), what, k.turnAmong(carriers), carry})
			}
			continue
		}
		if change, err := now.ChangeState(address, identity); change != ledger.ChangeApproved && err == nil {
			continue
		}
		// The new parties become a final group first, which only they can do and see.
		first := p.After()
		t := task{id, what, k.turnAmong(slices.Concat(first, wire.Without(p.Voters(), first...))), func(ctx context.Context) error {
			if wire.Overlaps(identity.Keys, first) {
				if err := k.makeFinal(ctx, first, common.Address{}); err != nil {
					return err
				}
			}
			return k.applyApproved(ctx, p, address)
		}}
		tasks = append(tasks, t)
	}
	return tasks
}

func (k *Keeper) applyApproved(ctx context.Context, p *wire.Proposal, address common.Address) error {
	m := k.chain.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: k.Block(), Proposal: address, Change: p.ID(address)}, p.Parties(), p.Absent())
	m.SetFlag(wire.FlagBefore, p.Before)
	m.SetFlag(wire.FlagAfter, p.After())
	addProposal := func() (err error) {
		m.Decision.Attachment, err = statedb.Attach(ctx, k.manager, m.Parties, p.Encode())
		return err
	}
	return k.decide(ctx, m, addProposal, func() bool {
		_, ok := k.registry.Change(m.Decision.Change)
		return ok
	})
}

var errNotApproved = errors.New("this node knows no such approved change")

func (k *Keeper) checkChange(ctx context.Context, m *wire.Motion, isTrial bool) error {
	identity, address := k.manager.LastIdentity(), m.Decision.Proposal
	p := k.ProposalAt(&address)
	if p == nil || !p.IsTagged || p.ID(address) != m.Decision.Change || !p.Fits(m) {
		return errNotApproved
	}
	state, done := k.LatestState()
	defer done()
	// The decision must end with a chain that loses the approval, and the node that asks has chosen its block.
	if outcome, err := state.At(m.Decision.Block).Slot(address, statedb.OutcomeSlot); outcome != statedb.Approved || err != nil {
		return cmp.Or(err, errNotApproved)
	}
	if wire.Overlaps(identity.Keys, p.After()) && !k.registry.Standing(wire.PartiesHash(p.After())).IsFinalAfter(m.Decision.Block) {
		return errors.New("the new parties are no final group yet")
	}
	if _, isDecided := k.registry.Change(m.Decision.Change); isDecided {
		return errors.New("the change has been carried out")
	}
	now, release := k.Inspect()
	isHeld := now.Holds[wire.PartiesHash(p.Before)].At != 0 || now.Changing.Precede(p)
	release()
	if isHeld {
		return fmt.Errorf("%w, as the contracts are paused", statedb.ErrBehind)
	}
	// The decision makes an overtaken change void for good. This node may have got its contracts or its chain id by the other one.
	if !k.isOvertaken(p) {
		if err := k.checkNotTaken(p); err != nil {
			return err
		}
	}
	if err := cmp.Or(k.Changes.checkOwnsChainID(identity, p), k.checkNoCollision(p, address)); err != nil {
		return localError{err}
	}
	if isTrial {
		return nil
	}
	if attached, _, err := ledger.ProposalOf(ctx, k.manager, m); attached == nil {
		return cmp.Or(err, errors.New("the proposal has not arrived"))
	}
	return nil
}

// isOvertaken reports whether a present party of a change has taken part in another one for the same contract or chain id. A second
// import is void for all its parties only if the first had the same parties.
func (k *Keeper) isOvertaken(p *wire.Proposal) bool {
	return slices.ContainsFunc(k.registry.ChangesFrom(0), func(d *wire.Decided) bool {
		other := k.ProposalAt(&d.Content().Proposal)
		return other != nil && (wire.Overlaps(other.Before, p.Before) || p.IsImport() && slices.Equal(other.After(), p.After())) &&
			(slices.ContainsFunc(p.Contracts, other.Names) || p.MovesGroup() && other.Group == p.Group)
	})
}

// checkNotTaken refuses a change that brings an address or a chain id which another group has on this node.
func (k *Keeper) checkNotTaken(p *wire.Proposal) error {
	identity := k.manager.LastIdentity()
	for _, contract := range p.Contracts {
		if err := k.CheckNotTaken(p, contract); err != nil {
			return localError{err}
		}
	}
	if !p.MovesGroup() {
		return nil
	}
	if !wire.Overlaps(identity.Keys, p.Before) { // a present party knows that the id is the group's
		if err := k.checkNotPromised(p.Group); err != nil { // before the groups, as such a move may run meanwhile
			return err
		}
	}
	now, done := k.Inspect()
	defer done()
	others, err := k.firstRival(now, p.Group, p.Contracts, func(r rival) bool { return r.blocksDecision(p) })
	if others != nil {
		return localError{fmt.Errorf("the change claims the chain id of %s", tm.JoinWithAnd(others))}
	}
	return err
}

// awaitsSnapshot reports whether a member still needs the state of a change's contracts.
func (k *Keeper) awaitsSnapshot(h *statedb.Handover, change statedb.DecidedChange) bool {
	identity := k.manager.LastIdentity()
	if k.registry.Ballot(wire.PartiesHash(h.After()), nil).IsVoid(change.Step()) {
		return false
	}
	return slices.ContainsFunc(wire.Without(h.After(), change.Received...), func(party string) bool {
		keys := []string{party}
		if slices.Contains(h.Renewed(identity, h.Proposers()), party) { // its node has the contracts
			keys = append(keys, h.Before...)
		}
		return identity.IsMember(party) && k.registry.NeedsSnapshot(h, keys)
	})
}

// hasState reports whether a node with these keys signs only its own state of a change's contracts. That also holds for a new party
// whose node keeps them from a former key.
func (k *Keeper) hasState(h *statedb.Handover, own []string) bool {
	return wire.Overlaps(own, h.Witnesses()) || wire.Overlaps(own, h.After()) && !k.registry.NeedsSnapshot(h, own)
}

// ownSnapshot returns the snapshot that this node signs for a change, or nil if the change is void or the node does not have the state.
func (k *Keeper) ownSnapshot(h *statedb.Handover, state *statedb.State) (*statedb.Snapshot, error) {
	change, _ := k.registry.Change(h.ID(h.Address))
	if !k.hasState(h, change.Own) {
		return nil, nil
	}
	if err := checkHasRun(change, state); err != nil {
		return nil, err
	}
	h.IsLeaving = !wire.Overlaps(change.Own, h.After())
	digest, isKnown, err := h.Digest(state)
	if err != nil || !isKnown {
		return nil, cmp.Or(err, errors.New("this node lacks one of the contracts"))
	} else if digest == (common.Hash{}) {
		return nil, nil
	}
	return &statedb.Snapshot{State: digest}, nil
}

// checkHasRun fails while a change waits for anything but its handover. The state is that of its block.
func checkHasRun(change statedb.DecidedChange, state *statedb.State) error {
	ran, err := state.ResultsOf(state.Block)
	if slices.ContainsFunc(ran.Waiting, func(w statedb.Waiting) bool { return w.At == change.Step() && w.Cause != statedb.CauseState }) {
		return statedb.ErrBehind
	}
	return err
}

func (k *Keeper) handOver(ctx context.Context, h *statedb.Handover) error {
	if err := k.executor.Wait(ctx, h.Block); err != nil {
		return err
	}
	state, done, err := k.At(h.Block)
	if err != nil {
		return err
	}
	defer done()
	own, err := k.ownSnapshot(h, state)
	if err != nil {
		return err
	}
	identity, parties, id := k.manager.LastIdentity(), wire.Union(h.After(), h.Witnesses()), h.ID(h.Address)
	absent := wire.Without(identity.Departed(parties), identity.Keys...)
	m := k.chain.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: k.Block(), Change: id}, parties, absent)
	var addSnapshot func() error
	if own != nil {
		m.Decision.Digest = own.Digest()
		addSnapshot = func() error {
			source, err := k.Changes.sourceOf(h, state)
			if err != nil {
				return err
			}
			return own.AttachTo(ctx, k.manager, m, h, source)
		}
	}
	return k.decide(ctx, m, addSnapshot, func() bool {
		change, ok := k.registry.Change(id)
		return ok && !k.awaitsSnapshot(h, change)
	})
}

// checkHandover lets a witness sign only its own state. A new party cannot check the state, and relies on all witnesses that are
// members.
func (k *Keeper) checkHandover(ctx context.Context, m *wire.Motion, isTrial bool) error {
	change, ok := k.registry.Change(m.Decision.Change)
	if !ok || m.Decision.Block < change.At.Block() { // such a decision would outlast a chain that loses the change
		return errNotApproved
	}
	p, _, err := ledger.ProposalOf(ctx, k.manager, &change.Motion)
	if p == nil {
		return cmp.Or(err, statedb.ErrBehind)
	}
	h := &statedb.Handover{Proposal: p, Address: change.Content().Proposal, Block: change.At.Block()}
	if !slices.Equal(m.Parties, wire.Union(h.After(), h.Witnesses())) || !k.isVouchedFor(m, h, change.Own) {
		return errors.New("a handover needs the new parties, and those that have the state")
	}
	expected := m.Decision.Digest
	if change.Handover != nil {
		expected = change.Handover.Content().Digest
	} else if k.hasState(h, change.Own) || wire.Overlaps(change.Own, p.Before) {
		if expected, err = k.expectedDigest(h, change, expected); err != nil {
			return err
		}
	}
	if expected != m.Decision.Digest {
		return fmt.Errorf("the parties' states differ at block %d", h.Block)
	}
	if change.Handover == nil && expected != (common.Hash{}) && k.registry.NeedsSnapshot(h, change.Own) {
		if err := k.checkReplacesNothing(change, p); err != nil {
			return err
		}
	}
	if isTrial || expected == (common.Hash{}) {
		return nil
	}
	return k.checkSnapshot(ctx, m, h)
}

// checkReplacesNothing refuses a state that would take the place of another group's contract or chain id on this node.
func (k *Keeper) checkReplacesNothing(change statedb.DecidedChange, p *wire.Proposal) error {
	now, release := k.Inspect()
	err := now.CheckTurnOf(change, p)
	isComing := p.MovesGroup() && slices.ContainsFunc(now.Changing, func(other ledger.FirstWait) bool {
		return other.At < change.Step() && k.registry.IsSameChain(other.Origin, p.Group) && !wire.Overlaps(change.Own, other.Before)
	})
	if release(); err != nil || wire.Overlaps(change.Own, p.Before) { // see expectedDigest
		return err
	} else if isComing {
		return fmt.Errorf("%w, as an earlier change may bring the contracts' chain id", statedb.ErrBehind)
	} else if err := k.checkNotTaken(p); err != nil { // it may have come since the change
		return err
	}
	for _, contract := range p.Contracts {
		if err := k.CheckNotUsedSince(p, contract, change.At.Block()); err != nil {
			return localError{err}
		}
	}
	return nil
}

// isVouchedFor reports whether a node that has the state signs a handover. If all witnesses have left, the change may also end without one.
func (k *Keeper) isVouchedFor(m *wire.Motion, h *statedb.Handover, own []string) bool {
	identity := k.manager.LastIdentity()
	if wire.Overlaps(m.Voters(), h.Witnesses()) {
		return true
	} else if isOrphaned := h.IsOrphaned(identity); !isOrphaned || m.Decision.Digest == (common.Hash{}) {
		return isOrphaned
	}
	return k.hasState(h, own) || wire.Overlaps(m.Voters(), wire.Without(h.Renewed(identity, h.Before), identity.Keys...))
}

// expectedDigest returns the digest that a node which had the contracts signs. If its copy is not final, it takes the offered one. But
// that copy still shows whether the change is void, as the contracts may have gone to a final group before.
func (k *Keeper) expectedDigest(h *statedb.Handover, change statedb.DecidedChange, offered common.Hash) (digest common.Hash, _ error) {
	state, done, err := k.At(h.Block)
	if err != nil {
		return digest, err
	}
	defer done()
	if !k.hasState(h, change.Own) {
		effect, err := state.Effect(h.Proposal, h.Address)
		if effect != statedb.Void {
			digest = offered
		}
		return digest, cmp.Or(err, checkHasRun(change, state))
	}
	own, err := k.ownSnapshot(h, state)
	if own != nil {
		digest = own.Digest()
	}
	return digest, err
}
