package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/tm"
)

// changeTasks returns a task for each approved change of parties that lacks a decision.
func (k *Keeper) changeTasks() (tasks []task) {
	identity := k.manager.LastIdentity()
	now, done := k.inspect()
	defer done()
	for address, p := range now.extensions {
		if !p.isTagged || !overlaps(identity.Keys, p.voters()) {
			continue
		}
		id, what := p.id(address), fmt.Sprintf("the change of parties %v cannot be carried out", address)
		if change, ok := k.registry.change(id); ok {
			h := &handover{proposal: p, address: address, block: change.At.block()}
			carriers := h.witnesses()
			if change.handover == nil && h.isOrphaned(identity) {
				carriers = h.after()
			}
			if overlaps(identity.Keys, carriers) && k.awaitsSnapshot(h, change) {
				carry := func(ctx context.Context) error { return k.handOver(ctx, h) }
				tasks = append(tasks, task{crypto.Keccak256Hash(id[:]), what, k.turnAmong(carriers), carry})
			}
			continue
		}
		if change, err := now.changeState(address, identity); change != ChangeApproved && err == nil {
			continue
		}
		// The new parties become a final group first, which only they can do and see.
		first := p.after()
		t := task{id, what, k.turnAmong(slices.Concat(first, without(p.voters(), first...))), func(ctx context.Context) error {
			if overlaps(identity.Keys, first) {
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

func (k *Keeper) applyApproved(ctx context.Context, p *proposal, address common.Address) error {
	m := k.chain.newMotion(decision{Kind: applyVote, Block: k.Block(), Proposal: address, Change: p.id(address)}, p.parties(), p.absent())
	m.setFlag(flagBefore, p.Before)
	m.setFlag(flagAfter, p.after())
	addProposal := func() (err error) {
		m.Decision.Attachment, err = attach(ctx, k.manager, m.Parties, p.encode())
		return err
	}
	return k.decide(ctx, m, addProposal, func() bool {
		_, ok := k.registry.change(m.Decision.Change)
		return ok
	})
}

var errNotApproved = errors.New("this node knows no such approved change")

func (k *Keeper) checkChange(ctx context.Context, m *motion, isTrial bool) error {
	identity, address := k.manager.LastIdentity(), m.Decision.Proposal
	p := k.proposalAt(&address)
	if p == nil || !p.isTagged || p.id(address) != m.Decision.Change || !p.fits(m) {
		return errNotApproved
	}
	state, done := k.latestState()
	defer done()
	if outcome, err := state.slot(address, outcomeSlot); outcome != approved || err != nil {
		return cmp.Or(err, errNotApproved)
	}
	if overlaps(identity.Keys, p.after()) && !k.registry.standing(partiesHash(p.after())).isFinal() {
		return errors.New("the new parties are no final group yet")
	}
	if _, isDecided := k.registry.change(m.Decision.Change); isDecided {
		return errors.New("the change has been carried out")
	}
	now, release := k.inspect()
	isHeld := now.holds[partiesHash(p.Before)].At != 0 || now.changing.precede(p)
	release()
	if isHeld {
		return fmt.Errorf("%w, as the contracts are held", errBehind)
	}
	if err := cmp.Or(k.checkNoneTaken(p), k.checkNoCollision(state, p, address)); err != nil {
		return localError{err}
	}
	if isTrial {
		return nil
	}
	if attached, _, err := proposalOf(ctx, k.manager, m); attached == nil {
		return cmp.Or(err, errors.New("the proposal has not arrived"))
	}
	return nil
}

func (k *Keeper) checkNoneTaken(p *proposal) error {
	for _, contract := range p.Contracts {
		if err := k.checkNotTaken(k.manager.LastIdentity(), p, contract); err != nil {
			return err
		}
	}
	return nil
}

// checkNoCollision refuses a change that would take the addresses of another group's future contracts, by its range of nonces.
func (k *Keeper) checkNoCollision(state *privateState, p *proposal, address common.Address) error {
	identity, network := k.manager.LastIdentity(), k.chain.ChainConfig().ChainID
	if !p.movesGroup() {
		return nil
	}
	taken := []uint64{groupAfter(p).firstNonce(network), groupLeftBehind(p, address).firstNonce(network)}
	return state.eachGroup(identity.Keys, func(g group, parties []string) error {
		if !p.concerns(parties) && len(identity.Departed(parties)) == 0 && slices.Contains(taken, g.firstNonce(network)) {
			return fmt.Errorf("the change would share its nonces with %s: propose it again with --new-chain-id", tm.JoinWithAnd(parties))
		}
		return nil
	})
}

// awaitsSnapshot reports whether a member still needs the state of a change's contracts.
func (k *Keeper) awaitsSnapshot(h *handover, change decidedChange) bool {
	identity := k.manager.LastIdentity()
	if k.registry.ballot(partiesHash(h.after()), nil).isVoid(change.step()) {
		return false
	}
	return slices.ContainsFunc(without(h.after(), change.received...), func(party string) bool {
		isRenewal := slices.ContainsFunc(h.proposers(), func(former string) bool { return former != party && identity.PresentKey(former) == party })
		keys := []string{party}
		if isRenewal { // its node has the contracts
			keys = append(keys, h.Before...)
		}
		return identity.IsMember(party) && k.registry.needsSnapshot(h, keys)
	})
}

// isOrphaned reports whether all that could hand the contracts over have left the network. The new parties then end the change.
func (h *handover) isOrphaned(identity *tm.Identity) bool {
	return !overlaps(identity.Keys, h.witnesses()) &&
		!slices.ContainsFunc(h.witnesses(), func(witness string) bool { return identity.IsMember(identity.PresentKey(witness)) })
}

// ownSnapshot returns the snapshot that this witness signs for a change, or nil if the change is void.
func (k *Keeper) ownSnapshot(h *handover, state *privateState) (*snapshot, error) {
	change, _ := k.registry.change(h.id(h.address))
	if !overlaps(change.Own, h.witnesses()) {
		return nil, nil
	}
	var ran record // from the same snapshot as the state
	if _, err := load(state.from, key(blockKey, number(h.block)), &ran); err != nil {
		return nil, err
	} else if slices.ContainsFunc(ran.Waiting, func(w waiting) bool { return w.At == change.step() && w.Cause != CauseState }) {
		return nil, errBehind
	}
	h.isLeaving = !overlaps(change.Own, h.after())
	digest, isKnown, err := h.digest(state)
	if err != nil || !isKnown {
		return nil, cmp.Or(err, errors.New("this node lacks one of the contracts"))
	} else if digest == (common.Hash{}) {
		return nil, nil
	}
	return &snapshot{State: digest}, nil
}

func (k *Keeper) handOver(ctx context.Context, h *handover) error {
	if err := k.executor.Wait(ctx, h.block); err != nil {
		return err
	}
	state, done, err := k.at(h.block)
	if err != nil {
		return err
	}
	defer done()
	own, err := k.ownSnapshot(h, state)
	if err != nil {
		return err
	}
	identity, parties, id := k.manager.LastIdentity(), union(h.after(), h.witnesses()), h.id(h.address)
	absent := without(identity.Departed(parties), identity.Keys...)
	m := k.chain.newMotion(decision{Kind: handedOver, Block: k.Block(), Change: id}, parties, absent)
	var addSnapshot func() error
	if own != nil {
		m.Decision.Digest = own.digest()
		addSnapshot = func() error {
			source, err := k.changes.sourceOf(h, state)
			if err != nil {
				return err
			}
			return own.attachTo(ctx, k.manager, m, h, source)
		}
	}
	return k.decide(ctx, m, addSnapshot, func() bool {
		change, ok := k.registry.change(id)
		return ok && !k.awaitsSnapshot(h, change)
	})
}

// checkHandover lets a witness sign only its own state. A new party cannot check the state, and relies on all witnesses that are
// members.
func (k *Keeper) checkHandover(ctx context.Context, m *motion, isTrial bool) error {
	change, ok := k.registry.change(m.Decision.Change)
	if !ok {
		return errNotApproved
	}
	p, _, err := proposalOf(ctx, k.manager, &change.Motion)
	if p == nil {
		return cmp.Or(err, errBehind)
	}
	h := &handover{proposal: p, address: change.content().Proposal, block: change.At.block()}
	endsOrphan := m.Decision.Digest == (common.Hash{}) && h.isOrphaned(k.manager.LastIdentity())
	if !slices.Equal(m.Parties, union(h.after(), h.witnesses())) || !overlaps(m.voters(), h.witnesses()) && !endsOrphan {
		return errors.New("a handover needs the new parties, and those that have the state")
	}
	expected := m.Decision.Digest
	if change.handover != nil {
		expected = change.handover.content().Digest
	} else if overlaps(change.Own, h.witnesses()) {
		if expected, err = k.ownDigest(h); err != nil {
			return err
		}
	}
	if expected != m.Decision.Digest {
		return fmt.Errorf("the parties' states differ at block %d", h.block)
	}
	if change.handover == nil && expected != (common.Hash{}) { // another group may have got one of the addresses since the change
		if err := k.checkNoneTaken(p); err != nil {
			return localError{err}
		}
	}
	if isTrial || expected == (common.Hash{}) {
		return nil
	}
	return k.checkSnapshot(ctx, m, h)
}

func (k *Keeper) ownDigest(h *handover) (digest common.Hash, _ error) {
	state, done, err := k.at(h.block)
	if err != nil {
		return digest, err
	}
	defer done()
	own, err := k.ownSnapshot(h, state)
	if own != nil {
		digest = own.digest()
	}
	return digest, err
}
