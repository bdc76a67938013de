package statedb

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A KeyLoss is a rotation of this node's TM key that a restore has undone; see ledger/lost_blocks.go.
type KeyLoss struct {
	First uint64   // the first block that the node had not run when it signed the retirement
	Kept  []string // the keys that the backup has
	Lost  []string // the keys that have replaced them
}

// SaveKeyLoss stores the loss that the retirement at a position shows.
func (s *Store) SaveKeyLoss(at wire.Position, loss KeyLoss) error {
	return Save(s.Db, Key(KeyLossKey, at.Bytes()), loss, pebble.Sync)
}

// ForgetKeyLosses deletes the losses whose retirements come after a block.
func (s *Store) ForgetKeyLosses(after uint64) error {
	return s.Db.DeleteRange(Key(KeyLossKey, wire.PositionOf(after+1, 0).Bytes()), UpperBound(Key(KeyLossKey)), pebble.Sync)
}

// KeyLosses returns the stored losses in order. Several rotations that one restore has undone are one loss.
func (s *Store) KeyLosses() (all []KeyLoss, err error) {
	err = Each(s.Db, Key(KeyLossKey), nil, func(_, value []byte) (bool, error) {
		var loss KeyLoss
		err := rlp.DecodeBytes(value, &loss)
		if last := len(all) - 1; last >= 0 && wire.IsSubset(loss.Kept, all[last].Kept) {
			all[last].Lost = wire.Union(all[last].Lost, loss.Lost)
		} else {
			all = append(all, loss)
		}
		return true, err
	})
	return all, err
}

// RenewedKeys returns the keys with which this node has gone on after its latest retirement, if any.
func (r *Registry) RenewedKeys() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.renewed
}

// EndOf returns the last block before the node has retired the kept keys of a loss again, and the last block in which a lost key may have
// been a party of contracts that have come back. ok is false until that retirement.
func (r *Registry) EndOf(loss KeyLoss) (renewed, returned uint64, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, key := range loss.Kept {
		if r.retired[key] == 0 {
			return 0, 0, false
		}
		renewed = max(renewed, r.retired[key]-1)
	}
	for _, change := range r.changes {
		if wire.Overlaps(change.Motion.Parties, loss.Lost) {
			returned = max(returned, change.At.Block())
		}
	}
	return renewed, max(renewed, returned), true
}
