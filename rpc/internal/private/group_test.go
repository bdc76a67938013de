package private

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// counter counts its calls in slot 0, and stores the chain id of the last one in slot 1.
var counter = program.New().ReturnViaCodeCopy(
	program.New().Push(0).Op(vm.SLOAD).Push(1).Op(vm.ADD).Push(0).Op(vm.SSTORE, vm.CHAINID).Push(1).Op(vm.SSTORE).Bytes(),
).Bytes()

func (n *network) groupAt(x *Node, parties []string) *statedb.Group {
	n.Helper()
	g, err := x.GroupOf(parties, x.Block())
	if err != nil {
		n.Fatal(err)
	}
	return g
}

func (n *network) nextNonce(x *Node, parties []string) uint64 {
	n.Helper()
	next, err := x.GroupNonce(parties, n.account(3), x.Block())
	if err != nil {
		n.Fatal(err)
	}
	return next
}

// relay seals a signed transaction with all checks, and publishes its marker.
func (n *network) relay(x *Node, signed []byte, parties []string) common.Hash {
	n.Helper()
	hash, err := x.deliverNow(n.Context(), &wire.Transaction{From: n.account(0), Nonce: n.nonces[n.account(0)], Signed: signed}, "", parties)
	if err != nil {
		n.Fatal(err)
	}
	return n.public(0, &wire.MarkerAddress, hash).Hash()
}

// signedCounter creates a counter with the next signed transaction of these parties.
func (n *network) signedCounter(x *Node, parties []string) (common.Address, []byte) {
	n.Helper()
	nonce := n.nextNonce(x, parties)
	raw, _ := n.signWith(n.groupAt(x, parties).ChainID, nonce, nil, counter)
	n.relay(x, raw, parties)
	return crypto.CreateAddress(n.account(3), nonce), raw
}

func (n *network) wantWarnings(x *Node, request wire.ChangeRequest, keeps bool, texts ...string) {
	n.Helper()
	plan, err := x.PlanChange(n.Context(), request)
	if err != nil {
		n.Fatal(err)
	}
	all := strings.Join(plan.Group.Warnings, "\n")
	if plan.Group.KeepsChainID != keeps || (all == "") != (len(texts) == 0) ||
		slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
		n.Errorf("got %+v, want %v and %q", plan.Group, keeps, texts)
	}
}

func TestGroupKeepsItsChainIDAndNonces(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C", "D")
	nodes := n.nodes("A", "B", "C", "D")
	a, b, c, d := nodes["A"], nodes["B"], nodes["C"], nodes["D"]
	n.commit(a, b, c, d)
	founded := n.founded(ab)
	contract, creation := n.signedCounter(a, ab)
	mark := program.New().Sstore(1, changes.VerifyMark[:]).Bytes()
	n.private(a, 0, nil, mark, ab...) // contracts of `verify` do not count
	n.private(a, 0, nil, mark, abc...)
	n.commit(a, b, c)
	signedBefore, _ := n.signWith(founded.ChainID, founded.FirstNonce+1, &contract, nil)

	n.wantWarnings(a, adding("C", contract), true)
	n.change(nodes, "A", adding("C", contract))
	call := n.relay(c, signedBefore, abc)
	withOldParties, _ := n.force(a, 0, wire.Transaction{Signed: signedBefore, Parties: ab, Version: wire.Version2})
	replay, _ := n.force(c, 0, wire.Transaction{Signed: creation, Parties: abc})
	block := n.commit(a, b, c, d)
	n.wantReceipt(call, "", a, b, c)
	n.wantReceipt(withOldParties, "not signed for the chain id", a, b)
	n.wantReceipt(replay, "the next nonce", a, b, c)
	n.wantValue(contract, 1, founded.ChainID.Uint64(), a, b, c)
	if g, err := c.GroupWithChainID(t.Context(), founded.ChainID.Uint64(), block); err != nil || !slices.Equal(g.Parties, abc) {
		t.Error(g, err)
	}
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: counter, GroupChain: true, ChainID: founded.ChainID}, "", ab)
	n.wantError(err, "not the group with chain id")

	// All parties leave, so the new party gets the nonces from them.
	n.change(nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"D"}, Remove: abc})
	own := []string{"D"}
	if g := n.groupAt(d, own); g.ChainID.Cmp(founded.ChainID) != 0 || n.nextNonce(d, own) != founded.FirstNonce+2 {
		t.Error(g, n.nextNonce(d, own))
	}
	_, err = c.GroupWithChainID(t.Context(), founded.ChainID.Uint64(), c.Block())
	n.wantError(err, "no party of a private group")
}

func TestChangeNamesTheContractsThatGetAnotherChainID(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	nodes := n.nodes("A", "B", "C")
	a, b, c := nodes["A"], nodes["B"], nodes["C"]
	_, first := n.private(a, 0, nil, box, abc...)
	_, second := n.private(a, 0, nil, box, abc...)
	_, other := n.private(a, 0, nil, box, ab...)
	n.commit(a, b, c)
	n.wantWarnings(a, removing("B", first), false, "another chain id for "+first.String(), "stays with A, B and C for "+second.String())
	n.wantWarnings(a, removing("C", first, second), false, first.String(), second.String(), "A and B have a group already")
	forced := removing("B", first)
	forced.KeepChainID = new(bool)
	*forced.KeepChainID = true
	n.wantWarnings(a, forced, true, "another chain id for "+second.String())

	// C cannot know that A and B have a contract, so they refuse to take its proposal's word for it.
	address, _ := n.propose(c, removing("C", first, second))
	n.commit(a, b, c)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &address, Data: statedb.ExtensionVote(true)}, "", nil)
	n.wantError(err, other.String()+" would get another chain id")

	n.edit("C", func(m *fakeManager) { m.version = wire.Version2 }, a)
	n.wantWarnings(a, removing("B", first, second), false, "upgrade C first")
	_, err = a.PlanChange(t.Context(), forced)
	n.wantError(err, "upgrade C")
}

