package private

import (
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// partiesHash identifies a set of parties. The keys must be sorted, without duplicates.
func partiesHash(parties []string) common.Hash {
	return crypto.Keccak256Hash([]byte(strings.Join(parties, "\n")))
}

// partiesOf sorts keys in place and removes duplicates.
func partiesOf(keys ...string) []string {
	slices.Sort(keys)
	return slices.Compact(keys)
}

// union returns the sorted keys of all lists, without duplicates.
func union(lists ...[]string) []string { return partiesOf(slices.Concat(lists...)...) }

// without returns a copy of keys that lacks the excluded keys.
func without[T comparable](keys []T, excluded ...T) []T {
	return slices.DeleteFunc(slices.Clone(keys), func(key T) bool { return slices.Contains(excluded, key) })
}

// isSet reports whether keys are sorted and have no duplicates.
func isSet(keys []string) bool { return slices.Equal(keys, union(keys)) }

func isSubset[T comparable](keys, of []T) bool { return len(without(keys, of...)) == 0 }

func overlaps(a, b []string) bool { return len(without(a, b...)) < len(a) }
