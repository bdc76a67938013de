package statedb

import (
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Ballot is what a node knows about its votes in a group.
type Ballot struct {
	Voided   []voided
	cast     []castVote
	Open     Reach         // of this node's open vote on the chain
	Promised Reach         // of its later ones
	Number   uint64        // of its latest vote
	Served   wire.Position // see Promise
}

func (b Ballot) HasVoted(at wire.Position) bool { return b.Open.covers(at) || b.Promised.covers(at) }

// MayVoid reports whether a vote of this node could still void a transaction that it does not name. Say that the bank has voted on
// block 10, and then sends a wide vote. If the port ends the first vote meanwhile, the group is free, but block 11 must still not run.
func (b Ballot) MayVoid(at wire.Position) bool {
	return at.IsTransaction() && (b.Open.IsWide && b.Open.First <= at || b.Promised != Reach{} && b.Promised.First <= at)
}

func (b Ballot) IsVoid(at wire.Position) bool {
	return slices.ContainsFunc(b.Voided, func(v voided) bool { return v.covers(at) })
}

// WasVoidBefore reports whether a vote has voided a step before a block.
func (b Ballot) WasVoidBefore(at wire.Position, block uint64) bool {
	return slices.ContainsFunc(b.Voided, func(v voided) bool { return v.covers(at) && v.In < block })
}

// WasCastAt reports whether a record has counted as a vote of this node.
func (b Ballot) WasCastAt(record wire.Position) bool {
	return slices.ContainsFunc(b.cast, func(each castVote) bool { return each.at == record })
}

// FirstsAfter returns the first steps of the votes that this node has cast after a block, or that have ended for it since.
func (b Ballot) FirstsAfter(block uint64) (firsts []wire.Position) {
	for _, each := range b.Voided {
		if each.In > block {
			firsts = append(firsts, each.First)
		}
	}
	for _, each := range b.cast {
		if each.at.Block() > block {
			firsts = append(firsts, each.first)
		}
	}
	return firsts
}

// Ballot returns the votes on the chain for a node with these keys.
func (r *Registry) Ballot(group common.Hash, own []string) (b Ballot) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	if g == nil {
		return b
	}
	b.Voided, b.cast, b.Number = g.voided, g.cast, g.own
	if len(own) > 0 && g.numbers[own[0]] > 0 { // the present key has taken over from the former ones
		b.Number, own = g.numbers[own[0]], own[:1]
	}
	for _, party := range own {
		if g.open[party] != nil && g.open[party].IsOwn() {
			b.Open = Reach{g.open[party].Content().Span, g.open[party].Content().IsWide()}
		}
	}
	return b
}

// IsRepeated reports whether a narrow vote of this node changes nothing, as an earlier block has made all its steps void.
func (r *Registry) IsRepeated(d *wire.Decided) bool {
	vote := d.Content()
	return !vote.IsWide() && slices.ContainsFunc(r.Ballot(wire.PartiesHash(d.Motion.Parties), nil).Voided, func(v voided) bool {
		return !v.IsWide && v.Has(vote.Span.First) && v.Has(vote.Span.Last) && v.In < d.At.Block()
	})
}

// IsVoidedSince reports whether a step from before a change was voided after a party that remains may have signed the handover. Its
// own copy may then differ from the state that the new parties keep. The step can be of any group that the contracts have had or read.
func (r *Registry) IsVoidedSince(change DecidedChange) bool {
	if change.Handover == nil || !wire.Overlaps(change.Own, change.Motion.Flagged(wire.FlagAfter)) {
		return false
	}
	signedFrom := change.Handover.Content().Block // a party can keep the record back, so its own block says nothing
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, g := range r.groups {
		if slices.ContainsFunc(g.voided, func(v voided) bool { return v.First < change.Step() && v.In > signedFrom }) {
			return true
		}
	}
	return false
}

// LastRevision returns the latest block in which a decision has changed earlier results of a node with some keys, on which a motion may
// rest. Such decisions are voids, the node's own votes, which withdraw its earlier ones, answers to notices, and handovers that the node
// has waited for. A new party vouches for no state, and relies only on those that have ended a claim, so many handovers to it do not
// hinder each other.
func (r *Registry) LastRevision(m *wire.Motion, own []string) (last uint64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, g := range r.groups {
		for _, v := range g.voided {
			last = max(last, v.In)
		}
		for _, own := range g.cast {
			last = max(last, own.at.Block())
		}
	}
	for _, answer := range r.answers {
		last = max(last, answer.At.Block())
	}
	until := wire.Position(math.MaxUint64)
	if change := r.changes[m.Decision.Change]; change != nil {
		m, until = &change.Motion, change.At
	}
	vouches := wire.Overlaps(own, m.Flagged(wire.FlagBefore))
	for _, c := range r.changes {
		before := c.Motion.Flagged(wire.FlagBefore)
		g := r.groups[wire.PartiesHash(before)]
		hadState := wire.Overlaps(own, before) && g != nil && g.finalAt != 0 && g.finalAt < c.At.Block()
		if c.Handover != nil && c.At < until && !hadState && (vouches || c.Handover.Content().Digest == common.Hash{}) {
			last = max(last, c.Handover.At.Block())
		}
	}
	return last
}

// Promise covers the votes that this node has sent, and that may not be on the chain yet.
type Promise struct {
	Number uint64
	Span   wire.Span
	IsWide bool `rlp:"optional"`
	// Served is the vote's first step if the node had served that before it lost the payload; see Journal.ReopenVoided.
	Served wire.Position `rlp:"optional"`
}

// IsPending reports whether the chain lacks a vote of the promise. A thief may have driven the numbers so high that they wrap.
func (p Promise) IsPending(b Ballot) bool { return p.Number > b.Number && p.Number < 2*maxHonestNumber }