func TestProposalCannotTakeTheChainIDOfAnotherGroup(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	_, contract := n.private(a, 0, nil, box)
	n.private(b, 1, nil, box, "C")
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"A"}, Add: []string{"B"}, Group: wire.PartiesHash([]string{"B", "C"})}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab})
	inVersion2, _ := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab, Version: wire.Version2})
	n.commit(a, b, c)
	n.wantReceipt(inVersion2, "invalid opcode", a, b) // as in the releases that have only that version
	_, err := b.deliverNow(t.Context(), &wire.Transaction{To: &address, Data: statedb.ExtensionVote(true)}, "", nil)
	n.wantError(err, "claims the chain id of B and C")
}

func TestObjectionBringsTheGroupBack(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	n.commit(a, b)
	contract, _ := n.signedCounter(a, ab)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: ab, Leave: []wire.Departure{{Party: "B", Successor: "", Absent: true}}, Group: wire.PartiesHash(ab)}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab})
	n.commit(a, b)
	n.vote(b, 1, address, statedb.ExtensionVote(false))
	n.commit(a, b)
	if g := n.groupAt(b, ab); g.ChainID.Cmp(n.founded(ab).ChainID) != 0 || n.nextNonce(b, ab) != g.FirstNonce+1 {
		t.Error(g)
	}
}

// TestRandomChangesKeepGroupsApart moves all or some contracts of random groups. After each step, every set of parties is sent
// some of the transactions that have run before, and none may run again.
func TestRandomChangesKeepGroupsApart(t *testing.T) {
	t.Parallel()
	n, chance := newNetwork(t, abc...), rand.New(rand.NewPCG(seed(), 0))
	nodes := n.nodes(abc...)
	all := slices.Collect(maps.Values(nodes))
	sets := [][]string{{"A"}, {"B"}, ab, {"A", "C"}, {"B", "C"}, abc}
	type state struct {
		chainID, next uint64 // a chain id of 0 stands for any that was never used
		contracts     []common.Address
	}
	groups, used, calls := make([]state, len(sets)), map[uint64]bool{}, map[common.Address]uint64{}
	var signed [][]byte
	check := func(x *Node, party string) {
		for i, parties := range sets {
			if !slices.Contains(parties, party) {
				continue
			}
			g, want := n.groupAt(x, parties), &groups[i]
			if want.chainID == 0 && !used[g.ChainID.Uint64()] {
				want.chainID, want.next, used[g.ChainID.Uint64()] = g.ChainID.Uint64(), g.FirstNonce, true
			}
			if g.ChainID.Uint64() != want.chainID || n.nextNonce(x, parties) != want.next {
				t.Fatalf("%s has %+v with nonce %d, want %+v", party, g, n.nextNonce(x, parties), want)
			}
			for _, contract := range want.contracts {
				n.wantValue(contract, 0, calls[contract], x)
			}
		}
	}
	n.commit(all...)
	for step := range 16 {
		for party, x := range nodes {
			check(x, party)
		}
		i, j := chance.IntN(len(sets)), chance.IntN(len(sets))
		for step%4 > 0 && (len(groups[i].contracts) == 0 || i == j) {
			i, j = chance.IntN(len(sets)), chance.IntN(len(sets))
		}
		from, to, proposer := &groups[i], &groups[j], sets[i][0]
		if step%4 == 0 {
			contract, raw := n.signedCounter(nodes[proposer], sets[i])
			from.contracts, from.next, signed = append(from.contracts, contract), from.next+1, append(signed, raw)
		} else {
			count := len(from.contracts) - chance.IntN(min(2, len(from.contracts)))
			keeps := count == len(from.contracts) && len(to.contracts) == 0
			request := wire.ChangeRequest{Contracts: from.contracts[:count], Add: wire.Without(sets[j], sets[i]...), Remove: wire.Without(sets[i], sets[j]...)}
			if staying := wire.Without(sets[i], request.Remove...); len(staying) > 0 {
				proposer = staying[0]
			} else {
				request.KeepChainID = &keeps
			}
			n.change(nodes, proposer, request)
			to.contracts, from.contracts = append(to.contracts, request.Contracts...), slices.Clone(from.contracts[count:])
			if keeps {
				to.chainID, to.next, from.chainID = from.chainID, from.next, 0
			}
			x := nodes[sets[j][chance.IntN(len(sets[j]))]]
			raw, _ := n.signWith(n.groupAt(x, sets[j]).ChainID, to.next, &to.contracts[0], nil)
			n.relay(x, raw, sets[j])
			calls[to.contracts[0]]++
			to.next, signed = to.next+1, append(signed, raw)
		}
		replays := map[common.Hash]*Node{}
		for _, parties := range sets {
			for _, raw := range signed[max(0, len(signed)-3):] {
				tx, _ := n.force(nodes[parties[0]], 1, wire.Transaction{Signed: raw, Parties: parties, Version: wire.Version2})
				replays[tx] = nodes[parties[0]]
			}
		}
		n.commit(all...)
		for tx, x := range replays {
			if receipt := n.receipt(x, tx); receipt.Signed != nil {
				t.Fatalf("step %d: a transaction ran twice: %+v", step, receipt)
			}
		}
	}
	for party, x := range nodes {
		rebuilt := n.running(party)
		n.commit(x, rebuilt)
		check(x, party)
		check(rebuilt, party)
	}
}
