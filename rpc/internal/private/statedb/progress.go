package statedb

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
)

// This file has the single values from which a node continues at its next start. Those that were never saved are zero.

// Head returns the last block that has run.
func (s *Store) Head() (Head, error) { return loaded[Head](s.db, keyOf(headKey)) }

func (s *Store) SaveHead(head Head) error { return save(s.db, keyOf(headKey), head, pebble.Sync) }

// Tip returns the highest block that the store may have anything of.
func (s *Store) Tip() (Head, error) { return loaded[Head](s.db, keyOf(tipKey)) }

// SaveTip need not sync, as the store's later writes reach the disk only with it.
func (s *Store) SaveTip(tip Head) error { return save(s.db, keyOf(tipKey), tip, pebble.NoSync) }

// Checked returns the last block whose results agree with the journal.
func (s *Store) Checked() (uint64, error) { return loaded[uint64](s.db, keyOf(checkedKey)) }

func (s *Store) SaveChecked(block uint64, sync bool) error {
	return save(s.db, keyOf(checkedKey), block, &pebble.WriteOptions{Sync: sync})
}

// Served returns the last block whose results the node has offered for all groups, including those that are not final.
func (s *Store) Served() (uint64, error) { return loaded[uint64](s.db, keyOf(servedKey)) }

func (s *Store) SaveServed(block uint64) error {
	return save(s.db, keyOf(servedKey), block, pebble.NoSync)
}

// Cursor returns the cursor of the arrivals, or nil in a new store.
func (s *Store) Cursor() (*uint64, error) {
	var cursor uint64
	if known, err := load(s.db, keyOf(arrivalKey), &cursor); err != nil || !known {
		return nil, err
	}
	return &cursor, nil
}

func (s *Store) SaveCursor(cursor uint64, sync bool) error {
	return save(s.db, keyOf(arrivalKey), cursor, &pebble.WriteOptions{Sync: sync})
}

// AlwaysFor is the setting always_for, with the block since which the node has it.
type AlwaysFor struct {
	Setting []string
	Since   uint64
}

func (s *Store) AlwaysFor() (AlwaysFor, error) { return loaded[AlwaysFor](s.db, keyOf(alwaysKey)) }

func (s *Store) SaveAlwaysFor(always AlwaysFor) error {
	return save(s.db, keyOf(alwaysKey), always, pebble.Sync)
}

// SharedDigests describes the digests that the transaction manager has. A clean stop stores it, so that the next start need not
// send the digests of all contracts again.
type SharedDigests struct {
	Last   uint64           // the manager's number of the last digest
	Block  uint64           // head at the stop
	Unsent []common.Address // contracts whose latest digest was not sent by then
}

// TakeSharedDigests returns the SharedDigests or nil. It deletes them, so that a run that is killed leaves none behind.
func (s *Store) TakeSharedDigests() (*SharedDigests, error) {
	shared, err := loaded[*SharedDigests](s.db, keyOf(sharedKey))
	if shared == nil || err != nil {
		return nil, err
	}
	return shared, s.db.Delete(keyOf(sharedKey), pebble.Sync)
}

func (s *Store) SaveSharedDigests(shared SharedDigests) error {
	return save(s.db, keyOf(sharedKey), shared, pebble.Sync)
}
