package wire

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// PartiesHash identifies a set of parties. The keys must be sorted, without duplicates. A list that is no set of keys never has
// the hash of another list, as ["A\nB"] would otherwise have that of ["A", "B"].
func PartiesHash(parties []string) common.Hash {
	if slices.ContainsFunc(parties, isMalformedKey) {
		return sha256.Sum256(fmt.Appendf(nil, "%q", parties))
	}
	return crypto.Keccak256Hash([]byte(strings.Join(parties, "\n")))
}

// isMalformedKey reports whether a key is empty, or has a character that separates keys in stored lists.
func isMalformedKey(key string) bool { return key == "" || strings.ContainsFunc(key, unicode.IsSpace) }

// PartiesOf sorts keys in place and removes duplicates.
func PartiesOf(keys ...string) []string {
	slices.Sort(keys)
	return slices.Compact(keys)
}

// Union returns the sorted keys of all lists, without duplicates.
func Union(lists ...[]string) []string { return PartiesOf(slices.Concat(lists...)...) }

// Without returns a copy of keys that lacks the excluded keys.
func Without[T comparable](keys []T, excluded ...T) []T {
	return slices.DeleteFunc(slices.Clone(keys), func(key T) bool { return slices.Contains(excluded, key) })
}

// Shared returns those of some keys that a second list has too.
func Shared(keys, others []string) []string { return Without(keys, Without(keys, others...)...) }

// IsSet reports whether keys are well formed and sorted, and have no duplicates.
func IsSet(keys []string) bool {
	return slices.Equal(keys, Union(keys)) && !slices.ContainsFunc(keys, isMalformedKey)
}

func IsSubset[T comparable](keys, of []T) bool { return len(Without(keys, of...)) == 0 }

func Overlaps(a, b []string) bool { return len(Without(a, b...)) < len(a) }
