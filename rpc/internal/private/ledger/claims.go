package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The state shows only the chain ids that groups have now. This file finds those that a change or a checkpoint may still give.

// CheckMayMove refuses to move a group whose chain id belongs to another group, or may. The new parties' claim would look like a good one.
func (i Inspection) CheckMayMove(p *wire.Proposal) error {
	g, groupErr := i.State.Group(wire.PartiesHash(p.Before))
	claim, claimErr := i.Changing.claimOf(&i.of.Registry, i.State, p.Before)
	hasLost, err := i.of.Registry.HasLost(i.State, g)
	// The URL of a group that is not final waits for no claim, as it has no promise. But that of the new parties would have one.
	isClaimed := !i.of.Registry.Standing(g.Parties).IsFinal() && i.MayBringElsewhere(g.Origin, p.Before)
	if g == statedb.GroupBefore(p) && (hasLost || claim.At != 0 || isClaimed) { // otherwise the change is void
		return errors.New("another change has claimed the group's chain id, so it cannot move: propose this one with --new-chain-id")
	}
	return cmp.Or(groupErr, claimErr, err)
}

// MayBringElsewhere reports whether a change that waits may give an origin's chain id to a group of this node without some parties' say.
func (i Inspection) MayBringElsewhere(origin common.Hash, parties []string) bool {
	return slices.ContainsFunc(i.Changing, func(change FirstWait) bool {
		return !change.IsNotice() && !change.Concerns(parties) && i.of.Registry.MayBring(change.Waiting, origin)
	})
}

// CheckCheckpoints fails while a checkpoint that has not run may give its group an origin's chain id, which no other must get meanwhile.
func (i Inspection) CheckCheckpoints(origin common.Hash) error {
	for group, h := range i.Holds {
		if !i.of.awaitsCheckpoint(group, h) {
			continue
		}
		if fixed, err := i.of.Store.ListedOrigin(group); err != nil || fixed == (common.Hash{}) || i.of.Registry.IsSameChain(fixed, origin) {
			return cmp.Or(err, fmt.Errorf("%w, as it lacks the past of a group that may have this chain id", statedb.ErrBehind))
		}
	}
	return nil
}

// A Promise is an approved change with tags that has not run, and would give a chain id to a group of this node. Any of its parties can
// have kept its signed decisions back, and publish them even after it has left the network.
type Promise struct {
	*wire.Proposal
	Address      common.Address
	IsLeftBehind bool // the id is the new one of the former parties
}

// Promises returns the promises of an origin's chain id to groups with one of some keys.
func (i Inspection) Promises(own []string, origin common.Hash) (all []Promise, _ error) {
	for address, p := range i.Extensions {
		if !p.IsTagged || !p.MovesGroup() {
			continue
		}
		isLeftBehind := wire.Overlaps(own, p.Before) && i.of.Registry.IsSameChain(statedb.GroupLeftBehind(p, address).Origin, origin)
		if !isLeftBehind && !(wire.Overlaps(own, p.After()) && i.of.Registry.IsSameChain(p.Group, origin)) {
			continue
		}
		outcome, outcomeErr := i.State.Slot(address, statedb.OutcomeSlot)
		effect, err := i.State.Effect(p, address)
		if err = cmp.Or(outcomeErr, err); err != nil {
			return nil, err
		} else if outcome == statedb.Approved && effect != statedb.Applied && effect != statedb.Void {
			all = append(all, Promise{p, address, isLeftBehind})
		}
	}
	return all, nil
}

// followsMove reports whether a change moves a chain id that an earlier one moves too, which waits. The nonces and hashes that the id
// has had are not known before that has run.
func (r *blockRun) followsMove(h *statedb.Handover, at wire.Position) (bool, error) {
	for _, other := range r.changing {
		if other.At >= at || !h.MovesGroup() || other.Origin == (common.Hash{}) {
			continue
		} else if r.Registry.LeavesBehind(other.At, h.Group) {
			return true, nil
		} else if !r.Registry.IsSameChain(other.Origin, h.Group) {
			continue
		}
		// A change that another has overtaken, or a false notice, can name an id that its group does not have.
		group := wire.PartiesHash(other.Before)
		isComing := !other.IsNotice() && !wire.Overlaps(r.manager.LastIdentity().Keys, other.Before)
		lacksCheckpoint := r.held[group].At != 0 && !r.Registry.Standing(group).NeedsTagsIn(r.held[group].At.Block())
		if g, err := r.State.Group(group); isComing || lacksCheckpoint || g.Origin == other.Origin || err != nil {
			return true, err
		}
	}
	return false, nil
}

// claimOf returns the change that may take the chain id of some parties after a state. Its At is zero if there is none.
func (all waitingChanges) claimOf(r *statedb.Registry, state *statedb.State, parties []string) (FirstWait, error) {
	for _, change := range all {
		if mayTake, err := r.MayTakeChainID(state, change.Waiting, wire.PartiesHash(parties)); mayTake || err != nil {
			return change, err
		}
	}
	return FirstWait{}, nil
}
