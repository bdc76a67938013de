package statedb

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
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
	*Store
	IsTagsOnly  atomic.Bool // see ledger/tags_only.go
	HadUntagged atomic.Bool // such a payload has run on this node
}

// First byte of the keys in the journal, which also has FormatKey and PromiseKey.
const (
	ServedBlockKey = 'b' // block: ServedBlock
	HasRunKey      = 't' // hash of a marker without a tag: nothing; it has counted before the end of those
	LastServedKey  = 'H' // head
	TagsOnlyKey    = 'T'
	HadUntaggedKey = 'U'
	RestoredKey    = 'R' // the last block that the chain has kept in its latest restore
)

func OpenJournal(path string, secret []byte, state *Store) (*Journal, error) {
	opened, err := OpenStore(path, secret, SmallCache)
	if err != nil {
		return nil, err
	}
	j := &Journal{Store: opened}
	isTagsOnly, err := j.Load(Key(TagsOnlyKey), new(bool))
	j.IsTagsOnly.Store(isTagsOnly)
	hadUntagged, untaggedErr := j.Load(Key(HadUntaggedKey), new(bool))
	j.HadUntagged.Store(hadUntagged)
	if err = errors.Join(err, untaggedErr, j.takePromises(state)); err != nil {
		return nil, errors.Join(j.Blame(err), j.Close())
	}
	return j, nil
}

// takePromises moves the promises of version 4 out of the private state.
func (j *Journal) takePromises(state *Store) error {
	return Each(state.Db, Key(PromiseKey), nil, func(at, value []byte) (bool, error) {
		if err := j.Db.Set(at, value, pebble.Sync); err != nil {
			return false, err
		}
		return true, state.Db.Delete(at, pebble.Sync)
	})
}

// Blame names the journal in an error, so that the node program advises the repair of the right store.
func (j *Journal) Blame(err error) error {
	if err != nil {
		err = fmt.Errorf("%s: %w", j.Path, err)
	}
	return err
}

// Bind ties the journal to a chain, and returns the last block that the node has served. Nothing of another chain counts.
func (j *Journal) Bind(genesis common.Hash) (last Head, err error) {
	var found storeHeader
	if _, err = j.Load(Key(FormatKey), &found); err == nil && found.Version > journalFormat {
		err = fmt.Errorf("it has format %d, and this release reads %d", found.Version, journalFormat)
	} else if err == nil && found.Version != 0 && found.Genesis != genesis {
		j.IsTagsOnly.Store(false)
		j.HadUntagged.Store(false)
		err = j.Db.DeleteRange([]byte{0}, []byte{0xff}, pebble.Sync)
	}
	if err == nil && found != (storeHeader{journalFormat, genesis}) {
		err = Save(j.Db, Key(FormatKey), storeHeader{journalFormat, genesis}, pebble.Sync)
	}
	if err == nil {
		_, err = j.Load(Key(LastServedKey), &last)
	}
	return last, j.Blame(err)
}

// A Fingerprint is the start of a hash. It is long enough that nobody can find two results with the same.
type Fingerprint [16]byte

// ServedBlock is the journal's entry for a block.
type ServedBlock struct {
	Hash   common.Hash
	Groups []ServedGroup
	// IsItemized is not set in the entries of format 1, which have Contracts in the place of results for each contract.
	IsItemized bool `rlp:"optional"`
}

// ServedGroup has the results of one group in one block. The zero value stands for none.
type ServedGroup struct {
	Group     common.Hash
	Results   []ServedResult
	Contracts Fingerprint // of the digests of those that have changed
	IsOpen    bool        // some of its steps wait, so it may get more results
	WrittenAt uint64      // the node's head then
	// OnlyFor has the contracts that may get more results, sorted, if only changes of parties wait and do not pause the whole group.
	OnlyFor []common.Address `rlp:"optional"`
}

// A ServedResult is a receipt, or something that has happened to a contract.
type ServedResult struct {
	Index    uint // of a receipt's transaction in its block, and otherwise ServedWrites or ServedArrival
	Result   Fingerprint
	Contract common.Address `rlp:"optional"`
}

// No block has that many transactions.
const (
	ServedWrites = math.MaxUint32 - iota
	ServedArrival
)

