package statedb

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// The store lists the markers without tags that have run, by group, as a checkpoint needs them. Undoing a block leaves its
// entries, so readers check each against its receipt.

func indexUntagged(batch *pebble.Batch, group common.Hash, block uint64, receipt *wire.Receipt) {
	batch.Set(keyOf(untaggedKey, group[:], wire.PositionOf(block, int(receipt.Index)).Bytes()), receipt.Transaction[:], nil)
}

// UntaggedMarkers returns the first markers without tags that have run for a group after one block and up to another.
func (c committed) UntaggedMarkers(group common.Hash, after, until uint64, limit int) (found []wire.Position, err error) {
	prefix := keyOf(untaggedKey, group[:])
	err = eachKey(c.from, prefix, slices.Concat(prefix, wire.PositionOf(after+1, 0).Bytes()), func(entry, marker []byte) (bool, error) {
		at := wire.Position(binary.BigEndian.Uint64(entry[len(prefix):]))
		hasRun, err := c.HasRunIn(common.Hash(marker), at.Block())
		if at.Block() <= until && hasRun {
			found = append(found, at)
		}
		return at.Block() <= until && len(found) < limit, err
	})
	return found, err
}

// HasRunUntagged reports whether any payload without a tag has run.
func (s *Store) HasRunUntagged() (bool, error) { return s.hasAny(untaggedKey) }

// CompleteUntaggedIndex adds the blocks that a release without the index has run. groupsOf returns the receipts' groups, by marker.
func (s *Store) CompleteUntaggedIndex(groupsOf func(block uint64, receipts []*wire.Receipt) (map[common.Hash]common.Hash, error)) error {
	last, err := loaded[uint64](s.db, keyOf(untaggedUntilKey))
	if err != nil {
		return err
	}
	return s.RecordsFrom(last+1, func(block uint64, found *StoredBlock) (bool, error) {
		groups, err := groupsOf(block, found.Receipts)
		if err != nil {
			return false, err
		}
		batch := s.db.NewBatch()
		defer batch.Close()
		for _, receipt := range found.Receipts {
			if group, ok := groups[receipt.Transaction]; ok {
				indexUntagged(batch, group, block, receipt)
			}
		}
		return true, errors.Join(save(batch, keyOf(untaggedUntilKey), block, nil), batch.Commit(pebble.NoSync))
	})
}
