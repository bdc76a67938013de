package statedb

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// If payloads are lost or withheld for good, the parties vote to void their markers. Each vote is a record of its own, so the
// chain decides whether the last approval or a withdrawal came first. A node does not run what it has voted to void.
//
// The usual vote covers one run of missing payloads. A cheat could alternate missing and delivered ones, and add more while the
// others vote. So a group with a party that is no member casts a wide vote, which is the rule of the way out. It voids all
// transactions from the first missing payload to the last, and all that follow between the first vote and the end of the secret.
// Every voter is held from that first payload on until its vote has ended, so none of them has served any of these; see MayVoid.

// voting holds the votes of one group.
type voting struct {
	numbers map[string]uint64           // of each party's latest vote
	counts  map[string]uint64           // of each party's votes
	open    map[string]*wire.Decided    // by party
	ended   map[wire.Subject]*endedVote // their approvers cannot withdraw
	voided  []voided                    // for this node
	cast    []castVote
	own     uint64 // number of this node's latest vote
	// givenUpAt is the latest block in which a vote has ended without some parties. They know the secret of any opening that was signed
	// before, and may have kept that back, so it counts no more.
	givenUpAt uint64
}

// A Reach is the steps that a vote covers.
type Reach struct {
	wire.Span
	IsWide bool
}

// covers reports whether a step is within the reach. A wide vote leaves changes of parties alone, as these concern other groups.
func (r Reach) covers(at wire.Position) bool { return r.Has(at) && (!r.IsWide || at.IsTransaction()) }

type endedVote struct {
	vote      *wire.Motion
	approvers []string
	reaches   []Reach
}

// voided is a reach that is void for this node.
type voided struct {
	Reach
	In uint64 // the block that decided it
}

// castVote is a vote or a withdrawal of this node.
type castVote struct {
	first wire.Position // see Decision.VotedFrom
	at    wire.Position // of its record
}

// maxVotes is the number of a party's votes that count in a group. One more counts for each maxVotes blocks, so that a party can
// neither fill the others' stores, nor ever lose its vote.
const maxVotes = 1000

// maxHonestNumber is more than a node ever gives to a vote. The thief of its key can use the last number, so a new key does not
// continue from a higher one.
const maxHonestNumber = 1 << 62

// takesVote reports whether a trusted vote has a signer that may still vote.
func (g *openedGroup) takesVote(d *wire.Decided) bool {
	vote, allowed := d.Content(), maxVotes+(d.At.Block()-g.keys[0].Opened)/maxVotes
	mayVote := func(party string) bool { return g.counts[party] < allowed }
	return vote.Span.First <= vote.Span.Last && vote.Span.Last.Block() < d.At.Block() && slices.ContainsFunc(d.Signers, mayVote)
}

// countVote replaces the open vote of the signers. A vote for the empty span withdraws it.
func (g *openedGroup) countVote(d *wire.Decided) {
	if g.open == nil {
		g.numbers, g.counts, g.open, g.ended = map[string]uint64{}, map[string]uint64{}, map[string]*wire.Decided{}, map[wire.Subject]*endedVote{}
	}
	vote := d.Content()
	for _, party := range d.Signers {
		g.counts[party]++
		if g.numbers[party], g.open[party] = vote.Number, d; vote.Span == (wire.Span{}) {
			delete(g.open, party)
		}
	}
	if d.IsOwn() {
		if g.cast = append(g.cast, castVote{vote.VotedFrom(), d.At}); vote.Number < maxHonestNumber {
			g.own = max(g.own, vote.Number)
		}
	}
	for party, earlier := range g.open { // a later key replaces the node's other votes, though they still count on the other nodes
		if earlier != d && earlier.IsOwn() && d.IsOwn() && !wire.IsSubset(d.Signers, g.parties) {
			disowned := *earlier
			disowned.Own, g.open[party] = nil, &disowned
		}
	}
	for g.endOneVote(d.At.Block()) {
	}
}

