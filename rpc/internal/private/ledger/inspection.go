package ledger

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// An Inspection is the ledger as it is at its head. No block becomes visible while one lasts, so it must be short.
type Inspection struct {
	*statedb.Directory
	State    *statedb.State
	Holds    Holds
	Changing waitingChanges

	of *Ledger
}

// Inspect returns an Inspection, which lasts until done is called.
func (l *Ledger) Inspect() (_ Inspection, done func()) {
	l.lock.RLock()
	return l.inspectLocked(), l.lock.RUnlock
}

func (l *Ledger) inspectLocked() Inspection {
	return Inspection{&l.Directory, l.Store.StateAt(l.Head.Number), l.holds, l.changing, l}
}

// BetweenBlocks calls a function while no block runs.
func (l *Ledger) BetweenBlocks(do func()) {
	l.running.Lock()
	defer l.running.Unlock()
	do()
}

func (i Inspection) IsHeld(contract common.Address) bool {
	_, isHeld := i.of.holdOf(contract, i.State.Block)
	return isHeld
}

// JudgeServed refuses if the guard has stopped a group.
func (i Inspection) JudgeServed(group common.Hash) error { return i.of.judgeServed(group) }

// IsUnderWayUntagged reports whether a change without tags may still take effect. Any member can forge an approved one whose state
// never comes, so that counts only until one of its voters has left the network, or its new parties are final.
func (i Inspection) IsUnderWayUntagged(address common.Address, identity *tm.Identity) (bool, error) {
	p := i.of.Extensions[address]
	if p.IsTagged {
		return false, nil
	}
	change, err := i.ChangeState(address, identity)
	hasLeft := func(voter string) bool { return !identity.IsMember(identity.PresentKey(voter)) }
	isOver := slices.ContainsFunc(p.Voters(), hasLeft) || i.of.Registry.Standing(wire.PartiesHash(p.After())).IsFinal()
	return change == ChangeOpen || change == ChangeApproved && !isOver, err
}

// States of a party change.
const (
	ChangeOpen     = "open"
	ChangeApproved = "approved" // the nodes carry it out, or this node waits for the contracts' state
	ChangeDone     = "done"
	ChangeDeclined = "declined"
	ChangeVoid     = "void" // the contracts' parties have changed in another way
)

// ChangeState returns the state of a party change.
func (i Inspection) ChangeState(address common.Address, identity *tm.Identity) (string, error) {
	l, state := i.of, i.State
	p := l.Extensions[address]
	outcome, err := state.Slot(address, statedb.OutcomeSlot)
	if err != nil {
		return "", err
	}
	effect, err := state.Effect(p, address)
	change, isDecided := l.Registry.Change(p.ID(address))
	isWaiting := false
	if isDecided {
		_, isWaiting = l.waitingAt(change.Step())
	}
	hasLeft := func(voter string) bool {
		present := identity.PresentKey(voter)
		return !identity.IsMember(present) || !slices.Contains(p.Voters(), present)
	}
	switch {
	case isWaiting:
		return ChangeApproved, err
	case outcome == statedb.Declined:
		return ChangeDeclined, err
	case effect == statedb.Void:
		return ChangeVoid, err
	case effect == statedb.Applied, outcome == statedb.Approved && p.IsExtension && l.Contracts[p.Contracts[0]] != nil:
		return ChangeDone, err
	case outcome == statedb.Approved && p.IsTagged && !isDecided && slices.ContainsFunc(p.Voters(), hasLeft): // its signature is missing
		return ChangeVoid, err
	case outcome == statedb.Approved:
		return ChangeApproved, err
	}
	// A new party may have an old copy of a contract, which says nothing about the present parties.
	if own := identity.Keys; wire.Overlaps(own, p.Before) || !wire.Overlaps(own, p.Joining()) {
		for _, contract := range p.Contracts {
			if parties, ok := l.Contracts[contract]; ok && !slices.Equal(parties, p.Before) {
				return ChangeVoid, err
			}
		}
	}
	return ChangeOpen, err
}
