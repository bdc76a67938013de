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

// runDecidedChange applies a change of parties.
//
// The change is a step of two groups, and a party of one need not be a party of the other. So a change that has to wait holds
// only the contracts that it names. It holds whole groups only if it moves their chain id, or if this node has lost a payload
// that it had when it signed.
func (r *blockRun) runDecidedChange(d *decided) error {
	change, _ := r.registry.change(d.content().Change)
	step := waiting{
		At: change.step(), Transaction: d.Transaction, Account: d.Account,
		Before: d.Motion.flagged(flagBefore), After: d.Motion.flagged(flagAfter),
	}
	for _, group := range step.concerned() {
		if g := r.registry.standing(group); g.wasOpened() && g.openedAt < r.block.number() {
			step.Groups = append(step.Groups, group)
		}
	}
	p, missing, err := proposalOf(r.ctx, r.manager, &d.Motion)
	if err != nil || p == nil && missing == nil {
		return err
	}
	if step.Name = missing; p == nil {
		r.missing = append(r.missing, missing)
		_, _, err := r.admit(step)
		return err
	}
	step.Contracts = p.Contracts
	return r.applyDecided(&handover{proposal: p, address: d.content().Proposal, block: r.block.number()}, change, step)
}

// needsSnapshot reports whether a node with these keys takes the contracts from a snapshot. It does if it joins, or if its own
// copy could still change.
func (r *registry) needsSnapshot(h *handover, own []string) bool {
	return overlaps(own, h.after()) && !(overlaps(own, h.Before) && r.standing(partiesHash(h.Before)).isFinalAfter(h.block-1))
}

func (r *blockRun) applyDecided(h *handover, change decidedChange, step waiting) error {
	isVoid, hasVoted, err := r.votesOn(step)
	if isVoid || err != nil {
		r.state.setEffect(h.proposal, h.address, void)
		return err
	}
	needsSnapshot := r.registry.needsSnapshot(h, change.Own) || overlaps(change.Own, h.after()) && r.registry.isVoidedSince(change)
	var received *receivedSnapshot
	switch {
	case r.held[partiesHash(h.Before)].At != 0 || r.changing.precede(h.proposal):
		step.Cause = CauseGroup
	case needsSnapshot && change.handover == nil:
		step.Cause, step.Groups = CauseState, []common.Hash{partiesHash(h.after())}
		// A witness needs its own result, in order to sign the snapshot.
		if _, err := r.state.applyOwnCopy(h.proposal, h.address, change.Own); err != nil {
			return err
		}
	case needsSnapshot && change.handover.content().Digest != common.Hash{}:
		if received, step.Name, err = receiveSnapshot(r.ctx, r.manager, &change.handover.Motion, h); err != nil {
			return err
		}
	}
	switch {
	case step.Name != nil:
		step.Cause = CausePayload
	case hasVoted && step.Cause != CauseState:
		step.Cause = CauseVote
	case step.Cause != "" && !h.movesGroup():
		step.Groups = nil
	}
	switch {
	case step.Cause != "":
		return r.wait(step)
	case !needsSnapshot:
		_, err = r.state.applyOwnCopy(h.proposal, h.address, change.Own)
	case received == nil:
		r.state.setEffect(h.proposal, h.address, void)
	default:
		err = received.adopt(r.state, received.contracts)
		if !h.isImport() && !overlaps(change.Own, h.Before) {
			for _, contract := range h.Contracts {
				r.state.setWitnesses(contract, h.witnesses())
			}
		}
	}
	return err
}
