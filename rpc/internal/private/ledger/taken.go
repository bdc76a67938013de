package ledger

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A node has one contract at each address. This file says when a change of parties may replace that.

// MayHaveMissedRemoval reports whether a group may have gone on without this node. Only a node whose key has left, or whose group is
// not final, gets no notice of that.
func (l *Ledger) MayHaveMissedRemoval(parties []string) bool {
	identity := l.identity()
	departed := identity.Departed(parties)
	getsNotices := wire.Overlaps(identity.Keys, wire.Without(parties, departed...)) && l.Registry.Standing(wire.PartiesHash(parties)).IsFinal()
	return len(departed) > 0 && !getsNotices
}

// CheckNotTaken refuses to take over a contract that this node has in another group. A node that was removed from it unasked has to
// accept that first.
func (l *Ledger) CheckNotTaken(p *wire.Proposal, contract common.Address) error {
	parties, err := l.WritableParties(contract)
	if err == nil && !wire.Overlaps(l.identity().Keys, p.Before) && !l.mayBeOutdated(p, parties) {
		return fmt.Errorf("this node has %v already, with %s; if they have removed this node from it, approve that change first",
			contract, tm.JoinWithAnd(parties))
	}
	return nil
}

// CheckNotUsedSince refuses to take over a contract that another group of this node has had in a block or later. A handover takes effect
// in the block of its change, so it would undo that group's results even if the node has left the contract by now.
func (l *Ledger) CheckNotUsedSince(p *wire.Proposal, contract common.Address, block uint64) error {
	state, done := l.LatestState()
	defer done()
	for changed := state.Block + 1; changed >= block; { // each version of the account, until one from before the block
		since, err := state.LastAccountWrite(contract, changed-1)
		then := state.At(since)
		found, accountErr := then.Account(contract)
		hasLeft, leftErr := then.HasLeft(contract)
		if changed, err = since, cmp.Or(err, accountErr, leftErr); err != nil {
			return err
		} else if hasLeft || found == nil {
			continue
		}
		if parties, err := then.Parties(found.Parties); err != nil || !l.mayBeOutdated(p, parties) {
			return cmp.Or(err, fmt.Errorf("this node has had %v with %s since the change", contract, tm.JoinWithAnd(parties)))
		}
	}
	return nil
}

// mayBeOutdated reports whether a contract can have gone from some parties to those of a proposal without this node's knowledge.
func (l *Ledger) mayBeOutdated(p *wire.Proposal, parties []string) bool {
	return l.MayHaveMissedRemoval(parties) && wire.Overlaps(parties, p.Before) &&
		wire.IsSubset(wire.Without(parties, p.Parties()...), l.identity().Departed(parties))
}

// hasFinalCopy reports whether this node has a contract in a final group that cannot have gone on without it. The caller holds the lock.
func (l *Ledger) hasFinalCopy(a common.Address) bool {
	parties := l.Contracts[a]
	return !l.Left[a] && l.Registry.Standing(wire.PartiesHash(parties)).IsFinal() && !l.MayHaveMissedRemoval(parties)
}

// mayGetByCheckpoint reports whether a group is held before its checkpoint, and that has one of some contracts or lacks its state.
func (l *Ledger) mayGetByCheckpoint(group common.Hash, h FirstWait, contracts ...common.Address) bool {
	if !l.awaitsCheckpoint(group, h) {
		return false
	}
	at := wire.PositionOf(l.Registry.Standing(group).Cutoff, wire.LastStep)
	step, isKnown, err := l.Store.WaitingAt(group, at)
	return !isKnown || err != nil || len(step.Name) > 0 || slices.ContainsFunc(contracts, step.Names)
}

// CheckTurnOf lets the decisions about one address take turns. It fails while a checkpoint or an earlier change has not run, and may
// bring one of a change's contracts. A party can keep this node's signature back, and would otherwise replace what the other has brought.
func (i Inspection) CheckTurnOf(change statedb.DecidedChange, p *wire.Proposal) error {
	mustWait := i.State.Block < change.At.Block() || i.Changing.HaveBefore(change.Step(), p)
	for group, h := range i.Holds {
		mustWait = mustWait || i.of.mayGetByCheckpoint(group, h, p.Contracts...)
	}
	if mustWait {
		return fmt.Errorf("%w, as an earlier change or a checkpoint may bring one of the contracts", statedb.ErrBehind)
	}
	return nil
}
