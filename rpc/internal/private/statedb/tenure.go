package statedb

import (
	"cmp"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// This file finds the claims of a chain id in the store and in the registry. chain_id.go decides between them.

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

// claims returns the claims of an origin's chain id up to a state.
func (r *Registry) claims(s *State, origin common.Hash) (claims, error) {
	return r.claimsOf(s, r.chainIDOf(origin), append(wire.Without(r.Opened(), origin), origin)) // an origin is the hash of its first parties, if of any
}

// claimsOf is claims for a chain id. Some groups may have had it without a change.
func (r *Registry) claimsOf(s *State, chainID uint64, groups []common.Hash) (claims, error) {
	var byChange, founders []claim
	until := map[common.Hash]uint64{}
	claimOf := func(g Lineage, after uint64) claim {
		t := Tenure{g.Parties, after, cmp.Or(until[g.Parties], s.Block), until[g.Parties] == 0, r.wasLeftBehind(g, after)}
		return claim{t, r.Standing(g.Parties)}
	}
	err := eachKey(s.from, keyOf(originKey), nil, func(versioned, value []byte) (bool, error) { // each group's latest first
		key, block := versionOf(versioned)
		if holder := common.Hash(key[1:]); block <= s.Block {
			if g := (Lineage{holder, common.BytesToHash(value)}); r.chainIDOf(g.Origin) == chainID {
				byChange = append(byChange, claimOf(g, block))
			}
			until[holder] = block
		}
		return true, nil
	})
	for _, first := range groups {
		if r.chainIDOf(first) == chainID {
			founders = append(founders, claimOf(Lineage{first, first}, 0))
		}
	}
	return claimsFrom(byChange, founders), err
}

// MayBring reports whether a change that waits may give an origin's chain id to its new parties.
func (r *Registry) MayBring(change Waiting, origin common.Hash) bool {
	return change.LacksText() || change.Origin != common.Hash{} && r.IsSameChain(change.Origin, origin)
}

// MayTakeChainID reports whether a change that waits may take the chain id that a group has after a state. The id then belongs to neither
// until that change has ended. claim.mayLoseTo has the cases.
func (r *Registry) MayTakeChainID(s *State, change Waiting, group common.Hash) (bool, error) {
	origin, since, err := s.hashAt(keyOf(originKey, group[:]), s.Block)
	g := Lineage{group, cmp.Or(origin, group)}
	if change.IsNotice() || !r.MayBring(change, g.Origin) {
		return false, err
	}
	present := claim{Tenure{group, since, s.Block, true, r.wasLeftBehind(g, since)}, r.Standing(group)}
	return present.mayLoseTo(change.At.Block(), g.Origin == group), err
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

// Holders returns the groups that own an origin's chain id after a state; see claims.holders. This node need not be a party.
func (r *Registry) Holders(s *State, origin common.Hash) ([]common.Hash, error) {
	all, err := r.claims(s, origin)
	return all.holders(), err
}

// HasLost reports whether a group's chain id belongs to another group after a state, as that one has or had a better claim.
func (r *Registry) HasLost(s *State, g Lineage) (bool, error) {
	all, err := r.claims(s, g.Origin)
	return all.hasLost(g.Parties), err
}

// hasPassedOn reports whether the chain id of a retired key's group has come to this node again. That key has then missed the change
// which took the id from its group.
func (r *Registry) hasPassedOn(s *State, g Lineage, parties []string) (bool, error) {
	if !r.WasRetiredBefore(parties, s.Block+1) {
		return false, nil
	}
	all, err := r.claims(s, g.Origin)
	return all.hasPassedOn(g.Parties), err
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
	return slices.ContainsFunc(all, func(c claim) bool { return c.rank() != rankNotFinal }), err
}

// Tenures returns the tenures of a group's present chain id that this node knows, the latest first. It leaves out those of other groups
// that began while there was a better claim. The latest is another group's if the change that took the id from this one has not run here.
func (r *Registry) Tenures(s *State, group common.Hash) ([]Tenure, common.Hash, error) {
	present, err := s.Group(group)
	if err != nil {
		return nil, present.Origin, err
	}
	all, err := r.claims(s, present.Origin)
	return all.history(group), present.Origin, err
}

// PastTenures is Tenures for a chain id that no group of this node has any more.
func (r *Registry) PastTenures(s *State, chainID uint64) ([]Tenure, error) {
	all, err := r.claimsOf(s, chainID, r.Opened())
	return all.history(NoGroup), err
}
