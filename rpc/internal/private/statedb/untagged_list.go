package statedb

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// MarkerList has the markers without tags that count for a group.
type MarkerList struct {
	Group   common.Hash
	Block   uint64 // of the checkpoint
	Markers []wire.Position
	Origin  common.Hash // of the group at the checkpoint
}

func (s *Store) SaveList(list *MarkerList) error {
	batch := s.db.NewBatch()
	defer batch.Close()
	for _, at := range list.Markers {
		batch.Set(keyOf(listedKey, at.Bytes()), list.Group[:], nil)
		batch.Set(keyOf(relevantKey, wire.Number(at.Block())), nil, nil)
	}
	batch.Set(keyOf(listedKey, list.Group[:]), append(list.Group.Bytes(), list.Origin[:]...), nil)
	return batch.Commit(pebble.Sync)
}

func (s *Store) HasList(group common.Hash) (bool, error) {
	value, err := read(s.db, keyOf(listedKey, group[:]))
	return value != nil, err
}

// ListedOrigin returns the origin that a group's checkpoint fixes. It is zero without the list, or if an earlier release has stored that.
func (s *Store) ListedOrigin(group common.Hash) (common.Hash, error) {
	value, err := read(s.db, keyOf(listedKey, group[:]))
	return common.BytesToHash(value[min(len(value), common.HashLength):]), err
}

// ListedGroup returns the group whose checkpoint lists the marker at a position, if any.
func (c committed) ListedGroup(at wire.Position) (group common.Hash, isListed bool, _ error) {
	value, err := read(c.from, keyOf(listedKey, at.Bytes()))
	return common.BytesToHash(value), value != nil, err
}

// IsProtected reports whether an address has a contract that payloads without tags can no longer change in the block after a state.
func (r *Registry) IsProtected(state *State, a common.Address) (bool, error) {
	if group, err := r.ProtectedGroupOf(state, a); group != (common.Hash{}) || err != nil {
		return err == nil, err
	}
	// A proposal with tags can be older than its group's checkpoint, which has only contracts.
	if found, err := state.Account(a); err != nil {
		return false, err
	} else if found != nil && found.IsProposal() {
		p, err := state.Proposal(found)
		return p != nil && p.IsTagged, err
	}
	return r.wasLeftFinal(state, a)
}

// wasLeftFinal reports whether this node has left a contract of a final group. Its copy names the remaining parties, and the node
// never learns that those are a final group too.
func (r *Registry) wasLeftFinal(state *State, a common.Address) (bool, error) {
	if isLeft, err := state.HasLeft(a); !isLeft || err != nil {
		return false, err
	}
	left, block, err := versionAt(state.from, keyOf(leftKey, a[:]), state.Block)
	if len(left) == 0 || err != nil { // a change without tags in this very block
		return false, err
	}
	group, err := r.ProtectedGroupOf(state.At(block-1), a)
	return group != common.Hash{}, err
}

// IsKeptFrom reports whether an address has a contract that a group's tagged transaction cannot displace in the block after a state. A
// checkpoint protects from an earlier block on, and its parties could keep it back until that transaction has been served. So until its
// record, it protects only from the groups that did not become final first.
func (r *Registry) IsKeptFrom(state *State, a common.Address, group common.Hash) (bool, error) {
	found, err := state.Account(a)
	if found == nil {
		return false, err
	}
	holder, other, block := r.Standing(found.Parties), r.Standing(group), state.Block+1
	return holder.NeedsTagsIn(block) && (holder.IsFinalAfter(state.Block) || !other.NeedsTagsIn(block) || holder.FinalAt <= other.FinalAt), nil
}

// ProtectedGroupOf returns the group of a contract that IsProtected and that this node has not left, and otherwise zero.
func (r *Registry) ProtectedGroupOf(state *State, a common.Address) (common.Hash, error) {
	found, err := state.Account(a)
	if found == nil || !r.Standing(found.Parties).NeedsTagsIn(state.Block+1) {
		return common.Hash{}, err
	}
	return found.Parties, err
}

var ErrFinalGroup = errors.New("the change concerns a group whose results have become final: propose it again")

// CheckUntagged refuses a proposal without a tag that would change a final group in the block after a state.
func (r *Registry) CheckUntagged(state *State, p *wire.Proposal) (refusal, err error) {
	for _, parties := range [][]string{p.Before, p.After()} {
		if r.Standing(wire.PartiesHash(parties)).NeedsTagsIn(state.Block + 1) {
			return ErrFinalGroup, nil
		}
	}
	for _, contract := range p.Contracts {
		if isProtected, err := r.IsProtected(state, contract); isProtected || err != nil {
			return ErrFinalGroup, err
		}
	}
	if !p.MovesGroup() {
		return nil, nil
	}
	// Any member can forge a new party's approval, which is all that checks a claim of a chain id.
	if isTaken, err := r.wasOfFinalGroup(state, p.Group); isTaken || err != nil {
		return ErrFinalGroup, err
	}
	return nil, nil
}

// Untagged returns the private transaction of versions 1 to 3 that a public one stands for. It returns nil if the payload is
// missing or does not belong to it, as with a copy of another account's marker. All parties decide this alike.
func (c Candidate) Untagged() (t *wire.Transaction) {
	switch {
	case c.Payload == nil || c.Payload.Proven:
		return nil
	case c.IsMarker():
		t = wire.Decode(c.Payload.Payload)
	default:
		t = wire.DecodeStored(c.Tx, c.Account, c.Payload)
	}
	if t == nil || t.Version >= wire.Version4 || t.From != c.Account || t.Nonce != c.Tx.Nonce() || !wire.IsSet(t.Parties) ||
		!slices.Contains(t.Parties, c.Payload.Sender) {
		return nil
	}
	return t
}
