package statedb

import (
	"cmp"
	"slices"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// If payloads are lost or withheld for good, the parties vote to void their markers. A node does not run what it has voted to void.
//
// The usual vote is narrow: it covers one run of missing payloads. A cheat could alternate missing and delivered ones, and add more while
// the others vote. So a group with a party that is no member casts a wide vote, which is the rule of the way out.

// A Reach is the steps that a vote covers.
type Reach struct {
	wire.Span
	IsWide bool
}

// covers reports whether a step is within the reach. A wide vote leaves changes of parties alone, as these concern other groups.
func (r Reach) covers(at wire.Position) bool { return r.Has(at) && (!r.IsWide || at.IsTransaction()) }

// reachesOf returns what a vote voids if it ends in a block. ofVoters has the votes of the parties that were asked: an absent party may
// have cast the same vote, and has no say.
//
// Say that the port withholds the payloads of the blocks 10 and 14, and is denied. The bank casts a wide vote after block 20. The port
// withholds another payload in block 22, and the insurer's vote ends the decision in block 25. The earliest vote counts, which is the
// bank's. So the transactions of the blocks 10 to 14 are void, and those of the blocks 21 to 25, which the bank could not see. Those of the
// blocks 15 to 20 run, and after block 25 the secret is given up. The group was paused on both nodes from block 10 on, so neither has served
// any of these; see Ballot.MayVoid.
func reachesOf(vote *wire.Decision, ofVoters []*wire.Decision, end uint64) []Reach {
	if !vote.IsWide() {
		return []Reach{{vote.Span, false}}
	}
	first, earliest := vote.Span.First, vote
	if len(ofVoters) > 0 { // of two votes after the same block, the one that lacks more counts
		earliest = slices.MinFunc(ofVoters, func(a, b *wire.Decision) int {
			return cmp.Or(cmp.Compare(a.Block, b.Block), cmp.Compare(b.Span.Last, a.Span.Last))
		})
	}
	lacking := wire.Span{First: first, Last: max(first, earliest.Span.Last)}
	unseen := wire.Span{First: max(first, wire.PositionOf(earliest.Block+1, 0)), Last: wire.PositionOf(end, wire.LastStep)}
	return []Reach{{lacking, true}, {unseen, true}}
}
