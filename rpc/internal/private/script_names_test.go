package private

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A thing is what a script has given a name: a contract, transaction, block, group, change, vote or motion. It has the fields that apply.
type thing struct {
	address common.Address
	marker  common.Hash
	block   uint64
	arrived [2]int // the numbers of the first payload of its command, and of the first one after it

	signed     []byte // by the user
	signedHash common.Hash
	account    int                           // that sends its marker
	unsent     func(account int) common.Hash // publishes its marker
	reveal     func(recipients []string)     // delivers what a cheat has forged

	group  *statedb.Group
	secret wire.TagKey

	motion *wire.Motion
	record []byte

	filter string
}

func init() {
	maps.Copy(actions, map[string]func(*script, *args){
		"address": func(s *script, a *args) {
			s.name(a.next()).address = s.nextCreation(int(a.number("account", 0)))
		},
		"group": func(s *script, a *args) {
			g, x, parties := s.name(a.next()), s.running(a.next()), a.nextList()
			g.group, g.secret = s.groupAt(x, parties), x.Ledger.Registry.Standing(wire.PartiesHash(parties)).Key
			if origin := a.option("origin"); origin != "" {
				g.group = statedb.Lineage{Parties: wire.PartiesHash(parties), Origin: s.origin(origin)}.Describe(s.config.ChainID, parties)
			}
		},
	})
}

// name returns a new thing. The name "" is for one that the script does not refer to.
func (s *script) name(name string) *thing {
	if s.things[name] != nil {
		s.Fatalf("the name %q is in use", name)
	}
	count := s.payloadCount()
	named := &thing{arrived: [2]int{count, count}}
	if name != "" {
		s.things[name] = named
	}
	return named
}

func (s *script) thing(name string) *thing { return choice(s.t, name, s.things) }

func (s *script) running(party string) *Node { return choice(s.t, party, s.nodes) }

// lastNode returns a party's node even if it has stopped, for the commands that act in its name.
func (s *script) lastNode(party string) *Node {
	return cmp.Or(s.nodes[party], s.lastNodes[party])
}

func (s *script) runningAll(parties []string) (nodes []*Node) {
	for _, party := range parties {
		nodes = append(nodes, s.running(party))
	}
	return nodes
}

func (s *script) address(name string) common.Address {
	switch kind, rest, _ := strings.Cut(name, ":"); {
	case strings.HasPrefix(name, "0x"):
		return common.Address(common.RightPadBytes(common.FromHex(name), common.AddressLength))
	case name == "user":
		return s.account(user)
	case name == "multicall":
		return common.HexToAddress("0xcA11bde05977b3631167028862bE2a173976CA11")
	case kind == "account":
		return s.account(int(rest[0] - '0'))
	case kind == "child":
		return childOf(s.address(rest))
	case kind == "first-child":
		return crypto.CreateAddress(s.address(rest), 1)
	}
	address := s.thing(name).address
	if address == (common.Address{}) {
		s.Fatalf("%q has no address", name)
	}
	return address
}

func (s *script) addresses(names []string) (all []common.Address) {
	for _, name := range names {
		all = append(all, s.address(name))
	}
	slices.SortFunc(all, common.Address.Cmp)
	return all
}

// blockOf returns the number of a named block, or of the block of a named transaction.
func (s *script) blockOf(name string) uint64 {
	if s.thing(name).marker == (common.Hash{}) {
		return s.thing(name).block
	}
	return s.publicReceipt(s.thing(name).marker).BlockNumber.Uint64()
}

// origin returns what a chain id follows from: its first parties, or "left-by:CHANGE:PARTIES" for the id that a move leaves to them.
func (s *script) origin(text string) common.Hash {
	switch parts := strings.Split(text, ":"); {
	case text == "":
		return common.Hash{}
	case strings.HasPrefix(text, "0x"):
		return common.HexToHash(text)
	case parts[0] == "left-by":
		return statedb.GroupLeftBehind(&wire.Proposal{Before: listOf(parts[2])}, s.proposed(parts[1])).Origin
	}
	return wire.PartiesHash(listOf(text))
}

// proposed returns the address of a change's proposal. A notice has an address of its own.
func (s *script) proposed(name string) common.Address {
	if m := s.thing(name).motion; m != nil {
		return m.Decision.Proposal
	}
	return s.address(name)
}

// withNames replaces the addresses, hashes and URLs in a text with the script's names for them.
func (s *script) withNames(text string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(s.things)) {
		each := s.things[name]
		if each.marker != (common.Hash{}) {
			pairs = append(pairs, each.marker.Hex(), name)
		}
		if each.address != (common.Address{}) {
			pairs = append(pairs, each.address.Hex(), name, strings.ToLower(each.address.Hex()), name)
		}
		if each.group != nil {
			pairs = append(pairs, each.group.Path(), name)
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func (s *script) transaction(name string) *types.Transaction {
	s.publicReceipt(s.thing(name).marker)
	tx, _, err := s.chain.Client().TransactionByHash(s.Context(), s.thing(name).marker)
	s.must(err)
	return tx
}
