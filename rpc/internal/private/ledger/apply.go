package ledger

import (
	"cmp"
	"context"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Since version 4, votes only tell the nodes what their operators want. The change takes effect with a decision that all voters'
// nodes then sign, so a vote that is withheld cannot move it. A further decision fixes the state that is handed over.

// ProposalOf returns the proposal that a motion applies, or the name of a payload that is missing. Both are nil if the
// attachment does not fit the motion.
func ProposalOf(ctx context.Context, manager *tm.Client, m *wire.Motion) (_ *wire.Proposal, missing []byte, _ error) {
	code, missing, err := statedb.ReadAttachment(ctx, manager, m.Parties, m.Decision.Attachment, statedb.PayloadsOfAProposal())
	p := wire.DecodeProposal(code, nil)
	if p == nil || !p.IsTagged || p.Validate() != nil || p.ID(m.Decision.Proposal) != m.Decision.Change || !p.Fits(m) {
		return nil, missing, err
	}
	return p, nil, nil
}

// runDecidedChange applies a change of parties.
//
// The change is a step of two groups, and a party of one need not be a party of the other. So a change that has to wait holds
// only the contracts that it names. It holds whole groups only if it moves their chain id, or if this node has lost a payload
// that it had when it signed.
func (r *blockRun) runDecidedChange(d *wire.Decided) error {
	change, _ := r.Registry.Change(d.Content().Change)
	step := statedb.Waiting{
		At: change.Step(), Transaction: d.Transaction, Account: d.Account,
		Before: d.Motion.Flagged(wire.FlagBefore), After: d.Motion.Flagged(wire.FlagAfter),
	}
	if d.Content().Kind == wire.Acceptance {
		step.Authors = wire.Without(d.Motion.Voters(), d.Own...)
	}
	for _, group := range step.Concerned() {
		if g := r.Registry.Standing(group); g.WasOpened() && g.OpenedAt < r.block.Number() {
			step.Groups = append(step.Groups, group)
		}
	}
	p, missing, err := ProposalOf(r.ctx, r.manager, &d.Motion)
	if err != nil || p == nil && missing == nil {
		return err
	}
	if step.Name = missing; p == nil {
		r.Missing = append(r.Missing, missing)
		_, _, err := r.admit(step)
		return err
	}
	step.Contracts, step.Origin = p.Contracts, p.Group
	return r.applyDecided(&statedb.Handover{Proposal: p, Address: d.Content().Proposal, Block: r.block.Number()}, change, step)
}

// needsSnapshot reports whether this node takes a change's contracts from its handover. A party that had them does so if a void has
// changed its own copy since.
func (r *blockRun) needsSnapshot(h *statedb.Handover, change statedb.DecidedChange) (bool, error) {
	if needs := r.Registry.NeedsSnapshot(h, change.Own); needs || !r.Registry.IsVoidedSince(change) {
		return needs, nil
	}
	own, err := h.DigestOfOwnCopy(r.State, change.Own)
	return own != change.Handover.Content().Digest, err
}

// isOvertaken reports whether a contract of a change has gone to another final group. No missing payload can bring it back, so the
// change must not wait for one: a removed party could pause the contract with a record that it has kept.
func (r *blockRun) isOvertaken(h *statedb.Handover, change statedb.DecidedChange) (bool, error) {
	if !wire.Overlaps(change.Own, h.Before) {
		return false, nil
	}
	before := wire.PartiesHash(h.Before)
	for _, address := range h.Contracts {
		contract, err := r.State.Account(address)
		hasGone := contract != nil && contract.Parties != before && r.Registry.Standing(contract.Parties).IsFinalAfter(r.State.Block) &&
			!r.awaitsCheckpoint(contract.Parties, r.held[contract.Parties])
		if err != nil || hasGone && !r.changing.mayBringBack(change.Step(), address, h.Before) {
			return true, err
		}
	}
	return false, nil
}

func (r *blockRun) applyDecided(h *statedb.Handover, change statedb.DecidedChange, step statedb.Waiting) error {
	isVoid, hasVoted, err := r.votesOn(step)
	if isVoid || err != nil {
		r.State.SetEffect(h.Proposal, h.Address, statedb.Void)
		return err
	}
	needsSnapshot, snapshotErr := r.needsSnapshot(h, change)
	followsMove, moveErr := r.followsMove(h, step.At)
	needsAnswer, err := r.followsNotice(h, change.At)
	isOvertaken, overtakenErr := r.isOvertaken(h, change)
	if err = cmp.Or(snapshotErr, moveErr, overtakenErr, err); err != nil {
		return err
	} else if isOvertaken && (!needsSnapshot || change.Handover == nil || change.Handover.Content().Digest == common.Hash{}) {
		r.State.SetEffect(h.Proposal, h.Address, statedb.Void)
		return nil
	}
	var received *statedb.ReceivedSnapshot
	switch {
	case needsAnswer:
		step.Cause = statedb.CauseNotice
	case r.held[wire.PartiesHash(h.Before)].At != 0 || r.changing.Precede(h.Proposal):
		step.Cause = statedb.CauseGroup
	case change.Handover != nil && !wire.Overlaps(change.Own, h.Before) && (followsMove || r.changing.HaveBefore(step.At, h.Proposal)):
		step.Cause = statedb.CauseGroup // this node may have had a contract or the chain id before, and their changes must run in order
	case needsSnapshot && change.Handover == nil:
		step.Cause, step.Groups = statedb.CauseState, []common.Hash{r.State.AddGroup(h.After())}
		// A witness needs its own result, in order to sign the snapshot.
		if _, err := r.State.ApplyOwnCopy(h.Proposal, h.Address, change.Own); err != nil {
			return err
		}
	case needsSnapshot && change.Handover.Content().Digest != common.Hash{}:
		if received, step.Name, err = statedb.ReceiveSnapshot(r.ctx, r.manager, &change.Handover.Motion, h, statedb.AnyPayload); err != nil {
			return err
		}
	}
	switch {
	case step.Name != nil:
		step.Cause = statedb.CausePayload
	case hasVoted && step.Cause != statedb.CauseState:
		step.Cause = statedb.CauseVote
	case step.Cause != "" && !h.MovesGroup():
		step.Groups = nil
	}
	switch {
	case step.Cause != "":
		return r.wait(step)
	case !needsSnapshot:
		_, err = r.State.ApplyOwnCopy(h.Proposal, h.Address, change.Own)
	case received == nil:
		r.State.SetEffect(h.Proposal, h.Address, statedb.Void)
	default:
		err = received.Adopt(r.State, received.Contracts)
		if !h.IsImport() && !wire.Overlaps(change.Own, h.Before) {
			for _, contract := range h.Contracts {
				r.State.SetWitnesses(contract, h.Witnesses())
			}
		}
	}
	return err
}
