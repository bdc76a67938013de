package private

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// A step of a block waits if this node lacks its payload, and so do all later steps of its groups. Other groups go on. When the
// payload arrives, the executor adds the results to their old blocks; see resume.go.

// Causes for which a step waits.
const (
	CausePayload = "payload" // the transaction manager lacks it
	CauseState   = "state"   // the parties have not handed over the contracts yet
	CauseVote    = "vote"    // this node has voted to void it
	CauseGroup   = "group"   // an earlier step waits, in its own group or in one that it needs
	CauseNotice  = "notice"  // its result depends on the operator's answer to a notice
)

// waiting is a step that has not run.
type waiting struct {
	At          position
	Groups      []common.Hash
	Cause       string
	Name        []byte // of the payload that is missing, if any
	Transaction common.Hash
	Account     common.Address // that sent the transaction
	HoldsPast   bool           // the step says which earlier transactions count

	// These are set for a change of parties, whose Groups may be empty; see runDecidedChange.
	Before    []string         `rlp:"optional"`
	After     []string         `rlp:"optional"`
	Contracts []common.Address `rlp:"optional"` // sorted; empty while the proposal is missing
}

// concerned returns the groups whose results depend on the step.
func (w waiting) concerned() []common.Hash {
	if len(w.After) == 0 {
		return w.Groups
	}
	return []common.Hash{partiesHash(w.Before), partiesHash(w.After)}
}

// lists returns the lists of the store that have the step. That of the zero hash has the changes of parties.
func (w waiting) lists() []common.Hash {
	if len(w.Contracts) == 0 {
		return w.Groups
	}
	return append(slices.Clone(w.Groups), common.Hash{})
}

func (w waiting) names(contract common.Address) bool {
	_, ok := slices.BinarySearchFunc(w.Contracts, contract, common.Address.Cmp)
	return ok
}

// mayReplace reports whether a change concerns this node's copy of a contract with some parties. Otherwise the copy only has the
// same address, as a dishonest member can offer a contract at any address.
func (w waiting) mayReplace(parties []string) bool {
	return overlaps(parties, w.Before) || slices.Equal(parties, w.After)
}

// waitingChanges has the changes of parties that wait, in order. The ledger replaces the list, and never changes it.
type waitingChanges []hold

// precede reports whether a change has to wait for one of these.
func (all waitingChanges) precede(p *proposal) bool {
	return slices.ContainsFunc(all, func(change hold) bool {
		return change.mayReplace(p.Before) && slices.ContainsFunc(p.Contracts, change.names)
	})
}

// changeOf returns the waiting change that hides an address after a block. The caller holds the lock.
func (l *ledger) changeOf(a common.Address, block uint64) (hold, bool) {
	for _, change := range l.changing {
		if parties := l.contracts[a]; change.covers(block) && change.names(a) && (parties == nil || l.left[a] || change.mayReplace(parties)) {
			return change, true
		}
	}
	return hold{}, false
}

// waitingAt returns the step at a position if it waits. The caller holds the lock.
func (l *ledger) waitingAt(at position) (step waiting, isWaiting bool) {
	for _, h := range slices.AppendSeq(slices.Clone(l.changing), maps.Values(l.holds)) {
		if h.At == at {
			return h.waiting, true
		}
	}
	return step, false
}

// hold is the first step of a group that waits.
type hold struct {
	waiting
	parties []string
	since   time.Time
}

// holds has the groups that are held. The ledger replaces the map, and never changes it.
type holds map[common.Hash]hold

// covers reports whether the group's state after a block is unknown.
func (h hold) covers(block uint64) bool { return h.At != 0 && (h.HoldsPast || h.At.block() <= block) }

// first returns the earliest hold that covers a block, among the groups that have at least these parties.
func (all holds) first(block uint64, parties []string) (first hold, ok bool) {
	for _, h := range all {
		if h.covers(block) && isSubset(parties, h.parties) && (!ok || h.At < first.At) {
			first, ok = h, true
		}
	}
	return first, ok
}

func (l *ledger) currentHolds() holds {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.holds
}

// holdOf returns the hold that hides an address after a block. A missing payload may create any contract, or bring back one that
// this node has left. The caller holds the lock.
func (l *ledger) holdOf(a common.Address, block uint64) (hold, bool) {
	if change, isWaiting := l.changeOf(a, block); isWaiting {
		return change, true
	}
	parties, isKnown := l.contracts[a]
	if len(l.holds) == 0 || !isKnown || l.left[a] {
		return l.holds.first(block, nil)
	}
	h := l.holds[partiesHash(parties)]
	return h, h.covers(block)
}

// eachWaiting visits the steps of a group that wait, in order, until visit returns false.
func (s *store) eachWaiting(group common.Hash, visit func(waiting) bool) error {
	return each(s.db, key(waitingKey, group[:]), nil, func(_, value []byte) (bool, error) {
		var w waiting
		err := rlp.DecodeBytes(value, &w)
		return err == nil && visit(w), err
	})
}

func saveWaiting(batch *pebble.Batch, steps []waiting) {
	for _, w := range steps {
		for _, group := range w.lists() {
			save(batch, key(waitingKey, group[:], w.At.bytes()), w, nil)
		}
	}
}

