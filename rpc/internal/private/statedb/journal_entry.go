package statedb

import (
	"cmp"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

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
