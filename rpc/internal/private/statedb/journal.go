package statedb

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// JournalSuffix turns the directory of the private state into that of its journal.
const JournalSuffix = ".served"

const journalFormat = 2

// The Journal has what a node has committed itself to, and what running the chain again cannot tell it: the results that it has
// served, its votes, and the end of payloads without tags. It is a store of its own, so that it lasts through a repair of the
// private state.
type Journal struct {
	db          *pebble.DB
	path        string
	IsTagsOnly  atomic.Bool // see ledger/tags_only.go
	HadUntagged atomic.Bool // such a payload has run on this node
}

func OpenJournal(path string, secret []byte, state *Store) (*Journal, error) {
	opened, err := OpenStore(path, secret, SmallCache)
	if err != nil {
		return nil, err
	}
	j := &Journal{db: opened.db, path: path}
	isTagsOnly, err := load(j.db, keyOf(tagsOnlyKey), new(bool))
	j.IsTagsOnly.Store(isTagsOnly)
	hadUntagged, untaggedErr := load(j.db, keyOf(hadUntaggedKey), new(bool))
	j.HadUntagged.Store(hadUntagged)
	if err = errors.Join(err, untaggedErr, j.takePromises(state)); err != nil {
		return nil, errors.Join(j.blame(err), j.Close())
	}
	return j, nil
}

func (j *Journal) Close() error { return j.db.Close() }

// takePromises moves the promises of version 4 out of the private state.
func (j *Journal) takePromises(state *Store) error {
	return eachKey(state.db, keyOf(promiseKey), nil, func(at, value []byte) (bool, error) {
		if err := j.db.Set(at, value, pebble.Sync); err != nil {
			return false, err
		}
		return true, state.db.Delete(at, pebble.Sync)
	})
}

// blame names the journal in an error, so that the node program advises the repair of the right store.
func (j *Journal) blame(err error) error {
	if err != nil {
		err = fmt.Errorf("%s: %w", j.path, err)
	}
	return err
}

// Bind ties the journal to a chain, and returns the last block that the node has served. Nothing of another chain counts.
func (j *Journal) Bind(genesis common.Hash) (last Head, err error) {
	var found storeHeader
	if _, err = load(j.db, keyOf(formatKey), &found); err == nil && found.Version > journalFormat {
		err = fmt.Errorf("it has format %d, and this release reads %d", found.Version, journalFormat)
	} else if err == nil && found.Version != 0 && found.Genesis != genesis {
		j.IsTagsOnly.Store(false)
		j.HadUntagged.Store(false)
		err = j.db.DeleteRange([]byte{0}, []byte{0xff}, pebble.Sync)
	}
	if err == nil && found != (storeHeader{journalFormat, genesis}) {
		err = save(j.db, keyOf(formatKey), storeHeader{journalFormat, genesis}, pebble.Sync)
	}
	if err == nil {
		_, err = load(j.db, keyOf(lastServedKey), &last)
	}
	return last, j.blame(err)
}

// SaveLastServed stores the block that Bind returns.
func (j *Journal) SaveLastServed(last Head) error {
	return j.blame(save(j.db, keyOf(lastServedKey), last, pebble.NoSync))
}

// Entry returns the results that the node has served of a block, which may be none.
func (j *Journal) Entry(block uint64) (ServedBlock, error) {
	entry, err := loaded[ServedBlock](j.db, keyOf(servedBlockKey, wire.Number(block)))
	return entry, j.blame(err)
}

func (j *Journal) SaveEntry(block uint64, entry ServedBlock, sync bool) error {
	return j.blame(save(j.db, keyOf(servedBlockKey, wire.Number(block)), entry, &pebble.WriteOptions{Sync: sync}))
}

// BlocksFrom visits the blocks with entries from one on, until visit returns false.
func (j *Journal) BlocksFrom(first uint64, visit func(block uint64) (bool, error)) error {
	return eachKey(j.db, keyOf(servedBlockKey), keyOf(servedBlockKey, wire.Number(first)), func(at, _ []byte) (bool, error) {
		return visit(binary.BigEndian.Uint64(at[1:]))
	})
}

// LastMatch returns the last block with an entry whose hash matches, or 0.
func (j *Journal) LastMatch(matches func(block uint64, hash common.Hash) (bool, error)) (last uint64, err error) {
	err = eachBackward(j.db, keyOf(servedBlockKey), upperBound(keyOf(servedBlockKey)), func(at, value []byte) (bool, error) {
		var entry ServedBlock
		if err := rlp.DecodeBytes(value, &entry); err != nil {
			return false, j.blame(err)
		}
		block := binary.BigEndian.Uint64(at[1:])
		isMatch, err := matches(block, entry.Hash)
		if isMatch {
			last = block
		}
		return !isMatch, err
	})
	return last, err
}

// ForgetAfter deletes the results after a block. Results of earlier blocks that were written later may rest on a decision that is lost
// too, so they are open again. See reopen for prepare.
func (j *Journal) ForgetAfter(kept Head, prepare func(first uint64) error) error {
	batch := j.db.NewBatch()
	defer batch.Close()
	err := j.reopen(batch, 0, func(served ServedGroup) bool { return served.WrittenAt > kept.Number }, prepare)
	batch.DeleteRange(keyOf(servedBlockKey, wire.Number(kept.Number+1)), upperBound(keyOf(servedBlockKey)), nil)
	if err = errors.Join(err, save(batch, keyOf(lastServedKey), kept, nil)); err == nil {
		err = batch.Commit(pebble.Sync)
	}
	return j.blame(err)
}