// endOneVote ends a vote that has all its approvals, and reports whether there was one.
func (g *openedGroup) endOneVote(block uint64) bool {
	for _, party := range slices.AppendSeq(slices.Clone(g.parties), maps.Keys(g.open)) { // this node's later key comes last
		d := g.open[party]
		if d == nil {
			continue
		}
		subject, approvers := d.Content().Subject(), g.approvers(d.Content())
		if !wire.IsSubset(d.Motion.Voters(), approvers) {
			continue
		}
		isNew := g.ended[subject] == nil
		if isNew { // otherwise a party that was not asked has joined, and gets the same result
			g.ended[subject] = &endedVote{vote: &d.Motion, reaches: g.reachesOf(d, block)}
		}
		g.ended[subject].approvers = approvers
		for _, approver := range approvers {
			vote := g.open[approver]
			if vote == nil || vote.Content().Subject() != subject {
				continue
			}
			for _, each := range g.ended[subject].reaches {
				if slices.Contains(vote.Own, approver) && !slices.ContainsFunc(g.voided, func(v voided) bool { return v.Reach == each }) {
					g.voided = append(g.voided, voided{each, block})
				}
			}
			delete(g.open, approver)
		}
		// A party that was not asked could hold the group again and again, so its secret must become worthless.
		if len(d.Motion.Flagged(wire.FlagAbsent)) > 0 && (isNew || slices.Contains(g.parties, party)) { // all nodes see these
			if g.close(block); isNew {
				g.givenUpAt = block
			}
		}
		return true
	}
	return false
}

// reachesOf returns what a vote voids if it ends in a block.
func (g *openedGroup) reachesOf(d *wire.Decided, block uint64) []Reach {
	lacking := d.Content().Span
	if !d.Content().IsWide() {
		return []Reach{{lacking, false}}
	}
	first := d.Content()
	for i, voter := range d.Motion.Voters() { // an absent party may have cast the same vote, and has no say
		if vote := g.open[voter].Content(); i == 0 || vote.Block < first.Block || vote.Block == first.Block && vote.Span.Last > first.Span.Last {
			first = vote
		}
	}
	later := wire.Span{First: max(wire.PositionOf(first.Block+1, 0), lacking.First), Last: wire.PositionOf(block, wire.LastStep)}
	return []Reach{{wire.Span{First: lacking.First, Last: max(lacking.First, first.Span.Last)}, true}, {later, true}}
}

// approvers returns the parties that have cast the same vote. They must also agree on who is asked, or it could end for some
// of them and not for the others.
func (g *openedGroup) approvers(vote *wire.Decision) (parties []string) {
	if ended := g.ended[vote.Subject()]; ended != nil {
		parties = wire.Union(ended.approvers)
	}
	for party, d := range g.open {
		if d.Content().Subject() == vote.Subject() && bytes.Equal(d.Content().Flags, vote.Flags) {
			parties = append(parties, party)
		}
	}
	return wire.Union(parties)
}

func (r *Registry) Approvers(vote *wire.Motion) []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if g := r.groups[wire.PartiesHash(vote.Parties)]; g != nil {
		return g.approvers(&vote.Decision)
	}
	return nil
}

// VotesFrom returns the open and the ended votes of a group that begin at a position. The longest of the ended ones comes first.
func (r *Registry) VotesFrom(group common.Hash, first wire.Position) (open, ended []*wire.Motion) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := cmp.Or(r.groups[group], new(openedGroup))
	for _, d := range g.open {
		if d.Content().Span.First == first {
			open = append(open, &d.Motion)
		}
	}
	for subject, each := range g.ended {
		if subject.First == first {
			ended = append(ended, each.vote)
		}
	}
	slices.SortFunc(ended, func(a, b *wire.Motion) int {
		return cmp.Or(cmp.Compare(b.Decision.Span.Last, a.Decision.Span.Last), bytes.Compare(a.Decision.Flags, b.Decision.Flags))
	})
	return open, ended
}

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

// MayVoid reports whether a vote of this node could still void a transaction that it does not name. An earlier vote can end, and
// free the group, while a wide one is on its way to the chain.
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
