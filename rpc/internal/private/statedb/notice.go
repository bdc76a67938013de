package statedb

import (
	"cmp"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The parties of a contract remove a party that is no member any more without its signature. That party cannot verify that the
// others have denied it, so the change is only a notice on its node. If its operator accepts the notice, the change takes effect
// in its own block, as it did on the other parties' nodes.

// MaxNotices is the number of unanswered notices that the node keeps from the same parties of a group.
const MaxNotices = 100

// takesNotice reports whether a decision that this node has not signed is a new notice. The caller holds the lock.
func (r *Registry) takesNotice(d *wire.Decided) bool {
	m, before, authors := &d.Motion, d.Motion.Flagged(wire.FlagBefore), d.Authors()
	if !d.IsNotice() || !d.IsUnanimous() || len(authors) == 0 || !wire.Overlaps(d.Own, before) || wire.Overlaps(d.Own, m.Flagged(wire.FlagAfter)) {
		return false
	}
	unanswered := 0
	for _, earlier := range r.notices {
		if !slices.Equal(earlier.Authors(), authors) || !slices.Equal(earlier.Motion.Flagged(wire.FlagBefore), before) {
			continue // one party must not crowd out a notice that another has signed
		} else if earlier.Content().Change == m.Decision.Change {
			return false
		} else if r.answers[earlier.Content().Change] == nil {
			unanswered++
		}
	}
	return unanswered < MaxNotices && r.changes[m.Decision.Change] == nil
}

// takesAnswer reports whether this node's answer to a notice is later than its last one, as any account can send an old one again.
func (r *Registry) takesAnswer(d *wire.Decided) bool {
	last := r.answers[d.Content().Change]
	return last == nil && r.changes[d.Content().Change] == nil || last != nil && last.Content().Block < d.Content().Block
}

// countAnswer makes an accepted change a step of its block, or takes that back. An acceptance repeats the change, so a node that
// rebuilds its state does not depend on having kept the notice.
func (r *Registry) countAnswer(d *wire.Decided) {
	id := d.Content().Change
	if earlier := r.changes[id]; earlier != nil {
		r.steps[earlier.At.Block()] = wire.Without(r.steps[earlier.At.Block()], earlier.Decided)
		delete(r.changes, id)
	}
	if r.answers[id] = d; d.Content().Kind == wire.Acceptance {
		change := *d
		change.At = wire.Position(d.Content().Number)
		r.changes[id] = &DecidedChange{Decided: &change}
		steps := append(slices.Clone(r.steps[change.At.Block()]), &change)
		slices.SortFunc(steps, func(a, b *wire.Decided) int { return cmp.Compare(a.At, b.At) })
		r.steps[change.At.Block()] = steps
	}
}

// AnswerTo returns this node's latest answer to the notice of a change, or the zero value.
func (r *Registry) AnswerTo(change common.Hash) wire.Decision {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return *cmp.Or(r.answers[change], new(wire.Decided)).Content()
}

// A Notice is a change that has removed this node unasked.
type Notice struct {
	*wire.Decided
	Answer uint8 // acceptance, objection or 0
}

// NoticesFor returns the notices that are answered, and those of which an author is a member.
func (r *Registry) NoticesFor(identity *tm.Identity) (all []Notice) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, d := range r.notices {
		if answer := r.answers[d.Content().Change]; answer != nil {
			all = append(all, Notice{d, answer.Content().Kind})
		} else if slices.ContainsFunc(d.Authors(), func(author string) bool { return identity.IsMember(identity.PresentKey(author)) }) {
			all = append(all, Notice{Decided: d})
		}
	}
	return all
}

func (n Notice) IsOpenFor(parties []string) bool {
	return n.Answer == 0 && slices.Equal(n.Motion.Flagged(wire.FlagBefore), parties)
}

// Address returns the name under which the operator answers a notice. It follows from the whole change, as the author could give
// two changes the same proposal address, and so get an approval for the one that the operator has not seen.
func (n Notice) Address() common.Address { return common.BytesToAddress(n.Content().Change[:]) }

// Unanswered returns the notices without an answer, whoever has sent them.
func (r *Registry) Unanswered() (all []Notice) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, d := range r.notices {
		if id := d.Content().Change; r.answers[id] == nil && r.changes[id] == nil {
			all = append(all, Notice{Decided: d})
		}
	}
	return all
}