func (r ServedResult) compare(other ServedResult) int {
	return cmp.Or(cmp.Compare(r.Index, other.Index), r.Contract.Cmp(other.Contract))
}

// MayGet reports whether a result can still be added.
func (s ServedGroup) MayGet(r ServedResult) bool {
	_, isNamed := slices.BinarySearchFunc(s.OnlyFor, r.Contract, common.Address.Cmp)
	return s.IsOpen && (len(s.OnlyFor) == 0 || isNamed && r.Index >= ServedArrival)
}

// AgreesWith reports whether two runs of a block can have the same results in the end.
func (s ServedGroup) AgreesWith(other ServedGroup) bool {
	return s.mayHaveAllOf(other) && other.mayHaveAllOf(s) && (s.IsOpen || other.IsOpen || s.Contracts == other.Contracts)
}

func (s ServedGroup) mayHaveAllOf(other ServedGroup) bool {
	own := slices.SortedFunc(slices.Values(s.Results), ServedResult.compare)
	return !slices.ContainsFunc(other.Results, func(r ServedResult) bool {
		i, has := slices.BinarySearchFunc(own, r, ServedResult.compare)
		return has && own[i] != r || !has && !s.MayGet(r)
	})
}

// With returns the results with those of another run too.
func (s ServedGroup) With(other ServedGroup) ServedGroup {
	s.Results = slices.Concat(s.Results, other.Results)
	slices.SortStableFunc(s.Results, ServedResult.compare)
	s.Results = slices.Compact(s.Results)
	if s.IsOpen && len(s.OnlyFor) == 0 {
		s.OnlyFor = other.OnlyFor
	}
	return s
}

// Reopen forgets some results from a block on. It returns the first block that had any, or 0.
func (j *Journal) Reopen(batch *pebble.Batch, from uint64, isForgotten func(ServedGroup) bool) (first uint64, err error) {
	err = Each(j.Db, Key(ServedBlockKey), Key(ServedBlockKey, wire.Number(from)), func(at, value []byte) (bool, error) {
		var entry ServedBlock
		err := rlp.DecodeBytes(value, &entry)
		for i, each := range entry.Groups {
			if isForgotten(each) {
				entry.Groups[i] = ServedGroup{Group: each.Group, IsOpen: true}
				Save(batch, at, entry, nil)
				first = cmp.Or(first, binary.BigEndian.Uint64(at[1:]))
			}
		}
		return true, err
	})
	return first, err
}

// FirstWaits returns the first block of a range in which each group waits, or has waited until after the range.
func (j *Journal) FirstWaits(from, to uint64) (map[common.Hash]uint64, error) {
	firsts := map[common.Hash]uint64{}
	err := Each(j.Db, Key(ServedBlockKey), Key(ServedBlockKey, wire.Number(from)), func(at, value []byte) (bool, error) {
		var entry ServedBlock
		block, err := binary.BigEndian.Uint64(at[1:]), rlp.DecodeBytes(value, &entry)
		for _, each := range entry.Groups {
			if block <= to && (each.IsOpen || each.WrittenAt > to) {
				firsts[each.Group] = cmp.Or(firsts[each.Group], block)
			}
		}
		return block < to, err
	})
	return firsts, j.Blame(err)
}

// HasServed reports whether the journal has the result of a group's step.
func (j *Journal) HasServed(group common.Hash, at wire.Position) (bool, error) {
	var entry ServedBlock
	_, err := j.Load(Key(ServedBlockKey, wire.Number(at.Block())), &entry)
	isStep := func(r ServedResult) bool {
		return r.Index < ServedArrival && wire.PositionOf(at.Block(), int(r.Index)) == at
	}
	return slices.ContainsFunc(entry.Groups, func(each ServedGroup) bool {
		return each.Group == group && (!each.IsOpen || slices.ContainsFunc(each.Results, isStep))
	}), j.Blame(err)
}

// TakesUntagged reports whether the payload of a marker without a tag may run.
func (j *Journal) TakesUntagged(marker common.Hash) (bool, error) {
	if !j.IsTagsOnly.Load() {
		return true, nil
	}
	found, err := Read(j.Db, Key(HasRunKey, marker[:]))
	return found != nil, j.Blame(err)
}
