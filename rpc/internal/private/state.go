package private

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// privateState is the private state after a block, with the changes of transactions that have run since.
type privateState struct {
	from    pebble.Reader
	block   uint64
	changes map[string][]byte // by keys without version; nil if there are none
	codes   map[common.Hash][]byte
}

func (s *privateState) read(key []byte) ([]byte, error) {
	if value, isChanged := s.changes[string(key)]; isChanged {
		return value, nil
	}
	return readAt(s.from, key, s.block)
}

// account returns nil if there is no private contract at that address.
func (s *privateState) account(a common.Address) (*account, error) {
	value, err := s.read(key(accountKey, a[:]))
	if err != nil || len(value) == 0 {
		return nil, err
	}
	found := new(account)
	return found, rlp.DecodeBytes(value, found)
}

func (s *privateState) slot(a common.Address, slot common.Hash) (common.Hash, error) {
	value, err := s.read(key(slotKey, a[:], slot[:]))
	return common.BytesToHash(value), err
}

func (s *privateState) code(hash common.Hash) ([]byte, error) {
	if code, isNew := s.codes[hash]; isNew {
		return code, nil
	}
	code, err := read(s.from, key(codeKey, hash[:]))
	if err == nil && code == nil {
		err = fmt.Errorf("the private state lacks the code %v", hash)
	}
	return code, err
}

func (s *privateState) setAccount(a common.Address, to account) {
	value, _ := rlp.EncodeToBytes(to)
	s.changes[string(key(accountKey, a[:]))] = value
}

func (s *privateState) setSlot(a common.Address, slot, to common.Hash) {
	s.changes[string(key(slotKey, a[:], slot[:]))] = common.TrimLeftZeroes(to[:])
}

// partiesHash names a set of parties. Their keys are sorted, without duplicates.
func partiesHash(parties []string) common.Hash {
	return crypto.Keccak256Hash([]byte(strings.Join(parties, "\n")))
}

// partiesOf sorts keys of parties and removes duplicates.
func partiesOf(keys ...string) []string {
	slices.Sort(keys)
	return slices.Compact(keys)
}
