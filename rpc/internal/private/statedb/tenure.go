package statedb

import (
	"cmp"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// Among honest members, one group has a chain id at a time. But any member can forge a change without tags that claims one. This
// file decides which group such an id belongs to, for its URL and for the hashes of the transactions that are signed for it.

// A Tenure is a time in which a group has had a chain id.
type Tenure struct {
	Group        common.Hash
	After, Until uint64 // blocks
	IsOpen       bool   // the group still has the id, and Until is the state's block
}

// claims returns all tenures of an origin up to a state, the latest first.
func (s *State) claims(origin common.Hash) ([]Tenure, error) {
	var all []Tenure
	until := map[common.Hash]uint64{}
	tenure := func(holder common.Hash, after uint64) Tenure {
		return Tenure{holder, after, cmp.Or(until[holder], s.Block), until[holder] == 0}
	}
	err := Each(s.From, Key(OriginKey), nil, func(versioned, value []byte) (bool, error) { // each group's latest first
		key, block := versionOf(versioned)
		if holder := common.Hash(key[1:]); block <= s.Block {
			if common.BytesToHash(value) == origin {
				all = append(all, tenure(holder, block))
			}
			until[holder] = block
		}
		return true, nil
	})
	all = append(all, tenure(origin, 0)) // an origin is the hash of its first parties, if of any
	slices.SortStableFunc(all, func(a, b Tenure) int { return cmp.Compare(b.After, a.After) })
	return all, err
}

// rank orders the claims of a chain id, the best first: those that no payload without a tag can have made, then the groups in the
// order in which they have become final, and then the rest. So no later forgery takes an id from a final group.
func (r *Registry) rank(t Tenure) uint64 {
	switch g := r.Standing(t.Group); {
	case g.NeedsTagsIn(t.After):
		return 0
	case g.IsFinal():
		return g.FinalAt
	}
	return math.MaxUint64
}

// Holders returns the tenures of the groups that have an origin after a state, the rightful one first. This node need not be a party.
func (r *Registry) Holders(s *State, origin common.Hash) ([]Tenure, error) {
	all, err := s.claims(origin)
	all = slices.DeleteFunc(all, func(t Tenure) bool { return !t.IsOpen })
	slices.SortStableFunc(all, func(a, b Tenure) int {
		return cmp.Or(cmp.Compare(r.rank(a), r.rank(b)), cmp.Compare(r.Standing(a.Group).FinalAt, r.Standing(b.Group).FinalAt))
	})
	return all, err
}

// isOutranked reports whether a final group has a better claim to a group's chain id in the block after a state.
func (r *Registry) isOutranked(s *State, g Lineage) (bool, error) {
	all, err := r.Holders(s, g.Origin)
	own := slices.IndexFunc(all, func(t Tenure) bool { return t.Group == g.Parties })
	return own > 0 && slices.ContainsFunc(all[:own], func(t Tenure) bool {
		return r.rank(t) < r.rank(all[own]) && r.Standing(t.Group).NeedsTagsIn(s.Block+1)
	}), err
}

// wasOfFinalGroup reports whether a group has had an origin while it needed tags, up to the block after a state.
func (r *Registry) wasOfFinalGroup(s *State, origin common.Hash) (bool, error) {
	all, err := s.claims(origin)
	return slices.ContainsFunc(all, func(t Tenure) bool {
		g := r.Standing(t.Group)
		return t.IsOpen && g.NeedsTagsIn(s.Block+1) || g.NeedsTagsIn(t.Until)
	}), err
}

// Tenures returns the tenures of a group's present chain id that this node knows, the latest first. It leaves out those of other groups
// that began while there was a better claim. The latest is another group's if the change that took the id from this one has not run here.
func (r *Registry) Tenures(s *State, group common.Hash) ([]Tenure, common.Hash, error) {
	present, err := s.Group(group)
	if err != nil {
		return nil, present.Origin, err
	}
	all, err := s.claims(present.Origin)
	return slices.DeleteFunc(slices.Clone(all), func(t Tenure) bool {
		return t.Group != group && slices.ContainsFunc(all, func(other Tenure) bool {
			return other.After <= t.After && (other.IsOpen || t.After < other.Until) && r.rank(other) < r.rank(t)
		})
	}), present.Origin, err
}
