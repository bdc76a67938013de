package private

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// If payloads are lost or withheld for good, the parties vote to void their markers. Each vote is a record of its own, so the
// chain decides whether the last approval or a withdrawal came first. A node does not run what it has voted to void.
//
// The usual vote covers one run of missing payloads. A cheat could alternate missing and delivered ones, and add more while the
// others vote. So a group with a party that is no member casts a wide vote, which is the rule of the way out. It voids all
// transactions from the first missing payload to the last, and all that follow between the first vote and the end of the secret.
// Every voter is held from that first payload on, so none of them has served any of these.

// voting holds the votes of one group.
type voting struct {
	numbers map[string]uint64      // of each party's latest vote
	counts  map[string]uint64      // of each party's votes
	open    map[string]*decided    // by party
	ended   map[subject]*endedVote // their approvers cannot withdraw
	voided  []voided               // for this node
}

// A subject is what equal votes have in common. The voters of a wide vote may have seen different ends of the chain.
type subject struct {
	span
	flags string // of a wide vote
}

func (d *decision) isWide() bool {
	return d.anchor() != anchor{} && slices.ContainsFunc(d.Flags, func(flags byte) bool { return flags == flagAbsent|flagExpelled })
}

func (d *decision) subject() subject {
	if d.isWide() {
		return subject{span{First: d.Span.First}, string(d.Flags)}
	}
	return subject{span: d.Span}
}

// A reach is the steps that a vote covers.
type reach struct {
	span
	IsWide bool
}

// covers reports whether a step is within the reach. A wide vote leaves changes of parties alone, as these concern other groups.
func (r reach) covers(at position) bool { return r.has(at) && (!r.IsWide || at.isTransaction()) }

type endedVote struct {
	vote      *motion
	approvers []string
	reaches   []reach
}

// voided is a reach that is void for this node.
type voided struct {
	reach
	in uint64 // the block that decided it
}

// maxVotes is the number of a party's votes that count in a group. One more counts for each maxVotes blocks, so that a party can
// neither fill the others' stores, nor ever lose its vote.
const maxVotes = 1000

// takesVote reports whether a vote is later than the last one of a signer.
func (g *openedGroup) takesVote(d *decided) bool {
	vote, allowed := d.content(), maxVotes+(d.At.block()-g.keys[0].opened)/maxVotes
	isNew := func(party string) bool { return vote.Number > g.numbers[party] && g.counts[party] < allowed }
	return vote.Span.Last.block() < d.At.block() && slices.ContainsFunc(d.Signers, isNew)
}

// countVote replaces the open vote of the signers. A vote for the empty span withdraws it.
func (g *openedGroup) countVote(d *decided) {
	if g.open == nil {
		g.numbers, g.counts, g.open, g.ended = map[string]uint64{}, map[string]uint64{}, map[string]*decided{}, map[subject]*endedVote{}
	}
	for _, party := range d.Signers {
		if vote := d.content(); vote.Number > g.numbers[party] {
			g.counts[party]++
			if g.numbers[party], g.open[party] = vote.Number, d; vote.Span == (span{}) {
				delete(g.open, party)
			}
		}
	}
	for g.endOneVote(d.At.block()) {
	}
}

// endOneVote ends a vote that has all its approvals, and reports whether there was one.
func (g *openedGroup) endOneVote(block uint64) bool {
	for _, party := range g.parties {
		d := g.open[party]
		if d == nil {
			continue
		}
		subject, approvers := d.content().subject(), g.approvers(d.content())
		if !isSubset(d.Motion.voters(), approvers) {
			continue
		}
		if g.ended[subject] == nil { // otherwise a party that was not asked has joined, and gets the same result
			g.ended[subject] = &endedVote{vote: &d.Motion, reaches: g.reachesOf(d, block)}
		}
		g.ended[subject].approvers = approvers
		for _, approver := range approvers {
			vote := g.open[approver]
			if vote == nil || vote.content().subject() != subject {
				continue
			}
			for _, each := range g.ended[subject].reaches {
				if slices.Contains(d.Own, approver) && !slices.ContainsFunc(g.voided, func(v voided) bool { return v.reach == each }) {
					g.voided = append(g.voided, voided{each, block})
				}
			}
			delete(g.open, approver)
		}
		// A party that was not asked could hold the group again and again, so its secret must become worthless.
		if len(d.Motion.flagged(flagAbsent)) > 0 {
			g.close(block)
		}
		return true
	}
	return false
}

