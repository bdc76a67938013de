package private

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

// Since version 4, votes only tell the nodes what their operators want. The change takes effect with a decision that all voters'
// nodes then sign, so a vote that is withheld cannot move it. A further decision fixes the state that is handed over.

// proposalOf returns the proposal that a motion applies, or the name of a payload that is missing. Both are nil if the
// attachment does not fit the motion.
func proposalOf(ctx context.Context, manager *tm.Client, m *motion) (_ *proposal, missing []byte, _ error) {
	code, missing, err := readAttachment(ctx, manager, m.Parties, m.Decision.Attachment)
	p := decodeProposal(code, nil)
	if p == nil || !p.isTagged || p.validate() != nil || p.id(m.Decision.Proposal) != m.Decision.Change || !p.fits(m) {
		return nil, missing, err
	}
	return p, nil, nil
}

// fits reports whether a motion has the proposal's parties in their roles.
func (p *proposal) fits(m *motion) bool {
	return slices.Equal(m.Parties, p.parties()) && slices.Equal(m.voters(), p.voters()) &&
		slices.Equal(m.flagged(flagBefore), p.Before) && slices.Equal(m.flagged(flagAfter), p.after())
}

// runDecidedChange applies a change of parties, or an objection to one.
func (r *blockRun) runDecidedChange(d *decided) error {
	change, _ := r.registry.change(d.content().Change)
	if d.content().Kind == applyVote && change.decided != d { // it was published once more, with this node's signature
		change = decidedChange{decided: d}
	}
	step := waiting{At: d.At + firstChangeStep, Transaction: d.Transaction, Account: d.Account}
	for _, flag := range []byte{flagBefore, flagAfter} {
		group := partiesHash(change.Motion.flagged(flag))
		if g := r.registry.standing(group); g.wasOpened() && g.openedAt < r.block.number() {
			step.Groups = append(step.Groups, group)
		}
	}
	p, missing, err := proposalOf(r.ctx, r.manager, &change.Motion)
	if err != nil || p == nil && missing == nil {
		return err
	}
	if step.Name = missing; p == nil {
		r.missing = append(r.missing, missing)
		_, _, err := r.admit(step)
		return err
	}
	address := change.content().Proposal
	if d.content().Kind == applyVote {
		return r.applyDecided(&handover{proposal: p, address: address, block: r.block.number()}, change, step)
	}
	if mayRun, _, err := r.admit(step); !mayRun {
		return err
	}
	return r.state.object(p, address)
}

// needsSnapshot reports whether a node with these keys takes the contracts from a snapshot. It does if it joins, or if its own
// copy could still change.
func (r *registry) needsSnapshot(h *handover, own []string) bool {
	return overlaps(own, h.after()) && !(overlaps(own, h.Before) && r.standing(partiesHash(h.Before)).isFinalAfter(h.block-1))
}

func (r *blockRun) applyDecided(h *handover, change decidedChange, step waiting) (err error) {
	needsSnapshot := r.registry.needsSnapshot(h, change.Own) || overlaps(change.Own, h.after()) && r.registry.isVoidedSince(change)
	isHeld := slices.ContainsFunc(step.Groups, func(group common.Hash) bool { return r.held[group].At != 0 })
	var received *receivedSnapshot
	if needsSnapshot && !isHeld {
		if change.handover == nil {
			step.Cause, step.Groups = CauseState, []common.Hash{partiesHash(h.after())}
		} else if change.handover.content().Digest != (common.Hash{}) {
			if received, step.Name, err = receiveSnapshot(r.ctx, r.manager, &change.handover.Motion, h); err != nil {
				return err
			}
		}
	}
	mayRun, isVoid, err := r.admit(step)
	switch {
	case err != nil:
		return err
	case isVoid, mayRun && needsSnapshot && received == nil:
		r.state.setEffect(h.proposal, h.address, void)
	case mayRun && needsSnapshot:
		return received.adopt(r.state, received.contracts)
	case mayRun, step.Cause == CauseState: // a witness needs its own result, in order to sign the snapshot
		if _, err := r.state.applyOwnCopy(h.proposal, h.address, change.Own); err != nil || change.isOwn() {
			return err
		}
		return r.state.showToAbsent(h)
	}
	return nil
}

// showToAbsent gives a party that was removed without its vote the proposal's account, so that it can list the change and object.
func (s *privateState) showToAbsent(h *handover) error {
	effect, err := s.effect(h.proposal, h.address)
	if err != nil || effect != applied {
		return err
	}
	if isTaken, err := s.has(key(accountKey, h.address[:])); isTaken || err != nil {
		return err
	}
	s.openProposal(h.proposal, h.address, h.voters())
	s.setSlot(h.address, outcomeSlot, approved)
	for _, voter := range h.voters() {
		s.setSlot(h.address, voteSlot(voter), approved)
	}
	return nil
}
