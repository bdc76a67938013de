package statedb

import (
	"cmp"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// Among honest members, one group has a chain id at a time. But a new party cannot check an offer's claim that a chain id comes with its
// contracts, and any member can forge a change without tags. So two groups of one node can have the same id. This file decides which of
// them owns it, for its URL and for the hashes of the transactions that are signed for it. It reads nothing: tenure.go finds the facts.
//
// The examples are about the bank's node.

// A Tenure is a time in which a group has had a chain id.
type Tenure struct {
	Group        common.Hash
	After, Until uint64 // blocks
	IsOpen       bool   // the group still has the id, and Until is the state's block
	isLeftBehind bool   // the group has got a new id, as a move has taken its former one
}

// A claim is a tenure with what the registry has about its group.
type claim struct {
	Tenure
	standing standing
}

// claims has all claims of one chain id, the latest first.
type claims []claim

// claimsFrom joins the claims that changes of parties have made with those of the founders. A founder is a group whose parties give the
// id by themselves, so its tenure begins with block 0.
func claimsFrom(byChange, founders []claim) claims {
	all := claims(byChange)
	for _, founder := range founders {
		all = append(all, all.yieldTo(founder))
	}
	slices.SortStableFunc(all, func(a, b claim) int { return cmp.Compare(b.After, a.After) })
	return all
}

// yieldTo ends the claims that were made before a new group has opened, and returns that group's claim, which then begins there.
//
// Say that the port's false offer in block 10 claims the id of the bank and the insurer, who have no contract yet. The bank denies the
// port, and opens the group with the insurer in block 30. The false claim ends in block 30, as a node signs such an opening only after
// the claiming group has given the id up or is abandoned. That reason fails if the bank has signed in block 8, and the insurer has kept
// the record back: the bank has not seen the claim, and so it stays.
func (all claims) yieldTo(founder claim) claim {
	g := founder.standing
	isUnseen := func(c claim) bool { return g.wasOpeningIn(c.After) }
	if !g.beganFinal() || founder.Until < g.OpenedAt || slices.ContainsFunc(all, isUnseen) {
		return founder
	}
	for i, c := range all {
		if c.rank() > rankLeftBehind || c.After >= g.OpenedAt {
			continue
		}
		if founder.After = g.OpenedAt; c.IsOpen || g.OpenedAt < c.Until {
			all[i].Until, all[i].IsOpen = g.OpenedAt, false
		}
	}
	return founder
}

// Ranks of claims, the best first. Between the last two are those of the groups that have become final during their tenures.
const (
	rankTagged     = 0              // a decision that this node has signed has begun the tenure
	rankLeftBehind = 1              // such a tenure can begin after the id was given to others, by a kept record or a notice
	rankNotFinal   = math.MaxUint64 // the group has never needed tags
)

// rank prefers the claims that no payload without a tag can have made, and then the group that has become final first.
//
// Say that the group of the bank and the insurer is final from block 20. In block 50 the port delivers a forged change for block 5, which
// gives the same id to the bank and the port. That group can become final only after block 50, so it never takes the id.
func (c claim) rank() uint64 {
	switch g := c.standing; {
	case g.NeedsTagsIn(c.After) && c.isLeftBehind:
		return rankLeftBehind
	case g.NeedsTagsIn(c.After):
		return rankTagged
	case g.NeedsTagsIn(c.Until), c.IsOpen && g.NeedsTagsIn(c.Until+1):
		return rankLeftBehind + g.FinalAt
	}
	return rankNotFinal
}

// outrank reports whether there was a better claim than one at some time from its start to a block.
func (all claims) outrank(c claim, until uint64) bool {
	return slices.ContainsFunc(all, func(other claim) bool {
		return other.After <= until && (other.IsOpen || c.After < other.Until) && other.rank() < c.rank()
	})
}

// holders returns the groups that have the id, and have never shared it with a better claim. There are several only if this node has
// missed a change, or has approved a false one. They are then in the order in which they have become final.
func (all claims) holders() (groups []common.Hash) {
	valid := slices.DeleteFunc(slices.Clone(all), func(c claim) bool { return !c.IsOpen || all.outrank(c, c.Until) })
	slices.SortStableFunc(valid, func(a, b claim) int { return cmp.Compare(a.standing.FinalAt, b.standing.FinalAt) })
	for _, c := range valid {
		groups = append(groups, c.Group)
	}
	return groups
}

// hasLost reports whether a group has the id, and is no holder. That stays so when the better claim ends, as the id may have moved on to
// parties that this node does not see.
func (all claims) hasLost(group common.Hash) bool {
	return slices.ContainsFunc(all, func(c claim) bool { return c.Group == group && c.IsOpen && all.outrank(c, c.Until) })
}

// hasPassedOn reports whether a change with tags has given the id to others after a group has got it.
//
// Say that the others remove the bank's former TM key in block 20, and add its new one in block 30. A former key gets no notice, so its
// tenure looks open, and only the claim from block 30 shows that it has ended.
func (all claims) hasPassedOn(group common.Hash) bool {
	own := slices.IndexFunc(all, func(c claim) bool { return c.Group == group })
	return slices.ContainsFunc(all[:max(own, 0)], func(later claim) bool { return later.rank() == rankTagged })
}

// history leaves out the tenures that began while there was a better claim, except for those of one group.
func (all claims) history(kept common.Hash) (tenures []Tenure) {
	for _, c := range all {
		if c.Group == kept || !all.outrank(c, c.After) {
			tenures = append(tenures, c.Tenure)
		}
	}
	return tenures
}

// mayLoseTo reports whether a change with tags in a block takes the id from a present tenure, if it claims that id. A node signs no such
// change while one of its groups has the id, so the tenure must rest on something that the node has signed without knowing of the change.
//
// Say that the change is in block 20, and that the bank still lacks its text. There are three such cases.
func (c claim) mayLoseTo(change uint64, isFounder bool) bool {
	// The bank has signed the opening with the insurer in block 18, and that has reached the chain in block 25.
	wasOpening := isFounder && c.standing.wasOpeningIn(change)
	// Their group has the id from an earlier release, and its checkpoint has reached the chain in block 25.
	wasNotFinal := max(change, c.After) <= c.standing.FinalAt && !c.standing.beganFinal()
	// Their group has got the id only in block 25, when its former one has moved to other parties.
	wasLeftBehind := change <= c.After && c.isLeftBehind
	return wasOpening || wasNotFinal || wasLeftBehind
}
