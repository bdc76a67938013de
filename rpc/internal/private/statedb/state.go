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
	committed
	Block   uint64
	changes map[string][]byte // by keys without version
	codes   map[common.Hash][]byte
	groups  map[common.Hash][]string // parties of the changed contracts, by their hash

	registry *Registry // only while a block runs; see NewResults
}

func newState(from pebble.Reader, block uint64) *State {
	return &State{
		committed: committed{from}, Block: block,
		changes: map[string][]byte{}, codes: map[common.Hash][]byte{}, groups: map[common.Hash][]string{},
	}
}

// EmptyState returns a state without a store, which has only its changes.
func EmptyState() *State { return newState(nil, 0) }

// At returns the state after another block, without this one's changes.
func (s *State) At(block uint64) *State { return newState(s.from, block) }

// A Savepoint is a copy of a state's changes.
type Savepoint struct{ changes map[string][]byte }

func (s *State) Savepoint() Savepoint { return Savepoint{maps.Clone(s.changes)} }

// RevertTo takes back the changes since a savepoint. It does nothing for the zero value.
func (s *State) RevertTo(saved Savepoint) {
	if saved.changes != nil {
		s.changes = saved.changes
	}
}

// AddChanges adds the changes of another state of the same block.
func (s *State) AddChanges(other *State) {
	maps.Copy(s.changes, other.changes)
	maps.Copy(s.codes, other.codes)
	maps.Copy(s.groups, other.groups)
}

func (s *State) read(key []byte) ([]byte, error) {
	if value, isChanged := s.changes[string(key)]; isChanged {
		return value, nil
	}
	return readAt(s.from, key, s.Block)
}

// Account returns nil if there is no private contract at that address.
func (s *State) Account(a common.Address) (*Account, error) {
	value, err := s.read(keyOf(accountKey, a[:]))
	if err != nil || len(value) == 0 {
		return nil, err
	}
	found := new(Account)
	return found, rlp.DecodeBytes(value, found)
}

func (s *State) HasAccount(a common.Address) (bool, error) { return s.has(keyOf(accountKey, a[:])) }

// HasLeft reports whether this node was removed from a contract.
func (s *State) HasLeft(a common.Address) (bool, error) { return s.has(keyOf(leftKey, a[:])) }

// ChangesAccount reports whether the changes write or erase an account.
func (s *State) ChangesAccount(a common.Address) bool {
	_, isChanged := s.changes[string(keyOf(accountKey, a[:]))]
	return isChanged
}

// ChangedAccounts returns all such accounts.
func (s *State) ChangedAccounts() (all []common.Address) {
	for changed := range s.changes {
		if changed[0] == accountKey {
			all = append(all, common.Address([]byte(changed[1:])))
		}
	}
	return all
}

// EachAccount visits the stored accounts that are wanted, in the order of their addresses.
func (s *State) EachAccount(isWanted func(common.Address) bool, visit func(common.Address, Account) error) error {
	return eachAt(s.from, keyOf(accountKey), s.Block, func(key, value []byte) error {
		address, _ := contractOf(key)
		if !isWanted(address) {
			return nil
		}
		var found Account
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return err
		}
		return visit(address, found)
	})
}

// EachSlotValue visits the stored values of a contract's slots, which lack their leading zeros.
func (s *State) EachSlotValue(a common.Address, visit func(value []byte) error) error {
	return eachAt(s.from, keyOf(slotKey, a[:]), s.Block, func(_, value []byte) error { return visit(value) })
}

func (s *State) Slot(a common.Address, slot common.Hash) (common.Hash, error) {
	value, err := s.read(keyOf(slotKey, a[:], slot[:]))
	return common.BytesToHash(value), err
}

func (s *State) Code(hash common.Hash) ([]byte, error) {
	if code, isNew := s.codes[hash]; isNew {
		return code, nil
	}
	code, err := read(s.from, keyOf(codeKey, hash[:]))
	if err == nil && code == nil {
		err = fmt.Errorf("the private state lacks the code %v", hash)
	}
	return code, err
}

func (s *State) SetCode(hash common.Hash, code []byte) { s.codes[hash] = code }

// Parties returns the parties with the given hash.
func (s *State) Parties(hash common.Hash) ([]string, error) {
	if parties, ok := s.groups[hash]; ok {
		return parties, nil
	}
	parties, err := s.KnownParties(hash)
	if parties == nil && err == nil {
		err = fmt.Errorf("the private state lacks the parties %v", hash)
	}
	return parties, err
}

// AddGroup records a set of parties and returns its hash.
func (s *State) AddGroup(parties []string) common.Hash {
	hash := wire.PartiesHash(parties)
	s.groups[hash] = parties
	return hash
}

// has reports whether a key has a value.
func (s *State) has(key []byte) (bool, error) {
	value, err := s.read(key)
	return len(value) > 0, err
}

// setFlag gives a key a value, or removes the value.
func (s *State) setFlag(key []byte, set bool) {
	s.changes[string(key)] = nil
	if set {
		s.changes[string(key)] = []byte{1}
	}
}

// Witnesses returns the parties whose word this node has taken for a contract, if it has.
func (s *State) Witnesses(a common.Address) ([]string, error) {
	value, err := s.read(keyOf(onTrustKey, a[:]))
	return strings.Fields(string(value)), err
}

func (s *State) SetWitnesses(a common.Address, witnesses []string) {
	s.changes[string(keyOf(onTrustKey, a[:]))] = []byte(strings.Join(witnesses, " "))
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
	s.changes[string(keyOf(accountKey, a[:]))] = value
}

func (s *State) SetSlot(a common.Address, slot, to common.Hash) {
	s.changes[string(keyOf(slotKey, a[:], slot[:]))] = common.TrimLeftZeroes(to[:])
}

// SetChild records that a factory has created a contract.
func (s *State) SetChild(factory, child common.Address) {
	s.setFlag(keyOfChild(factory, childIDOf(child)), true)
}

func (s *State) IsChild(factory, child common.Address) (bool, error) {
	return s.has(keyOfChild(factory, childIDOf(child)))
}

// HasChildren reports whether the store has recorded any child of a factory.
func (s *State) HasChildren(factory common.Address) (has bool, err error) {
	err = eachAt(s.from, keyOf(childKey, factory[:]), s.Block, func(_, _ []byte) error {
		has = true
		return nil
	})
	return has, err
}

// Announcement returns the data of the marker that has announced the transaction with a name, if any.
func (s *State) Announcement(name []byte) ([]byte, error) { return s.read(keyOf(announcedKey, name)) }

func (s *State) SetAnnouncement(name, data []byte) {
	s.changes[string(keyOf(announcedKey, name))] = data
}

// NoteWiderRead records that a group's transaction has looked for a contract of a group with more parties.
func (s *State) NoteWiderRead(group common.Hash) { s.setFlag(keyOf(readsKey, group[:]), true) }
