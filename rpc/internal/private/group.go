package private

import (
	"context"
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
)

// To a wallet, each set of parties looks like a chain of its own: a group. The group's chain id keeps a signed transaction
// from being replayed in public or in another group. Its range of nonces keeps the addresses of new contracts apart.
//
// Both follow from the group's origin, which at first is the hash of the parties. A change of parties can move the group: the
// new parties get its origin and its nonces, and the former parties get an origin that nobody has used. So no two sets of
// parties ever have the same chain id at the same time. All parties of both sets take part in the change, and so agree.

// group is the group of a set of parties at some block.
type group struct {
	parties common.Hash
	origin  common.Hash
}

// group returns the group of the parties with this hash.
func (s *privateState) group(parties common.Hash) (group, error) {
	origin, err := s.read(key(originKey, parties[:]))
	if len(origin) == 0 {
		return group{parties, parties}, err
	}
	return group{parties, common.Hash(origin)}, err
}

func (s *privateState) setGroup(g group) {
	s.changes[string(key(originKey, g.parties[:]))] = g.origin[:]
}

func (g group) seed(network *big.Int) []byte {
	id := common.BigToHash(network)
	return crypto.Keccak256([]byte("quorumkit private group"), id[:], g.origin[:])
}

// chainID returns the chain id that users sign with. It is below MetaMask's limit.
func (g group) chainID(network *big.Int) *big.Int {
	return new(big.Int).SetUint64(1<<50 | binary.BigEndian.Uint64(g.seed(network))>>14)
}

// firstNonce returns the nonce of an account's first signed transaction. It is below 2^53, the limit of JavaScript's integers.
func (g group) firstNonce(network *big.Int) uint64 {
	return 1<<52 | binary.BigEndian.Uint64(g.seed(network)[8:])>>36<<24
}

// noncePrefix returns the start of the keys of the group's nonces. It depends on the parties too, so that a change can never
// write the nonces of parties that have not approved it, whatever origin it claims.
func (g group) noncePrefix() []byte {
	if g.origin == g.parties {
		return key(nonceKey, g.parties[:])
	}
	return key(nonceKey, crypto.Keccak256(g.parties[:], g.origin[:]))
}

func (g group) nonceKey(account common.Address) []byte { return append(g.noncePrefix(), account[:]...) }

// nonce returns the nonce of an account's next signed transaction in a group.
func (s *privateState) nonce(network *big.Int, g group, account common.Address) (uint64, error) {
	value, err := s.read(g.nonceKey(account))
	if err != nil || len(value) == 0 {
		return g.firstNonce(network), err
	}
	return binary.BigEndian.Uint64(value), nil
}

// accountNonce is the nonce of an account's next signed transaction.
type accountNonce struct {
	Account common.Address
	Next    uint64
}

// nonces returns the nonces of all accounts that have sent signed transactions to a group, sorted by account.
func (s *privateState) nonces(g group) ([]accountNonce, error) {
	prefix, found := g.noncePrefix(), map[common.Address]uint64{}
	add := func(key, value []byte) error {
		account := common.Address(key[len(prefix):])
		if delete(found, account); len(value) > 0 {
			found[account] = binary.BigEndian.Uint64(value)
		}
		return nil
	}
	err := eachAt(s.from, prefix, s.block, add)
	for changed, value := range s.changes {
		if len(changed) > len(prefix) && changed[:len(prefix)] == string(prefix) {
			add([]byte(changed), value)
		}
	}
	var nonces []accountNonce
	for _, account := range slices.SortedFunc(maps.Keys(found), common.Address.Cmp) {
		nonces = append(nonces, accountNonce{account, found[account]})
	}
	return nonces, err
}

func digestOfNonces(nonces []accountNonce) common.Hash {
	text, _ := rlp.EncodeToBytes(nonces)
	return crypto.Keccak256Hash(text)
}

func (p *proposal) movesGroup() bool { return p.Group != common.Hash{} }
func groupBefore(p *proposal) group  { return group{partiesHash(p.Before), p.Group} }
func groupAfter(p *proposal) group   { return group{partiesHash(p.after()), p.Group} }

// groupLeftBehind returns the group that the former parties get by a move.
func groupLeftBehind(p *proposal, address common.Address) group {
	before := partiesHash(p.Before)
	return group{before, crypto.Keccak256Hash([]byte("quorumkit group after a move"), before[:], address[:])}
}

// replaceGroup gives some parties exactly this origin and these nonces.
func (s *privateState) replaceGroup(parties, origin common.Hash, nonces []accountNonce) error {
	g := group{parties, origin}
	present, groupErr := s.group(parties)
	if present != g {
		s.setGroup(g)
	}
	old, err := s.nonces(g)
	for _, each := range old {
		s.changes[string(g.nonceKey(each.Account))] = nil
	}
	for _, each := range nonces {
		s.changes[string(g.nonceKey(each.Account))] = number(each.Next)
	}
	return errors.Join(groupErr, err)
}

