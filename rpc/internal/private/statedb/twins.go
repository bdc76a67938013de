package statedb

import (
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// ledger/twins.go explains twins and clashes.

// MayBeTwin reports whether a held group may have had the same range of nonces as another, under a different chain id. Its waiting steps
// may be of any origin that it has had, or that a change which waits too has left to it.
func (r *Registry) MayBeTwin(s *State, own Lineage, held common.Hash) (bool, error) {
	origins := []common.Hash{held}
	err := eachKey(s.from, keyOf(originKey, held[:]), nil, func(versioned, origin []byte) (bool, error) {
		if _, block := versionOf(versioned); block <= s.Block {
			origins = append(origins, common.BytesToHash(origin))
		}
		return true, nil
	})
	for _, change := range r.ChangesFrom(0) {
		if g := leftBehindBy(change); g.Parties == held && change.At.Block() <= s.Block {
			origins = append(origins, g.Origin)
		}
	}
	network := r.network.Load()
	return slices.ContainsFunc(origins, func(origin common.Hash) bool {
		return origin != own.Origin && Lineage{Origin: origin}.FirstNonce(network) == own.FirstNonce(network)
	}), err
}

// NoteTaken is called if a transaction cannot create a contract, as this node has one at that address. It stores a clash unless all
// parties of the transaction have that contract, and so get the same result.
func (s *State) NoteTaken(t *Placed, a common.Address) error {
	found, err := s.Account(a)
	if found == nil || t.Version < wire.Version4 {
		return err
	}
	parties, partiesErr := s.Parties(found.Parties)
	if !wire.IsSubset(t.Parties, parties) {
		s.setFlag(keyOf(clashKey, t.Marker[:]), true)
	}
	return errors.Join(err, partiesErr)
}

// HasClash reports whether NoteTaken has stored a clash for one of the block's transactions.
func (r *StoredBlock) HasClash(marker common.Hash) bool {
	return r.hasChanged(string(keyOf(clashKey, marker[:])))
}
