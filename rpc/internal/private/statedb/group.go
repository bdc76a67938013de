package statedb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// To a wallet, each set of parties looks like a chain of its own: a group. The group's chain id keeps a signed transaction
// from being replayed in public or in another group. Its range of nonces keeps the addresses of new contracts apart.
//
// Both follow from the group's origin, which at first is the hash of the parties. A change of parties can move the group: the
// new parties get its origin and its nonces, and the former parties get an origin that nobody has used. So no two sets of
// parties ever have the same chain id at the same time. All parties of both sets take part in the change, and so agree.

// Lineage is the group of a set of parties at some block.
type Lineage struct {
	Parties common.Hash
	Origin  common.Hash
}

// Group returns the group of the parties with this hash.
func (s *State) Group(parties common.Hash) (Lineage, error) {
	origin, err := s.read(keyOf(originKey, parties[:]))
	if len(origin) == 0 {
		return Lineage{parties, parties}, err
	}
	return Lineage{parties, common.Hash(origin)}, err
}

func (s *State) setGroup(g Lineage) {
	s.changes[string(keyOf(originKey, g.Parties[:]))] = g.Origin[:]
}

func (g Lineage) seed(network *big.Int) []byte {
	id := common.BigToHash(network)
	return crypto.Keccak256([]byte("quorumkit private group"), id[:], g.Origin[:])
}

// ChainID returns the chain id that users sign with. It is below MetaMask's limit.
func (g Lineage) ChainID(network *big.Int) *big.Int {
	return new(big.Int).SetUint64(1<<50 | binary.BigEndian.Uint64(g.seed(network))>>14)
}

// FirstNonce returns the nonce of an account's first signed transaction. It is below 2^53, the limit of JavaScript's integers.
func (g Lineage) FirstNonce(network *big.Int) uint64 {
	return 1<<52 | binary.BigEndian.Uint64(g.seed(network)[8:])>>36<<24
}

// CheckNonce refuses a nonce outside the range that begins with a first one. A member that hands a group over can name any nonce as an
// account's next. A public one would let a transaction run twice, and one of another group would take the addresses of its contracts.
func CheckNonce(first, nonce uint64) error {
	if nonce < first || nonce-first >= 1<<24 {
		return fmt.Errorf("the account's next nonce, %d, is outside the group's range: use another account, or change the parties "+
			"with --new-chain-id", nonce)
	}
	return nil
}

// noncePrefix returns the start of the keys of the group's nonces. It depends on the parties too, so that a change can never
// write the nonces of parties that have not approved it, whatever origin it claims.
func (g Lineage) noncePrefix() []byte {
	if g.Origin == g.Parties {
		return keyOf(nonceKey, g.Parties[:])
	}
	return keyOf(nonceKey, crypto.Keccak256(g.Parties[:], g.Origin[:]))
}

func (g Lineage) nonceKey(account common.Address) []byte {
	return append(g.noncePrefix(), account[:]...)
}

// Nonce returns the nonce of an account's next signed transaction in a group.
func (s *State) Nonce(network *big.Int, g Lineage, account common.Address) (uint64, error) {
	value, err := s.read(g.nonceKey(account))
	if err != nil || len(value) == 0 {
		return g.FirstNonce(network), err
	}
	return binary.BigEndian.Uint64(value), nil
}

// HasNonce reports whether an account has used a nonce of a group.
func (s *State) HasNonce(g Lineage, account common.Address) (bool, error) {
	return s.has(g.nonceKey(account))
}

// AccountNonce is the nonce of an account's next signed transaction.
type AccountNonce struct {
	Account common.Address
	Next    uint64
}

// Nonces returns the nonces of all accounts that have sent signed transactions to a group, sorted by account.
func (s *State) Nonces(g Lineage) ([]AccountNonce, error) {
	prefix, found := g.noncePrefix(), map[common.Address]uint64{}
	add := func(key, value []byte) error {
		account := common.Address(key[len(prefix):])
		if delete(found, account); len(value) > 0 {
			found[account] = binary.BigEndian.Uint64(value)
		}
		return nil
	}
	err := eachAt(s.from, prefix, s.Block, add)
	for changed, value := range s.changes {
		if len(changed) > len(prefix) && changed[:len(prefix)] == string(prefix) {
			add([]byte(changed), value)
		}
	}
	var nonces []AccountNonce
	for _, account := range slices.SortedFunc(maps.Keys(found), common.Address.Cmp) {
		nonces = append(nonces, AccountNonce{account, found[account]})
	}
	return nonces, err
}

func digestOfNonces(nonces []AccountNonce) common.Hash {
	text, _ := rlp.EncodeToBytes(nonces)
	return crypto.Keccak256Hash(text)
}
func GroupBefore(p *wire.Proposal) Lineage { return Lineage{wire.PartiesHash(p.Before), p.Group} }
func GroupAfter(p *wire.Proposal) Lineage  { return Lineage{wire.PartiesHash(p.After()), p.Group} }

