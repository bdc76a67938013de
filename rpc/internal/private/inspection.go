package private

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

// An inspection is the ledger as it is at its head. No block becomes visible while one lasts, so it must be short.
type inspection struct {
	*directory
	state    *privateState
	holds    holds
	changing waitingChanges

	of *ledger
}

// inspect returns an inspection, which lasts until done is called.
func (l *ledger) inspect() (_ inspection, done func()) {
	l.lock.RLock()
	return l.inspectLocked(), l.lock.RUnlock
}

func (l *ledger) inspectLocked() inspection {
	return inspection{&l.directory, newState(l.store.db, l.head.Number), l.holds, l.changing, l}
}

// betweenBlocks calls a function while no block runs.
func (l *ledger) betweenBlocks(do func()) {
	l.running.Lock()
	defer l.running.Unlock()
	do()
}

func (i inspection) isHeld(contract common.Address) bool {
	_, isHeld := i.of.holdOf(contract, i.state.block)
	return isHeld
}

// judgeServed refuses if the guard has stopped a group.
func (i inspection) judgeServed(group common.Hash) error { return i.of.judgeServed(group) }

// States of a party change.
const (
	ChangeOpen     = "open"
	ChangeApproved = "approved" // the nodes carry it out, or this node waits for the contracts' state
	ChangeDone     = "done"
	ChangeDeclined = "declined"
	ChangeVoid     = "void" // the contracts' parties have changed in another way
)

// changeState returns the state of a party change.
func (i inspection) changeState(address common.Address, identity *tm.Identity) (string, error) {
	l, state := i.of, i.state
	p := l.extensions[address]
	outcome, err := state.slot(address, outcomeSlot)
	if err != nil {
		return "", err
	}
	effect, err := state.effect(p, address)
	change, isDecided := l.registry.change(p.id(address))
	isWaiting := false
	if isDecided {
		_, isWaiting = l.waitingAt(change.step())
	}
	hasLeft := func(voter string) bool {
		present := identity.PresentKey(voter)
		return !identity.IsMember(present) || !slices.Contains(p.voters(), present)
	}
	switch {
	case isWaiting:
		return ChangeApproved, err
	case outcome == declined:
		return ChangeDeclined, err
	case effect == void:
		return ChangeVoid, err
	case effect == applied, outcome == approved && p.isExtension && l.contracts[p.Contracts[0]] != nil:
		return ChangeDone, err
	case outcome == approved && p.isTagged && !isDecided && slices.ContainsFunc(p.voters(), hasLeft): // its signature is missing
		return ChangeVoid, err
	case outcome == approved:
		return ChangeApproved, err
	}
	// A new party may have an old copy of a contract, which says nothing about the present parties.
	if own := identity.Keys; overlaps(own, p.Before) || !overlaps(own, p.joining()) {
		for _, contract := range p.Contracts {
			if parties, ok := l.contracts[contract]; ok && !slices.Equal(parties, p.Before) {
				return ChangeVoid, err
			}
		}
	}
	return ChangeOpen, err
}