// moveGroup applies the move of a group on a node with these keys. It changes only the sets that the node is a party of, as
// the node does not see what else happens to the others. Nonces never go back.
func (s *privateState) moveGroup(p *proposal, address common.Address, own []string, nonces []accountNonce) error {
	if overlaps(own, p.Before) {
		s.setGroup(groupLeftBehind(p, address))
	}
	if !overlaps(own, p.after()) {
		return nil
	}
	after := groupAfter(p)
	s.setGroup(after)
	for _, each := range nonces {
		present, err := s.read(after.nonceKey(each.Account))
		if err != nil {
			return err
		}
		if len(present) == 0 || binary.BigEndian.Uint64(present) < each.Next {
			s.changes[string(after.nonceKey(each.Account))] = number(each.Next)
		}
	}
	return nil
}

// eachGroup visits the groups of all sets of parties that the store knows, and that have one of these keys.
func (s *privateState) eachGroup(own []string, visit func(g group, parties []string) error) error {
	return each(s.from, key(partiesKey), nil, func(key, value []byte) (bool, error) {
		var parties []string
		if err := rlp.DecodeBytes(value, &parties); err != nil || !overlaps(own, parties) {
			return true, err
		}
		g, err := s.group(common.Hash(key[1:]))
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

func (g group) describe(network *big.Int, parties []string) *Group {
	return &Group{parties, g.chainID(network), g.firstNonce(network)}
}

// groupOf returns the group of some parties in a state.
func (c *chain) groupOf(state *privateState, parties []string) (*Group, error) {
	config, err := c.chainConfig()
	if err != nil {
		return nil, err
	}
	g, err := state.group(partiesHash(parties))
	return g.describe(config.ChainID, parties), err
}

// GroupOf returns the group that these parties have after a block. The parties must be sorted.
func (r *Reader) GroupOf(parties []string, block uint64) (*Group, error) {
	state, done, err := r.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	return r.chain.groupOf(state, parties)
}

// RememberGroup makes GroupWithChainID find the group of these members before it has a contract.
func (r *Reader) RememberGroup(parties []string) error {
	hash := partiesHash(parties)
	if known, err := read(r.store.db, key(partiesKey, hash[:])); err != nil || known != nil {
		return err
	}
	if departed := r.manager.LastIdentity().Departed(parties); len(departed) > 0 {
		return nil // they could not receive anything, and a client could fill the disk with such groups
	}
	return save(r.store.db, key(partiesKey, hash[:]), parties, pebble.Sync)
}

// Groups returns the groups that this node is a party of after a block, as far as it knows them.
func (r *Reader) Groups(ctx context.Context, block uint64) (groups []*Group, err error) {
	config, err := r.chain.chainConfig()
	if err != nil {
		return nil, err
	}
	identity, err := r.manager.Identity(ctx)
	if err != nil {
		return nil, err
	}
	state, done, err := r.at(block)
	if err != nil {
		return nil, err
	}
	defer done()
	err = state.eachGroup(identity.Keys, func(g group, parties []string) error {
		groups = append(groups, g.describe(config.ChainID, parties))
		return nil
	})
	return groups, err
}

const maxCachedGroups = 1000

// GroupWithChainID returns the group that has a chain id after a block. It fails unless this node is a party.
func (r *Reader) GroupWithChainID(ctx context.Context, chainID, block uint64) (*Group, error) {
	if parties, ok := r.lastParties.Get(chainID); ok {
		if g, err := r.GroupOf(parties, block); err != nil || g.ChainID.Uint64() == chainID {
			return g, err
		}
	}
	groups, err := r.Groups(ctx, block)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		if g.ChainID.Uint64() == chainID {
			r.lastParties.Add(chainID, g.Parties)
			return g, nil
		}
	}
	return nil, fmt.Errorf("this node is no party of a private group with chain id %d, or no longer: `quorumkit private list` "+
		"shows its groups, and `quorumkit connect --private-for NAME` starts a new one", chainID)
}

// GroupNonce returns the nonce of an account's next signed transaction for these parties, after a block.
func (r *Reader) GroupNonce(parties []string, account common.Address, block uint64) (uint64, error) {
	config, err := r.chain.chainConfig()
	if err != nil {
		return 0, err
	}
	state, done, err := r.at(block)
	if err != nil {
		return 0, err
	}
	defer done()
	g, err := state.group(partiesHash(union(parties)))
	if err != nil {
		return 0, err
	}
	return state.nonce(config.ChainID, g, account)
}
