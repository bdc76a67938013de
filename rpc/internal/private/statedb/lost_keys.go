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
	return save(s.db, keyOf(keyLossKey, at.Bytes()), loss, pebble.Sync)
}

// forgetKeyLosses deletes the losses whose retirements come after a block.
func (s *Store) forgetKeyLosses(after uint64) error {
	return s.db.DeleteRange(keyOf(keyLossKey, wire.PositionOf(after+1, 0).Bytes()), upperBound(keyOf(keyLossKey)), pebble.Sync)
}

// KeyLosses returns the stored losses in order. Several rotations that one restore has undone are one loss.
func (s *Store) KeyLosses() (all []KeyLoss, err error) {
	err = eachKey(s.db, keyOf(keyLossKey), nil, func(_, value []byte) (bool, error) {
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

// OutdatedKeys returns the keys that the node had when it last saw a retirement with one that it lacked, if it has.
func (s *Store) OutdatedKeys() (keys []string, isNoted bool, err error) {
	isNoted, err = load(s.db, keyOf(outdatedKey), &keys)
	return keys, isNoted, err
}

func (s *Store) SaveOutdatedKeys(keys []string) error {
	return save(s.db, keyOf(outdatedKey), keys, pebble.Sync)
}

func (s *Store) ForgetOutdatedKeys() error { return s.db.Delete(keyOf(outdatedKey), pebble.Sync) }
