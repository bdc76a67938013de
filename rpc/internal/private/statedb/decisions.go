package statedb

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// SaveDecision stores a decision. Earlier releases would ignore it and serve wrong results, so the store gets a newer format.
func (s *Store) SaveDecision(d *wire.Decided) error {
	var format storeHeader
	if _, err := load(s.db, keyOf(formatKey), &format); err != nil {
		return err
	}
	format.Version = formatWithDecisions
	batch := s.db.NewBatch()
	defer batch.Close()
	if d.Content().Opens() {
		save(batch, keyOf(partiesKey, wire.PartiesHash(d.Motion.Parties).Bytes()), d.Motion.Parties, nil)
	}
	return errors.Join(save(batch, keyOf(formatKey), format, nil), save(batch, keyOf(decisionKey, d.At.Bytes()), d, nil), batch.Commit(pebble.Sync))
}

// DecisionsBackward visits the stored decisions, the latest first, until visit returns false.
func (s *Store) DecisionsBackward(visit func(*wire.Decided) bool) error {
	return eachBackward(s.db, keyOf(decisionKey), upperBound(keyOf(decisionKey)), func(_, value []byte) (bool, error) {
		d := new(wire.Decided)
		err := rlp.DecodeBytes(value, d)
		return err == nil && visit(d), err
	})
}

// ForgetDecisions deletes the decisions after a block with all that follows from them, and loads the registry again.
func (s *Store) ForgetDecisions(after uint64, r *Registry) error {
	if err := s.db.DeleteRange(keyOf(decisionKey, wire.PositionOf(after+1, 0).Bytes()), upperBound(keyOf(decisionKey)), pebble.Sync); err != nil {
		return err
	}
	if err := errors.Join(r.Load(s), s.forgetKeyLosses(after)); err != nil {
		return err
	}
	return eachKey(s.db, keyOf(listedKey), nil, func(at, group []byte) (bool, error) {
		if r.Standing(common.Hash(group)).IsFinal() {
			return true, nil
		}
		return true, s.db.Delete(at, pebble.NoSync)
	})
}