// reachesOf returns what a vote voids if it ends in a block.
func (g *openedGroup) reachesOf(d *decided, block uint64) []reach {
	lacking := d.content().Span
	if !d.content().isWide() {
		return []reach{{lacking, false}}
	}
	first := d.content()
	for _, voter := range d.Motion.voters() {
		if vote := g.open[voter].content(); vote.Block < first.Block || vote.Block == first.Block && vote.Span.Last > first.Span.Last {
			first = vote
		}
	}
	later := span{max(positionOf(first.Block+1, 0), lacking.First), positionOf(block, lastStep)}
	return []reach{{span{lacking.First, max(lacking.First, first.Span.Last)}, true}, {later, true}}
}

// approvers returns the parties that have cast the same vote. They must also agree on who is asked, or it could end for some
// of them and not for the others.
func (g *openedGroup) approvers(vote *decision) (parties []string) {
	if ended := g.ended[vote.subject()]; ended != nil {
		parties = union(ended.approvers)
	}
	for party, d := range g.open {
		if d.content().subject() == vote.subject() && bytes.Equal(d.content().Flags, vote.Flags) {
			parties = append(parties, party)
		}
	}
	return union(parties)
}

func (r *registry) approvers(vote *motion) []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if g := r.groups[partiesHash(vote.Parties)]; g != nil {
		return g.approvers(&vote.Decision)
	}
	return nil
}

// votesFrom returns the open and the ended votes of a group that begin at a position.
func (r *registry) votesFrom(group common.Hash, first position) (open, ended []*motion) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := cmp.Or(r.groups[group], new(openedGroup))
	for _, d := range g.open {
		if d.content().Span.First == first {
			open = append(open, &d.Motion)
		}
	}
	for subject, each := range g.ended {
		if subject.First == first {
			ended = append(ended, each.vote)
		}
	}
	return open, ended
}

// ballot is what a node knows about its votes in a group.
type ballot struct {
	voided   []voided
	open     reach  // of this node's open vote on the chain
	promised reach  // of its later ones
	number   uint64 // of its latest vote
}

func (b ballot) hasVoted(at position) bool { return b.open.covers(at) || b.promised.covers(at) }

func (b ballot) isVoid(at position) bool {
	return slices.ContainsFunc(b.voided, func(v voided) bool { return v.covers(at) })
}

// ballot returns the votes on the chain for a node with these keys.
func (r *registry) ballot(group common.Hash, own []string) (b ballot) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	if g == nil {
		return b
	}
	b.voided = g.voided
	for _, party := range own {
		if b.number = max(b.number, g.numbers[party]); g.open[party] != nil {
			b.open = reach{g.open[party].content().Span, g.open[party].content().isWide()}
		}
	}
	return b
}

// wasVoidedBefore reports whether an earlier block has made a step void for this node. A repeated vote then changes nothing.
func (r *registry) wasVoidedBefore(group common.Hash, at position, block uint64) bool {
	return slices.ContainsFunc(r.ballot(group, nil).voided, func(v voided) bool { return v.has(at) && v.in < block })
}

// isVoidedSince reports whether transactions from before a change were voided after their results had been handed over. The new
// parties keep those results, so this node's own copy is no longer the group's state.
func (r *registry) isVoidedSince(change decidedChange) bool {
	return change.handover != nil && slices.ContainsFunc(r.ballot(partiesHash(change.Motion.flagged(flagBefore)), nil).voided, func(v voided) bool {
		return v.First < change.step() && v.in > change.handover.At.block()
	})
}

// promise covers the votes that this node has sent, and that may not be on the chain yet.
type promise struct {
	Number uint64
	Span   span
	IsWide bool `rlp:"optional"`
	// Served is the vote's first step if the node had served that before it lost the payload; see reopenVoided.
	Served position `rlp:"optional"`
}

// ballot is like that of the registry, and also counts this node's promise.
func (l *ledger) ballot(group common.Hash, own []string) (ballot, error) {
	b := l.registry.ballot(group, own)
	var promised promise
	_, err := l.journal.load(key(promiseKey, group[:]), &promised)
	if promised.Number > b.number {
		b.promised, b.number = reach{promised.Span, promised.IsWide}, promised.Number
	}
	return b, err
}
