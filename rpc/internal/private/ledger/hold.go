package ledger

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// waitingChanges has the changes of parties that wait, in order. The ledger replaces the list, and never changes it.
type waitingChanges []FirstWait

// Precede reports whether a change has to wait for one of these.
func (all waitingChanges) Precede(p *wire.Proposal) bool {
	return slices.ContainsFunc(all, func(change FirstWait) bool {
		return change.MayReplace(p.Before) && slices.ContainsFunc(p.Contracts, change.Names)
	})
}

// MayTake reports whether one of the changes may put a contract at an address, so that a transaction's creation there fails. An
// account's own creation wins if it shows that the witnesses have lied; see State.IsInvented.
func (all waitingChanges) MayTake(a common.Address, t *wire.Transaction) bool {
	return slices.ContainsFunc(all, func(change FirstWait) bool {
		return change.Names(a) && !change.IsNotice() && !statedb.Refutes(t, a, wire.Shared(change.Before, change.After))
	})
}

// HaveBefore reports whether one of the changes before a position names a contract of a proposal, or may.
func (all waitingChanges) HaveBefore(at wire.Position, p *wire.Proposal) bool {
	return slices.ContainsFunc(all, func(change FirstWait) bool {
		return change.At < at && change.MayName(p.Contracts...)
	})
}

// mayBringBack reports whether one of the changes before a position may give a contract to some parties, or leave it with them.
func (all waitingChanges) mayBringBack(at wire.Position, contract common.Address, parties []string) bool {
	return slices.ContainsFunc(all, func(change FirstWait) bool {
		return change.At < at && change.Concerns(parties) && change.MayName(contract)
	})
}

// copyAt describes what this node has at an address. The caller holds the lock.
func (l *Ledger) copyAt(a common.Address) ownCopy {
	parties, isKnown := l.Contracts[a]
	return ownCopy{address: a, parties: parties, hasLeft: l.Left[a], isFinal: isKnown && l.hasFinalCopy(a)}
}

// changeOf returns the waiting change that hides an address after a block. The caller holds the lock.
func (l *Ledger) changeOf(a common.Address, block uint64) (FirstWait, bool) {
	if !l.changing.name(a) {
		return FirstWait{}, false
	}
	return l.replacing(l.copyAt(a), block)
}

func (all waitingChanges) name(a common.Address) bool {
	return slices.ContainsFunc(all, func(change FirstWait) bool { return change.Names(a) })
}

// waitingAt returns the step at a position if it waits. The caller holds the lock.
func (l *Ledger) waitingAt(at wire.Position) (step statedb.Waiting, isWaiting bool) {
	for _, h := range slices.AppendSeq(slices.Clone(l.changing), maps.Values(l.holds)) {
		if h.At == at {
			return h.Waiting, true
		}
	}
	return step, false
}

// FirstWait is the first step of a group that waits.
type FirstWait struct {
	statedb.Waiting
	Parties []string
	Since   time.Time
}

// Holds has the groups that are held. The ledger replaces the map, and never changes it.
type Holds map[common.Hash]FirstWait

// Covers reports whether the group's state after a block is unknown.
func (h FirstWait) Covers(block uint64) bool {
	return h.At != 0 && (h.HoldsPast || h.At.Block() <= block)
}

// First returns the earliest hold that covers a block, among the groups that have at least these parties.
func (all Holds) First(block uint64, parties []string) (first FirstWait, ok bool) {
	for _, h := range all {
		if h.Covers(block) && wire.IsSubset(parties, h.Parties) && (!ok || h.At < first.At) {
			first, ok = h, true
		}
	}
	return first, ok
}

func (l *Ledger) CurrentHolds() Holds {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.holds
}

func (l *Ledger) waitingChanges() waitingChanges {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.changing
}

// holdOf returns the step that hides an address after a block; see waits.hidingAddress. The caller holds the lock.
func (l *Ledger) holdOf(a common.Address, block uint64) (FirstWait, bool) {
	if len(l.holds) == 0 {
		return l.changeOf(a, block)
	}
	return l.hidingAddress(l.copyAt(a), block, func(group common.Hash, h FirstWait) bool {
		g := l.Registry.Standing(group) // payloads without tags change parties by themselves
		mayReturn := l.Left[a] && !g.NeedsTagsIn(h.At.Block()) && (g.IsFinal() || !l.Journal.IsTagsOnly.Load())
		return mayReturn || l.mayGetByCheckpoint(group, h, a)
	})
}

// loadHolds reads the first waiting step of each group, and the changes that wait. The caller holds the lock.
func (l *Ledger) loadHolds() error {
	firsts, err := l.Store.FirstWaiting()
	if err != nil {
		return err
	}
	found, state := Holds{}, l.Store.StateAt(l.Head.Number)
	for group, step := range firsts {
		parties, err := state.Parties(group)
		if err != nil {
			return err
		}
		found[group] = FirstWait{step, parties, cmp.Or(l.holds[group].Since, time.Now())}
	}
	var changing waitingChanges
	err = l.Store.EachWaiting(common.Hash{}, func(w statedb.Waiting) bool {
		change := FirstWait{w, w.After, time.Now()}
		if i := slices.IndexFunc(l.changing, func(known FirstWait) bool { return known.At == w.At }); i >= 0 {
			change.Since = l.changing[i].Since
		}
		changing = append(changing, change)
		return true
	})
	l.holds, l.changing = found, changing
	return err
}

// Describe returns a sentence about a hold.
func (a *Agreement) Describe(h FirstWait) string {
	sender := "the account " + h.Account.String()
	if owner := a.OwnerOf(h.Account); owner != "" {
		sender = a.manager.Names(owner)[0]
	}
	cause := map[string]string{
		statedb.CausePayload: "this node lacks the payload of %v, which %s sent",
		statedb.CauseState:   "the parties have not handed over the contracts of the change in %v, which %s sent",
		statedb.CauseVote:    "a vote of this node could void %v, which %s sent, and the node withdraws that vote as it has the payload",
		statedb.CauseGroup:   "%v, which %s sent, waits for earlier transactions",
		statedb.CauseNotice:  "%v, which %s sent, waits until this node's operator has answered the change that removed this node",
	}[h.Cause]
	subject := "the group of %s is"
	if len(h.Groups) == 0 {
		subject = "contracts that go to %s are"
	}
	return fmt.Sprintf(subject+" paused from block %d: "+cause, a.manager.ListNames(h.Parties), h.At.Block(), h.Transaction, sender)
}

// Ballot is like that of the registry, and also counts this node's promise.
func (l *Ledger) Ballot(group common.Hash, own []string) (statedb.Ballot, error) {
	b := l.Registry.Ballot(group, own)
	promised, err := l.Journal.Promise(group)
	if b.Served = promised.Served; promised.IsPending(b) {
		b.Promised, b.Number = statedb.Reach{Span: promised.Span, IsWide: promised.IsWide}, promised.Number
	}
	return b, err
}
