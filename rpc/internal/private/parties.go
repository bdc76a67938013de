package private

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// partiesHash identifies a set of parties. The keys must be sorted, without duplicates. A list that is no set of keys never has
// the hash of another list, as ["A\nB"] would otherwise have that of ["A", "B"].
func partiesHash(parties []string) common.Hash {
	if slices.ContainsFunc(parties, isMalformedKey) {
		return sha256.Sum256(fmt.Appendf(nil, "%q", parties))
	}
	return crypto.Keccak256Hash([]byte(strings.Join(parties, "\n")))
}

// isMalformedKey reports whether a key is empty, or has a character that separates keys in stored lists.
func isMalformedKey(key string) bool { return key == "" || strings.ContainsFunc(key, unicode.IsSpace) }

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

// isSet reports whether keys are well formed and sorted, and have no duplicates.
func isSet(keys []string) bool {
	return slices.Equal(keys, union(keys)) && !slices.ContainsFunc(keys, isMalformedKey)
}

func isSubset[T comparable](keys, of []T) bool { return len(without(keys, of...)) == 0 }

func overlaps(a, b []string) bool { return len(without(a, b...)) < len(a) }
