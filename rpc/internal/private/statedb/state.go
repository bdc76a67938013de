package statedb

import (
	"fmt"
	"maps"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// State is the private state after a block, with the changes of transactions that have run since.
type State struct {
	From    pebble.Reader
	Block   uint64
	Changes map[string][]byte // by keys without version
	Codes   map[common.Hash][]byte
	groups  map[common.Hash][]string // parties of the changed contracts, by their hash

	registry *Registry // only while a block runs; see NewResults
}

func NewState(from pebble.Reader, block uint64) *State {
	return &State{
		From: from, Block: block,
		Changes: map[string][]byte{}, Codes: map[common.Hash][]byte{}, groups: map[common.Hash][]string{},
	}
}

// AddChanges adds the changes of another state of the same block.
func (s *State) AddChanges(other *State) {
	maps.Copy(s.Changes, other.Changes)
	maps.Copy(s.Codes, other.Codes)
	maps.Copy(s.groups, other.groups)
}

func (s *State) Read(key []byte) ([]byte, error) {
	if value, isChanged := s.Changes[string(key)]; isChanged {
		return value, nil
	}
	return ReadAt(s.From, key, s.Block)
}

// Account returns nil if there is no private contract at that address.
func (s *State) Account(a common.Address) (*Account, error) {
	value, err := s.Read(Key(AccountKey, a[:]))
	if err != nil || len(value) == 0 {
		return nil, err
	}
	found := new(Account)
	return found, rlp.DecodeBytes(value, found)
}

func (s *State) Slot(a common.Address, slot common.Hash) (common.Hash, error) {
	value, err := s.Read(Key(SlotKey, a[:], slot[:]))
	return common.BytesToHash(value), err
}

func (s *State) Code(hash common.Hash) ([]byte, error) {
	if code, isNew := s.Codes[hash]; isNew {
		return code, nil
	}
	code, err := Read(s.From, Key(CodeKey, hash[:]))
	if err == nil && code == nil {
		err = fmt.Errorf("the private state lacks the code %v", hash)
	}
	return code, err
}

// Parties returns the parties with the given hash.
func (s *State) Parties(hash common.Hash) ([]string, error) {
	if parties, ok := s.groups[hash]; ok {
		return parties, nil
	}
	value, err := Read(s.From, Key(PartiesKey, hash[:]))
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

// AddGroup records a set of parties and returns its hash.
func (s *State) AddGroup(parties []string) common.Hash {
	hash := wire.PartiesHash(parties)
	s.groups[hash] = parties
	return hash
}

// Has reports whether a key has a value.
func (s *State) Has(key []byte) (bool, error) {
	value, err := s.Read(key)
	return len(value) > 0, err
}

// SetFlag gives a key a value, or removes the value.
func (s *State) SetFlag(key []byte, set bool) {
	s.Changes[string(key)] = nil
	if set {
		s.Changes[string(key)] = []byte{1}
	}
}

// Witnesses returns the parties whose word this node has taken for a contract, if it has.
func (s *State) Witnesses(a common.Address) ([]string, error) {
	value, err := s.Read(Key(OnTrustKey, a[:]))
	return strings.Fields(string(value)), err
}

func (s *State) SetWitnesses(a common.Address, witnesses []string) {
	s.Changes[string(Key(OnTrustKey, a[:]))] = []byte(strings.Join(witnesses, " "))
}

// HandoverAfter returns the first block after a given one in which a contract was handed over to this node as a new party, or 0.
func HandoverAfter(from pebble.Reader, a common.Address, block uint64) (first uint64, err error) {
	err = Each(from, Key(OnTrustKey, a[:]), nil, func(versioned, witnesses []byte) (bool, error) { // the latest comes first
		_, at := versionOf(versioned)
		if at > block && len(witnesses) > 0 {
			first = at
		}
		return at > block, nil
	})
	return first, err
}

// Refutes reports whether a transaction's creation shows that the witnesses of a contract at its address have lied. Only an
// address from the marker's own nonce does, as the chain gives that out once. A witness's own group cannot refute it.
func Refutes(t *wire.Transaction, a common.Address, witnesses []string) bool {
	return len(witnesses) > 0 && !wire.Overlaps(witnesses, t.Parties) && t.Signed == nil && a == crypto.CreateAddress(t.From, t.Nonce)
}

// IsInvented reports whether a contract has to give way to one that a transaction creates at its address. That counts only against
// a group that still has a witness, or a liar could erase the contract after others have come to rely on it.
func (s *State) IsInvented(a common.Address, t *wire.Transaction) (bool, error) {
	witnesses, err := s.Witnesses(a)
	if !Refutes(t, a, witnesses) {
		return false, err
	}
	contract, err := s.Account(a)
	if contract == nil || err != nil {
		return false, err
	}
	parties, err := s.Parties(contract.Parties)
	return wire.Overlaps(witnesses, parties), err
}

// MandatoryParties returns the parties that cannot be removed from the contract.
func (a *Account) MandatoryParties() []string { return strings.Fields(a.Mandatory) }

func (a *Account) SetMandatory(parties []string) {
	a.Mandatory = strings.Join(wire.PartiesOf(parties...), " ")
}

func (s *State) SetAccount(a common.Address, to Account) {
	value, _ := rlp.EncodeToBytes(to)
	s.Changes[string(Key(AccountKey, a[:]))] = value
}

func (s *State) SetSlot(a common.Address, slot, to common.Hash) {
	s.Changes[string(Key(SlotKey, a[:], slot[:]))] = common.TrimLeftZeroes(to[:])
}
