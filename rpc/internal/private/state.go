package private

import (
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// privateState is the private state after a block, with the changes of transactions that have run since.
type privateState struct {
	from    pebble.Reader
	block   uint64
	changes map[string][]byte // by keys without version
	codes   map[common.Hash][]byte
	groups  map[common.Hash][]string // parties of the changed contracts, by their hash
}

func newState(from pebble.Reader, block uint64) *privateState {
	return &privateState{
		from: from, block: block,
		changes: map[string][]byte{}, codes: map[common.Hash][]byte{}, groups: map[common.Hash][]string{},
	}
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

// parties returns the parties with the given hash.
func (s *privateState) parties(hash common.Hash) ([]string, error) {
	if parties, ok := s.groups[hash]; ok {
		return parties, nil
	}
	value, err := read(s.from, key(partiesKey, hash[:]))
	if err != nil {
		return nil, err
	}
	if value == nil {
		return nil, fmt.Errorf("the private state lacks the parties %v", hash)
	}
	var parties []string
	err = rlp.DecodeBytes(value, &parties)
	return parties, err
}

// addGroup records a set of parties and returns its hash.
func (s *privateState) addGroup(parties []string) common.Hash {
	hash := partiesHash(parties)
	s.groups[hash] = parties
	return hash
}

// has reports whether a key has a value.
func (s *privateState) has(key []byte) (bool, error) {
	value, err := s.read(key)
	return len(value) > 0, err
}

// setFlag gives a key a value, or removes the value.
func (s *privateState) setFlag(key []byte, set bool) {
	s.changes[string(key)] = nil
	if set {
		s.changes[string(key)] = []byte{1}
	}
}

// witnesses returns the parties whose word this node has taken for a contract, if it has.
func (s *privateState) witnesses(a common.Address) ([]string, error) {
	value, err := s.read(key(onTrustKey, a[:]))
	return strings.Fields(string(value)), err
}

func (s *privateState) setWitnesses(a common.Address, witnesses []string) {
	s.changes[string(key(onTrustKey, a[:]))] = []byte(strings.Join(witnesses, " "))
}

// isInvented reports whether a contract has to give way to one that some parties create at its address. That creation shows that
// the witnesses have lied. It counts only against a group that still has one of them, and only if the creators have none, or a
// liar could erase the contract after others have come to rely on it.
func (s *privateState) isInvented(a common.Address, creators []string) (bool, error) {
	witnesses, err := s.witnesses(a)
	if len(witnesses) == 0 || overlaps(witnesses, creators) {
		return false, err
	}
	contract, err := s.account(a)
	if contract == nil || err != nil {
		return false, err
	}
	parties, err := s.parties(contract.Parties)
	return overlaps(witnesses, parties), err
}

// mandatory returns the parties that cannot be removed from the contract.
func (a *account) mandatory() []string { return strings.Fields(a.Mandatory) }

func (a *account) setMandatory(parties []string) {
	a.Mandatory = strings.Join(partiesOf(parties...), " ")
}

func (s *privateState) setAccount(a common.Address, to account) {
	value, _ := rlp.EncodeToBytes(to)
	s.changes[string(key(accountKey, a[:]))] = value
}

func (s *privateState) setSlot(a common.Address, slot, to common.Hash) {
	s.changes[string(key(slotKey, a[:], slot[:]))] = common.TrimLeftZeroes(to[:])
}