// GroupLeftBehind returns the group that the former parties get by a move.
func GroupLeftBehind(p *wire.Proposal, address common.Address) Lineage {
	before := wire.PartiesHash(p.Before)
	return Lineage{before, crypto.Keccak256Hash([]byte("quorumkit group after a move"), before[:], address[:])}
}

// hasBeen reports whether some parties have had an origin, as far as that counts for a change. A change with tags ignores the time
// before the group's checkpoint, as a forged payload without a tag can rewrite that at any time.
func (s *State) hasBeen(g Lineage, p *wire.Proposal) (bool, error) {
	var since uint64
	if standing := s.registry.Standing(g.Parties); p.IsTagged && standing.NeedsTagsIn(s.Block+1) {
		since = standing.Cutoff
	}
	return s.hasBeenSince(g, since)
}

func (s *State) hasBeenSince(g Lineage, since uint64) (bool, error) {
	first, firstErr := s.At(since).Group(g.Parties)
	present, presentErr := s.Group(g.Parties)
	isFound := first == g || present == g
	err := eachKey(s.from, keyOf(originKey, g.Parties[:]), nil, func(versioned, origin []byte) (bool, error) {
		_, block := versionOf(versioned)
		isFound = isFound || since < block && block <= s.Block && common.BytesToHash(origin) == g.Origin
		return !isFound, nil
	})
	return isFound, errors.Join(firstErr, presentErr, err)
}

// giveOrigin gives some parties an origin by a change. It drops the nonces that they have under it from before their checkpoint, which
// has not replaced those. If they are genuine, they have moved with the origin, and now come back with it.
func (s *State) giveOrigin(g Lineage, p *wire.Proposal) error {
	if isKnown, err := s.hasBeen(g, p); isKnown || err != nil || !p.IsTagged {
		s.setGroup(g)
		return err
	}
	return s.ReplaceGroup(g.Parties, g.Origin, nil)
}

// ReplaceGroup gives some parties exactly this origin and these nonces.
func (s *State) ReplaceGroup(parties, origin common.Hash, nonces []AccountNonce) error {
	g := Lineage{parties, origin}
	present, groupErr := s.Group(parties)
	if present != g {
		s.setGroup(g)
	}
	old, err := s.Nonces(g)
	for _, each := range old {
		s.changes[string(g.nonceKey(each.Account))] = nil
	}
	for _, each := range nonces {
		s.changes[string(g.nonceKey(each.Account))] = wire.Number(each.Next)
	}
	return errors.Join(groupErr, err)
}

// moveGroup applies the move of a group on a node with these keys. It changes only the sets that the node is a party of, as
// the node does not see what else happens to the others. Nonces never go back.
func (s *State) moveGroup(p *wire.Proposal, address common.Address, own []string, nonces []AccountNonce) error {
	if wire.Overlaps(own, p.Before) {
		if err := s.giveOrigin(GroupLeftBehind(p, address), p); err != nil {
			return err
		}
	}
	if !wire.Overlaps(own, p.After()) {
		return nil
	}
	after := GroupAfter(p)
	if err := s.giveOrigin(after, p); err != nil {
		return err
	}
	for _, each := range nonces {
		present, err := s.read(after.nonceKey(each.Account))
		if err != nil {
			return err
		}
		if len(present) == 0 || binary.BigEndian.Uint64(present) < each.Next {
			s.changes[string(after.nonceKey(each.Account))] = wire.Number(each.Next)
		}
	}
	return nil
}

// SaveParties makes EachGroup find a group that has no contract yet.
func (s *Store) SaveParties(parties []string) error {
	return save(s.db, keyOf(partiesKey, wire.PartiesHash(parties).Bytes()), parties, pebble.Sync)
}

// EachGroup visits the groups of all sets of parties that the store knows, and that have one of these keys.
func (s *State) EachGroup(own []string, visit func(g Lineage, parties []string) error) error {
	return eachKey(s.from, keyOf(partiesKey), nil, func(key, value []byte) (bool, error) {
		var parties []string
		if err := rlp.DecodeBytes(value, &parties); err != nil || !wire.Overlaps(own, parties) {
			return true, err
		}
		g, err := s.Group(common.Hash(key[1:]))
		if err != nil {
			return false, err
		}
		return true, visit(g, parties)
	})
}

// Group describes a set of parties as the chain that wallets see.
type Group struct {
	Parties    []string
	ChainID    *big.Int
	FirstNonce uint64
}

// GroupPrefix starts the path of the URL that follows a group's parties. The chain id completes it.
const GroupPrefix = "/private/group/"

// Path returns the path of the URL that follows the group's parties.
func (g *Group) Path() string { return GroupPrefix + g.ChainID.String() }

func (g Lineage) Describe(network *big.Int, parties []string) *Group {
	return &Group{parties, g.ChainID(network), g.FirstNonce(network)}
}

const MaxCachedGroups = 1000
