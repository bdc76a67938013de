package statedb

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// This file counts the votes to void, and reach.go says what they void. Each vote is a record of its own, so the chain decides whether
// the last approval or a withdrawal came first.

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
			g.ended[subject] = &endedVote{vote: &d.Motion, reaches: reachesOf(d.Content(), g.votesOf(d.Motion.Voters()), block)}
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

// votesOf returns the open votes of some parties. It leaves out those that have none.
func (g *openedGroup) votesOf(parties []string) (votes []*wire.Decision) {
	for _, party := range parties {
		if d := g.open[party]; d != nil {
			votes = append(votes, d.Content())
		}
	}
	return votes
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
