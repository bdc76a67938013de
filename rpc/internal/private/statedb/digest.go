package statedb

import (
	"crypto/sha3"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// Sum is an LtHash: the sum of long hashes of a contract's account and slots. A change costs what it touches, whatever the
// contract's size, and nobody can find two states with the same sum, as with a sum of short hashes.
// See "Securing Update Propagation with Homomorphic Hashing", 2019.
type Sum [1024]uint16

const sumBytes = 2 * len(Sum{})

// term hashes one value of a contract. The key identifies the value: the account, a slot or a child.
func term(key, value []byte) (raw [sumBytes]byte) {
	hash := sha3.NewSHAKE128()
	hash.Write([]byte{byte(len(key))}) // so that no key and value read like another pair
	hash.Write(key)
	hash.Write(value)
	hash.Read(raw[:])
	return raw
}

// Replace subtracts the old value from the sum and adds the new value. An empty value counts as absent.
func (s *Sum) Replace(key, old, new []byte) {
	if len(old) > 0 {
		raw := term(key, old)
		for i := range s {
			s[i] -= binary.LittleEndian.Uint16(raw[2*i:])
		}
	}
	if len(new) > 0 {
		raw := term(key, new)
		for i := range s {
			s[i] += binary.LittleEndian.Uint16(raw[2*i:])
		}
	}
}

func decodeSum(raw []byte) *Sum {
	var s Sum
	for i := range s {
		s[i] = binary.LittleEndian.Uint16(raw[2*i:])
	}
	return &s
}

func (s *Sum) encode() []byte {
	raw := make([]byte, 0, sumBytes)
	for _, part := range s {
		raw = binary.LittleEndian.AppendUint16(raw, part)
	}
	return raw
}

// Digest returns the hash that the parties of a contract compare.
func (s *Sum) Digest(contract common.Address) common.Hash {
	return crypto.Keccak256Hash(contract[:], s.encode())
}

// contractOf splits a key into the contract's address and the rest, which identifies a value of the contract.
func contractOf(key []byte) (common.Address, []byte) {
	return common.BytesToAddress(key[1 : 1+common.AddressLength]), key[1+common.AddressLength:]
}

// loadSum returns the latest sum of a contract.
func loadSum(from pebble.Reader, contract common.Address) (*Sum, error) {
	raw, err := read(from, keyOf(sumKey, contract[:]))
	if err != nil || raw == nil {
		return new(Sum), err
	}
	return decodeSum(raw), nil
}

// SumAt adds up a contract's sum from all its values as they were after a block.
func (c committed) SumAt(contract common.Address, block uint64) (*Sum, error) {
	total := new(Sum)
	for _, kind := range contractKinds {
		err := eachAt(c.from, keyOf(kind, contract[:]), block, func(which, value []byte) error {
			_, part := contractOf(which)
			total.Replace(part, nil, value)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return total, nil
}

// sumsOf is like SumAt for some contracts, and counts the state's changes too. The state need not have a store.
func (s *State) sumsOf(contracts []common.Address) (sums map[common.Address]*Sum, err error) {
	sums = make(map[common.Address]*Sum, len(contracts))
	for _, contract := range contracts {
		if s.from == nil {
			sums[contract] = new(Sum)
		} else if sums[contract], err = s.SumAt(contract, s.Block); err != nil {
			return nil, err
		}
	}
	for changed, value := range s.changes {
		key := []byte(changed)
		if !isContractKey(key) {
			continue
		}
		contract, part := contractOf(key)
		var before []byte
		if sums[contract] == nil {
			continue
		} else if s.from != nil {
			if before, err = readAt(s.from, key, s.Block); err != nil {
				return nil, err
			}
		}
		sums[contract].Replace(part, before, value)
	}
	return sums, nil
}
