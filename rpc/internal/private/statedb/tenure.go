package statedb

import (
	"cmp"
	"math"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Among honest members, one group has a chain id at a time. But any member can forge a change without tags that claims one. This
// file decides which group such an id belongs to, for its URL and for the hashes of the transactions that are signed for it.

// A Tenure is a time in which a group has had a chain id.
type Tenure struct {
	Group        common.Hash
	After, Until uint64 // blocks
	IsOpen       bool   // the group still has the id, and Until is the state's block
	isLeftBehind bool   // the group has got a new id, as a move has taken its former one
}

// SetNetwork gives the registry the network's chain id, from which those of the groups follow. It is called before any block runs.
func (r *Registry) SetNetwork(chainID *big.Int) { r.network.Store(chainID) }

func (r *Registry) chainIDOf(origin common.Hash) uint64 {
	id, isKnown := r.chainIDs.Load(origin)
	if !isKnown {
		id = Lineage{Origin: origin}.ChainID(r.network.Load()).Uint64()
		r.chainIDs.Store(origin, id)
	}
	return id.(uint64)
}

// IsSameChain reports whether two origins give one chain id. An id has only 50 bits, so a member can search for such a pair.
func (r *Registry) IsSameChain(a, b common.Hash) bool {
	return a == b || r.chainIDOf(a) == r.chainIDOf(b)
}

// claims returns all tenures of an origin's chain id up to a state, the latest first.
func (r *Registry) claims(s *State, origin common.Hash) ([]Tenure, error) {
	return r.claimsOf(s, r.chainIDOf(origin), append(wire.Without(r.Opened(), origin), origin)) // an origin is the hash of its first parties, if of any
}

// claimsOf is claims for a chain id. Some groups may have had it without a change.
func (r *Registry) claimsOf(s *State, chainID uint64, groups []common.Hash) ([]Tenure, error) {
	var all []Tenure
	until := map[common.Hash]uint64{}
	tenure := func(g Lineage, after uint64) Tenure {
		return Tenure{g.Parties, after, cmp.Or(until[g.Parties], s.Block), until[g.Parties] == 0, r.wasLeftBehind(g, after)}
	}
	err := eachKey(s.from, keyOf(originKey), nil, func(versioned, value []byte) (bool, error) { // each group's latest first
		key, block := versionOf(versioned)
		if holder := common.Hash(key[1:]); block <= s.Block {
			if g := (Lineage{holder, common.BytesToHash(value)}); r.chainIDOf(g.Origin) == chainID {
				all = append(all, tenure(g, block))
			}
			until[holder] = block
		}
		return true, nil
	})
	for _, first := range groups {
		if r.chainIDOf(first) == chainID {
			all = append(all, r.takeBack(tenure(Lineage{first, first}, 0), all))
		}
	}
	slices.SortStableFunc(all, func(a, b Tenure) int { return cmp.Compare(b.After, a.After) })
	return all, err
}

// takeBack lets the tenure of a new group begin with its opening if its id was claimed earlier, and ends those claims there. A node
// signs that opening only after the groups with such a claim have given it up or have been abandoned.
func (r *Registry) takeBack(own Tenure, others []Tenure) Tenure {
	g := r.Standing(own.Group)
	isUnseen := func(t Tenure) bool { return g.wasOpeningIn(t.After) }
	if !g.NeedsTagsIn(1) || own.Until < g.OpenedAt || slices.ContainsFunc(others, isUnseen) {
		return own
	}
	for i, t := range others {
		if r.rank(t) > rankLeftBehind || t.After >= g.OpenedAt {
			continue
		}
		if own.After = g.OpenedAt; t.IsOpen || g.OpenedAt < t.Until {
			others[i].Until, others[i].IsOpen = g.OpenedAt, false
		}
	}
	return own
}

// MayBring reports whether a change that waits may give an origin's chain id to its new parties.
func (r *Registry) MayBring(change Waiting, origin common.Hash) bool {
	return change.LacksText() || change.Origin != common.Hash{} && r.IsSameChain(change.Origin, origin)
}

// MayTakeChainID reports whether a change that waits takes the chain id that a group has after a state, if it runs. This node has then
// signed the group's opening, its checkpoint or its move without knowing of that change, and the id belongs to neither until that has ended.
func (r *Registry) MayTakeChainID(s *State, change Waiting, group common.Hash) (bool, error) {
	origin, since, err := versionAt(s.from, keyOf(originKey, group[:]), s.Block)
	g, standing, block := Lineage{group, cmp.Or(common.BytesToHash(origin), group)}, r.Standing(group), change.At.Block()
	isUnseen := g.Origin == group && standing.wasOpeningIn(block) ||
		max(block, since) <= standing.FinalAt && !standing.NeedsTagsIn(1) || // any change with tags outranks an id from before a checkpoint
		block <= since && r.wasLeftBehind(g, since)
	return isUnseen && !change.IsNotice() && r.MayBring(change, g.Origin), err
}

func leftBehindBy(d *wire.Decided) Lineage {
	return GroupLeftBehind(&wire.Proposal{Before: d.Motion.Flagged(wire.FlagBefore)}, d.Content().Proposal)
}

// wasLeftBehind reports whether a change with tags in a block gives a group its origin as the former parties.
func (r *Registry) wasLeftBehind(g Lineage, block uint64) bool {
	return slices.ContainsFunc(r.StepsIn(block), func(d *wire.Decided) bool { return leftBehindBy(d) == g })
}

// LeavesBehind reports whether the change at a step would give an origin's chain id to its former parties.
func (r *Registry) LeavesBehind(step wire.Position, origin common.Hash) bool {
	return slices.ContainsFunc(r.StepsIn(step.Block()), func(d *wire.Decided) bool {
		return DecidedChange{Decided: d}.Step() == step && r.IsSameChain(leftBehindBy(d).Origin, origin)
	})
}

// MayStillLeaveBehind reports whether a change on the chain would give an origin's chain id to former parties with one of some keys, and
// has not done so after a state. It may wait, or be a notice. This needs only its record, as a party can withhold the text.
func (r *Registry) MayStillLeaveBehind(s *State, own []string, origin common.Hash) (bool, error) {
	all := r.ChangesFrom(0)
	r.mu.RLock()
	all = append(all, r.notices...)
	r.mu.RUnlock()
	for _, d := range all {
		if g := leftBehindBy(d); wire.Overlaps(own, d.Motion.Flagged(wire.FlagBefore)) && r.IsSameChain(g.Origin, origin) {
			if hasRun, err := s.hasBeenSince(g, 0); !hasRun || err != nil {
				return true, err
			}
		}
	}
	return false, nil
}

// Ranks of tenures. Between the last two are those of the groups that have become final during theirs.
const (
	rankTagged     = 0
	rankLeftBehind = 1              // such a tenure can begin after the id was given to others, by a kept record or a notice
	rankNotFinal   = math.MaxUint64 // the group has never needed tags
)

// rank orders the claims of a chain id, the best first: those that no payload without a tag can have made, and then the groups in the
// order in which they have become final. So no later forgery takes an id from a final group.
func (r *Registry) rank(t Tenure) uint64 {
	switch g := r.Standing(t.Group); {
	case g.NeedsTagsIn(t.After) && t.isLeftBehind:
		return rankLeftBehind
	case g.NeedsTagsIn(t.After):
		return rankTagged
	case g.NeedsTagsIn(t.Until), t.IsOpen && g.NeedsTagsIn(t.Until+1):
		return rankLeftBehind + g.FinalAt
	}
	return rankNotFinal
}

// isOutranked reports whether there was a better claim than a tenure at some time from its start to a block.
func (r *Registry) isOutranked(t Tenure, all []Tenure, until uint64) bool {
	return slices.ContainsFunc(all, func(other Tenure) bool {
		return other.After <= until && (other.IsOpen || t.After < other.Until) && r.rank(other) < r.rank(t)
	})
}

// Holders returns the groups that have an origin's chain id after a state, and have never shared it with a better claim. There are
// several only if this node has missed a change, or has approved a false one. This node need not be a party.
func (r *Registry) Holders(s *State, origin common.Hash) (groups []common.Hash, err error) {
	all, err := r.claims(s, origin)
	for _, t := range all {
		if t.IsOpen && !r.isOutranked(t, all, s.Block) {
			groups = append(groups, t.Group)
		}
	}
	slices.SortStableFunc(groups, func(a, b common.Hash) int { return cmp.Compare(r.Standing(a).FinalAt, r.Standing(b).FinalAt) })
	return groups, err
}

// HasLost reports whether a group's chain id belongs to another group after a state, as that one has or had a better claim.
func (r *Registry) HasLost(s *State, g Lineage) (bool, error) {
	all, err := r.claims(s, g.Origin)
	return slices.ContainsFunc(all, func(t Tenure) bool { return t.Group == g.Parties && t.IsOpen && r.isOutranked(t, all, s.Block) }), err
}

// hasPassedOn reports whether the chain id of a retired key's group has come to this node again. That key has then missed the change
// which took the id from its group.
func (r *Registry) hasPassedOn(s *State, g Lineage, parties []string) (bool, error) {
	if !r.WasRetiredBefore(parties, s.Block+1) {
		return false, nil
	}
	all, err := r.claims(s, g.Origin)
	own := slices.IndexFunc(all, func(t Tenure) bool { return t.Group == g.Parties })
	return slices.ContainsFunc(all[:max(own, 0)], func(later Tenure) bool { return r.rank(later) == rankTagged }), err
}

// EachClaimant visits the groups with one of some keys that have an origin's chain id, and have not lost it.
func (r *Registry) EachClaimant(s *State, own []string, origin common.Hash, visit func(g Lineage, parties []string) error) error {
	return s.EachGroup(own, func(g Lineage, parties []string) error {
		if !r.IsSameChain(g.Origin, origin) {
			return nil
		} else if hasLost, err := r.HasLost(s, g); hasLost || err != nil {
			return err
		}
		return visit(g, parties)
	})
}

// wasOfFinalGroup reports whether a group has had an origin's chain id while it needed tags, up to the block after a state.
func (r *Registry) wasOfFinalGroup(s *State, origin common.Hash) (bool, error) {
	all, err := r.claims(s, origin)
	return slices.ContainsFunc(all, func(t Tenure) bool { return r.rank(t) != rankNotFinal }), err
}

// Tenures returns the tenures of a group's present chain id that this node knows, the latest first. It leaves out those of other groups
// that began while there was a better claim. The latest is another group's if the change that took the id from this one has not run here.
func (r *Registry) Tenures(s *State, group common.Hash) ([]Tenure, common.Hash, error) {
	present, err := s.Group(group)
	if err != nil {
		return nil, present.Origin, err
	}
	all, err := r.claims(s, present.Origin)
	return r.withoutFalse(all, group), present.Origin, err
}

// PastTenures is Tenures for a chain id that no group of this node has any more.
func (r *Registry) PastTenures(s *State, chainID uint64) ([]Tenure, error) {
	all, err := r.claimsOf(s, chainID, r.Opened())
	return r.withoutFalse(all, NoGroup), err
}

func (r *Registry) withoutFalse(all []Tenure, kept common.Hash) []Tenure {
	return slices.DeleteFunc(slices.Clone(all), func(t Tenure) bool { return t.Group != kept && r.isOutranked(t, all, t.After) })
}
