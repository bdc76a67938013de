package statedb

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// committed reads what blocks have stored. A [Store] and a [State] both have these methods, which ignore a state's block and changes.
type committed struct{ from pebble.Reader }

// ResultsOf returns the record of a block, which is empty if the block has no private transactions.
func (c committed) ResultsOf(block uint64) (*StoredBlock, error) {
	found := new(StoredBlock)
	_, err := load(c.from, keyOf(blockKey, wire.Number(block)), found)
	return found, err
}

// HasResults reports whether a block has a record.
func (c committed) HasResults(block uint64) (bool, error) {
	found, err := read(c.from, keyOf(blockKey, wire.Number(block)))
	return found != nil, err
}

// RecordsFrom visits the blocks with private transactions from one on, in order, until visit returns false.
func (c committed) RecordsFrom(first uint64, visit func(block uint64, found *StoredBlock) (bool, error)) error {
	return eachKey(c.from, keyOf(blockKey), keyOf(blockKey, wire.Number(first)), decodingRecords(visit))
}

// RecordsBackFrom is like RecordsFrom, and goes to earlier blocks.
func (c committed) RecordsBackFrom(last uint64, visit func(block uint64, found *StoredBlock) (bool, error)) error {
	return eachBackward(c.from, keyOf(blockKey), keyOf(blockKey, wire.Number(last+1)), decodingRecords(visit))
}

func decodingRecords(visit func(block uint64, found *StoredBlock) (bool, error)) func(key, value []byte) (bool, error) {
	return func(key, value []byte) (bool, error) {
		var found StoredBlock
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		return visit(binary.BigEndian.Uint64(key[1:]), &found)
	}
}

// HasRunIn reports whether a marker has a receipt in a block.
func (c committed) HasRunIn(marker common.Hash, block uint64) (bool, error) {
	found, err := read(c.from, keyOf(markerKey, marker[:]))
	return bytes.Equal(found, wire.Number(block)), err
}

// MarkerOf returns the chain's hash of a transaction that has run up to a block, and that its signer knows by an alias.
func (c committed) MarkerOf(alias common.Hash, block uint64) (marker common.Hash, ok bool) {
	value, err := readAt(c.from, keyOf(aliasKey, alias[:]), block)
	return common.BytesToHash(value), err == nil && len(value) > 0
}

// EachBlockLacking visits the blocks that have lacked a payload whose hash starts with a name, until visit returns false.
func (c committed) EachBlockLacking(name []byte, visit func(block uint64) (bool, error)) error {
	return eachKey(c.from, keyOf(missingKey, name), nil, func(at, _ []byte) (bool, error) { return visit(binary.BigEndian.Uint64(at[len(at)-8:])) })
}

// KnownParties returns the parties with a hash, or nil.
func (c committed) KnownParties(group common.Hash) ([]string, error) {
	return loaded[[]string](c.from, keyOf(partiesKey, group[:]))
}

// hashAt returns a hash as it was after a block, and the block that wrote it. Both are zero if there is none.
func (c committed) hashAt(key []byte, block uint64) (common.Hash, uint64, error) {
	value, since, err := versionAt(c.from, key, block)
	return common.BytesToHash(value), since, err
}

// DigestAt returns a contract's digest after a block, and the last block that had changed the contract by then.
func (c committed) DigestAt(contract common.Address, block uint64) (digest common.Hash, since uint64, _ error) {
	return c.hashAt(keyOf(digestKey, contract[:]), block)
}

// OutcomeAt returns the outcome of a proposal after a block, and the block of the deciding vote.
func (c committed) OutcomeAt(proposal common.Address, block uint64) (outcome common.Hash, since uint64, _ error) {
	return c.hashAt(keyOf(slotKey, proposal[:], OutcomeSlot[:]), block)
}

// EffectAt returns the effect that a change with tags has had up to a block, and the block in which it has run.
func (c committed) EffectAt(change common.Hash, block uint64) (effect common.Hash, since uint64, _ error) {
	return c.hashAt(keyOf(effectKey, change[:]), block)
}

// LastAccountWrite returns the last block up to a given one that has written or erased a contract's account, or 0.
func (c committed) LastAccountWrite(contract common.Address, block uint64) (uint64, error) {
	_, last, err := versionAt(c.from, keyOf(accountKey, contract[:]), block)
	return last, err
}

// LastWiderRead returns the last block up to a given one that has called NoteWiderRead for a group, or 0.
func (c committed) LastWiderRead(group common.Hash, block uint64) (uint64, error) {
	_, last, err := versionAt(c.from, keyOf(readsKey, group[:]), block)
	return last, err
}

// FirstBlockOf returns the block in which this node got a contract.
func (c committed) FirstBlockOf(a common.Address) (first uint64, err error) {
	err = eachKey(c.from, keyOf(accountKey, a[:]), nil, func(versioned, _ []byte) (bool, error) {
		_, first = versionOf(versioned) // the oldest comes last
		return true, nil
	})
	return first, err
}

// HandoverAfter returns the first block after a given one in which a contract was handed over to this node as a new party, or 0.
func (c committed) HandoverAfter(a common.Address, block uint64) (first uint64, err error) {
	err = eachKey(c.from, keyOf(onTrustKey, a[:]), nil, func(versioned, witnesses []byte) (bool, error) { // the latest comes first
		_, at := versionOf(versioned)
		if at > block && len(witnesses) > 0 {
			first = at
		}
		return at > block, nil
	})
	return first, err
}