func deleteWaiting(batch *pebble.Batch, steps []waiting) {
	for _, w := range steps {
		for _, group := range w.lists() {
			batch.Delete(key(waitingKey, group[:], w.At.bytes()), nil)
		}
	}
}

// loadHolds reads the first waiting step of each group, and the changes that wait. The caller holds the lock.
func (l *ledger) loadHolds() error {
	found, state := holds{}, newState(l.store.db, l.head.Number)
	for from := upperBound(key(waitingKey, common.Hash{}.Bytes())); from != nil; {
		start := from
		from = nil
		err := each(l.store.db, key(waitingKey), start, func(at, value []byte) (_ bool, err error) {
			group := common.Hash(at[1:])
			h := hold{since: cmp.Or(l.holds[group].since, time.Now())}
			if h.parties, err = state.parties(group); err == nil {
				err = rlp.DecodeBytes(value, &h.waiting)
			}
			found[group], from = h, upperBound(key(waitingKey, group[:]))
			return false, err
		})
		if err != nil {
			return err
		}
	}
	var changing waitingChanges
	err := l.store.eachWaiting(common.Hash{}, func(w waiting) bool {
		change := hold{w, w.After, time.Now()}
		if i := slices.IndexFunc(l.changing, func(known hold) bool { return known.At == w.At }); i >= 0 {
			change.since = l.changing[i].since
		}
		changing = append(changing, change)
		return true
	})
	l.holds, l.changing = found, changing
	return err
}

// Hold describes a group that is held, and the vote that would let it go on.
type Hold struct {
	ID          common.Hash    `json:"id"`
	Parties     []string       `json:"parties"`
	Block       uint64         `json:"block"`
	Transaction common.Hash    `json:"transaction"`
	Account     common.Address `json:"account"`
	Sender      string         `json:"sender"` // key of the member that has the account, if any
	Since       int64          `json:"since"`
	Cause       string         `json:"cause"`
	Text        string         `json:"text"`
	Count       int            `json:"count"`       // of the transactions that the vote would void
	OtherGroups int            `json:"otherGroups"` // that the vote is cast in too, as they have the same party that is no member
	CanVoid     bool           `json:"canVoid"`
	Approved    []string       `json:"approved"`
	Missing     []string       `json:"missing"`
	HasApproved bool           `json:"hasApproved"`
}

// describeHolds returns the holds for the status, the oldest first.
func (k *Keeper) describeHolds() []Hold {
	all, own := []Hold{}, k.manager.LastIdentity().Keys
	describe := func(h hold) Hold {
		return Hold{
			Parties: h.parties, Block: h.At.block(), Transaction: h.Transaction, Account: h.Account, Since: h.since.Unix(),
			Sender: k.agreement.ownerOf(h.Account), Cause: h.Cause, Text: k.agreement.describe(h), Approved: []string{}, Missing: []string{},
		}
	}
	now, release := k.inspect()
	held, changing := now.holds, now.changing
	release()
	offers, err := k.offers()
	for group, h := range held {
		described := describe(h)
		if offer := offers[group]; err != nil {
			described.Text += ": " + err.Error()
		} else if offer != nil {
			approvers := k.registry.approvers(offer.motion)
			described.ID, described.Count, described.CanVoid = offer.id, offer.count, offer.first.Cause != CauseVote
			described.Approved, described.Missing = orEmpty(approvers), without(offer.voters(), approvers...)
			described.HasApproved, described.OtherGroups = overlaps(approvers, own), len(offer.castWith(offers))-1
			// A vote binds only those that cast it, so this node is asked even if the group has only a former key of it.
			if len(own) > 0 && !described.HasApproved && !overlaps(described.Missing, own) {
				described.Missing = union(described.Missing, own[:1])
			}
		}
		all = append(all, described)
	}
	for _, change := range changing {
		if len(change.Groups) == 0 && change.Cause == CauseState { // the others wait for a hold that is listed
			all = append(all, describe(change))
		}
	}
	slices.SortFunc(all, func(a, b Hold) int {
		return cmp.Or(cmp.Compare(a.Block, b.Block), slices.Compare(a.Parties, b.Parties))
	})
	return all
}

// describe returns a sentence about a hold.
func (a *agreement) describe(h hold) string {
	sender := "the account " + h.Account.String()
	if owner := a.ownerOf(h.Account); owner != "" {
		sender = a.manager.Names(owner)[0]
	}
	cause := map[string]string{
		CausePayload: "this node lacks the payload of %v, which %s sent",
		CauseState:   "the parties have not handed over the contracts of the change in %v, which %s sent",
		CauseVote:    "this node has voted to void %v, which %s sent, and withdraws that vote as the payload has arrived",
		CauseGroup:   "%v, which %s sent, waits for earlier transactions",
		CauseNotice:  "%v, which %s sent, waits until this node's operator has answered the change that removed this node",
	}[h.Cause]
	subject := "the group of %s is"
	if len(h.Groups) == 0 {
		subject = "contracts that go to %s are"
	}
	return fmt.Sprintf(subject+" held from block %d: "+cause, a.manager.ListNames(h.parties), h.At.block(), h.Transaction, sender)
}