// ReopenVoided lets results change if a vote has ended that this node's operator has cast against a step that the node had served.
// That concerns the vote's parties from there on, and the smaller groups, which may have read them. See reopen for prepare.
func (j *Journal) ReopenVoided(r *Registry, parties []string, prepare func(first uint64) error) error {
	group := wire.PartiesHash(parties)
	promised, err := j.Promise(group)
	if err != nil || promised.Served == 0 || !r.Ballot(group, nil).IsVoid(promised.Served) {
		return err
	}
	batch := j.db.NewBatch()
	defer batch.Close()
	mayChange := func(served ServedGroup) bool { return wire.IsSubset(r.Standing(served.Group).Parties, parties) }
	err = j.reopen(batch, promised.Served.Block(), mayChange, prepare)
	if promised.Served = 0; err == nil {
		err = errors.Join(save(batch, keyOf(promiseKey, group[:]), promised, nil), batch.Commit(pebble.Sync))
	}
	return j.blame(err)
}

// reopen has a batch forget some results from a block on. If there are any, it calls prepare with the first block that has them, so
// that the node stops serving them before they are forgotten.
func (j *Journal) reopen(batch *pebble.Batch, from uint64, isForgotten func(ServedGroup) bool, prepare func(first uint64) error) error {
	var first uint64
	err := eachKey(j.db, keyOf(servedBlockKey), keyOf(servedBlockKey, wire.Number(from)), func(at, value []byte) (bool, error) {
		var entry ServedBlock
		err := rlp.DecodeBytes(value, &entry)
		for i, each := range entry.Groups {
			if isForgotten(each) {
				entry.Groups[i] = ServedGroup{Group: each.Group, IsOpen: true}
				save(batch, at, entry, nil)
				first = cmp.Or(first, binary.BigEndian.Uint64(at[1:]))
			}
		}
		return true, err
	})
	if first == 0 || err != nil {
		return err
	}
	return prepare(first)
}

// FirstWaits returns the first block of a range in which each group waits, or has waited until after the range.
func (j *Journal) FirstWaits(from, to uint64) (map[common.Hash]uint64, error) {
	firsts := map[common.Hash]uint64{}
	err := eachKey(j.db, keyOf(servedBlockKey), keyOf(servedBlockKey, wire.Number(from)), func(at, value []byte) (bool, error) {
		var entry ServedBlock
		block, err := binary.BigEndian.Uint64(at[1:]), rlp.DecodeBytes(value, &entry)
		for _, each := range entry.Groups {
			if block <= to && (each.IsOpen || each.WrittenAt > to) {
				firsts[each.Group] = cmp.Or(firsts[each.Group], block)
			}
		}
		return block < to, err
	})
	return firsts, j.blame(err)
}

// HasServed reports whether the journal has the result of a group's step.
func (j *Journal) HasServed(group common.Hash, at wire.Position) (bool, error) {
	entry, err := j.Entry(at.Block())
	isStep := func(r ServedResult) bool {
		return r.Index < ServedArrival && wire.PositionOf(at.Block(), int(r.Index)) == at
	}
	return slices.ContainsFunc(entry.Groups, func(each ServedGroup) bool {
		return each.Group == group && (!each.IsOpen || slices.ContainsFunc(each.Results, isStep))
	}), err
}

// Promise returns this node's promise in a group, or the zero value.
func (j *Journal) Promise(group common.Hash) (Promise, error) {
	promised, err := loaded[Promise](j.db, keyOf(promiseKey, group[:]))
	return promised, j.blame(err)
}

func (j *Journal) SavePromise(group common.Hash, promised Promise) error {
	return j.blame(save(j.db, keyOf(promiseKey, group[:]), promised, pebble.Sync))
}

// RestoredAt returns the last block that the chain has kept in its latest restore, or 0.
func (j *Journal) RestoredAt() (uint64, error) {
	last, err := loaded[uint64](j.db, keyOf(restoredKey))
	return last, j.blame(err)
}

func (j *Journal) SaveRestoredAt(last uint64) error {
	return j.blame(save(j.db, keyOf(restoredKey), last, pebble.Sync))
}

// NoteUntagged sets HadUntagged for good.
func (j *Journal) NoteUntagged() error {
	err := save(j.db, keyOf(hadUntaggedKey), true, pebble.Sync)
	j.HadUntagged.Store(err == nil)
	return j.blame(err)
}

// TakeOnlyTags stores the end of the payloads without tags, and the markers that have counted until now.
func (j *Journal) TakeOnlyTags(state *Store, head uint64) error {
	err := state.RecordsBackFrom(head, func(_ uint64, found *StoredBlock) (more bool, err error) {
		for _, receipt := range found.Receipts {
			if receipt.Group == (common.Hash{}) {
				err = errors.Join(err, j.db.Set(keyOf(hasRunKey, receipt.Transaction[:]), []byte{1}, pebble.NoSync))
			}
		}
		for _, step := range found.Waiting {
			err = errors.Join(err, j.db.Set(keyOf(hasRunKey, step.Transaction[:]), []byte{1}, pebble.NoSync))
		}
		return true, j.blame(err)
	})
	if err == nil {
		err = j.blame(save(j.db, keyOf(tagsOnlyKey), true, pebble.Sync))
	}
	j.IsTagsOnly.Store(err == nil)
	return err
}

// TakesUntagged reports whether the payload of a marker without a tag may run.
func (j *Journal) TakesUntagged(marker common.Hash) (bool, error) {
	if !j.IsTagsOnly.Load() {
		return true, nil
	}
	found, err := read(j.db, keyOf(hasRunKey, marker[:]))
	return found != nil, j.blame(err)
}
