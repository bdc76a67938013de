package private

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Isolation: each group has its own chain id and nonces. See also testdata/isolation/chain_ids.

func (n *network) wantWarnings(x *Node, request wire.ChangeRequest, keeps bool, texts ...string) {
	n.Helper()
	plan, err := x.PlanChange(n.Context(), request)
	n.must(err)
	all := strings.Join(plan.Group.Warnings, "\n")
	if plan.Group.KeepsChainID != keeps || (all == "") != (len(texts) == 0) ||
		slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
		n.Errorf("got %+v, want %v and %q", plan.Group, keeps, texts)
	}
}

func TestGroupKeepsItsChainIDAndNonces(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C", "D")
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
		withOldParties, _ := n.force(a, 0, wire.Transaction{Signed: signedBefore, Parties: ab, Version: oldestSigned(version)})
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
	})
}

func TestChangeNamesTheContractsThatGetAnotherChainID(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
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
		if version == wire.Version3 { // a final group takes no change at all then
			n.wantWarnings(a, removing("B", first, second), false, "upgrade C first")
		}
		_, err = a.PlanChange(t.Context(), forced)
		n.wantError(err, "upgrade C")
	})
}

func TestProposalCannotTakeTheChainIDOfAnotherGroup(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
		a, b, c := n.running("A"), n.running("B"), n.running("C")
		_, contract := n.private(a, 0, nil, box)
		n.private(b, 1, nil, box, "C")
		p := &wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"A"}, Add: []string{"B"}, Group: wire.PartiesHash([]string{"B", "C"})}
		p.IsTagged = version == wire.LatestVersion
		_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab})
		n.commit(a, b, c)
		if version == wire.Version3 {
			inVersion2, _ := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab, Version: wire.Version2})
			n.commit(a, b, c)
			n.wantReceipt(inVersion2, "invalid opcode", a, b) // as in the releases that have only that version
		}
		_, err := b.deliverNow(t.Context(), &wire.Transaction{To: &address, Data: statedb.ExtensionVote(true)}, "", nil)
		n.wantError(err, "claims the chain id of B and C")
	})
}

// D has once claimed the chain id of A and C, so A signs their opening only for a block that has all its decisions. One of them lands
// while C's request is on its way. C cannot know that, and its user's first transaction must not fail for it.
func TestOpeningSurvivesADecisionThatOvertakesIt(t *testing.T) {
	t.Parallel()
	c, a := withEndedClaim(t)
	c.edit("A", func(m *fakeManager) { m.isSlow = true })
	opened := make(chan error, 1)
	go func() { opened <- c.nodes["C"].Open(t.Context(), ac, common.Address{}) }()
	c.until("C has asked", func() bool {
		c.Lock()
		defer c.Unlock()
		return slices.ContainsFunc(c.managers["A"].messages, func(m tm.Message) bool { return m.From == "C" })
	})
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal(err)
	}
	c.edit("A", func(m *fakeManager) { m.isSlow = false })
	if err := <-opened; err != nil {
		t.Fatal(err)
	}
}

// D refuses each opening as overtaken. A asks a few times, and then gives its user that refusal.
func TestVoterCannotRestartAnOpeningForEver(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ad...), 0)
	c.takeAway("D")
	opened, asked := make(chan error, 1), map[string]bool{}
	go func() { opened <- c.nodes["A"].Open(t.Context(), ad, common.Address{}) }()
	c.until("A has given up", func() bool {
		c.edit("A", func(m *fakeManager) {
			for _, each := range c.managers["D"].messages {
				var request changes.ConsentMessage
				json.Unmarshal(each.Body, &request)
				body, _ := json.Marshal(changes.ConsentMessage{ID: request.ID, Refusal: "too old", Recent: 1})
				m.messages, asked[request.ID] = append(m.messages, tm.Message{From: "D", Body: body}), true
			}
			c.managers["D"].messages = nil
		})
		return len(opened) > 0
	})
	if c.wantError(<-opened, "too old"); len(asked) != 4 {
		t.Errorf("A has asked %d times", len(asked))
	}
}

// withEndedClaim has D give A and D the chain id of A and C, and then another id. A and C have not opened their group.
func withEndedClaim(t *testing.T) (c *consortium, a *Node) {
	c, a, _, _ = finalBoxes(t)
	for i, origin := range []common.Hash{wire.PartiesHash(ac), {5}} {
		change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7, byte(i)}}, Add: []string{"A"}, Group: origin})
		if err := c.handOverInvented(change); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	return c, a
}

// B adds A to a contract, with the chain id. Before the handover, an outsider opens a group with A that has the same range of nonces.
func TestOutsiderBlocksNoHandoverByOpeningAGroup(t *testing.T) {
	t.Parallel()
	chainID := newNetwork(t).config.ChainID
	firstNonce := func(parties ...string) uint64 {
		hash := wire.PartiesHash(parties)
		return statedb.Lineage{Parties: hash, Origin: hash}.FirstNonce(chainID)
	}
	// The outsider would search for its own key. It is quicker to search for both.
	owners, owner, outsider := map[uint64]string{}, "", ""
	for i := range 30_000 {
		name := fmt.Sprintf("B%06d", i)
		owners[firstNonce(name)] = name
	}
	for i := 0; owner == ""; i++ {
		outsider = fmt.Sprintf("D%06d", i)
		owner = owners[firstNonce("A", outsider)]
	}
	c := newConsortium(newNetwork(t, "A", owner, outsider), 0)
	_, contract := c.private(c.nodes[owner], 0, nil, box)
	c.private(c.nodes["A"], 0, nil, box, owner)
	c.commit(c.all()...)
	var record []byte
	c.delaying(func() {
		record = c.keptRecord(owner, withChainID(adding("A", contract)))
		c.takeAway(owner) // for a moment
	})
	c.public(1, &wire.MarkerAddress, record)
	c.commit(c.all()...)
	c.private(c.nodes[outsider], 0, nil, box, "A")
	c.commit(c.all()...)
	c.startWith(owner, c.stores[owner])
	c.backUp("A") // the restart ends the wait for the record that was kept
	c.until("A has the contract", c.has(c.nodes["A"], contract))
}

// keptRecord has the parties approve a change. It returns the signed record, which delaying keeps off the chain. A cheat gets the same
// by asking the others for their signatures, and answering no request itself.
func (c *consortium) keptRecord(proposer string, request wire.ChangeRequest) (kept []byte) {
	x := c.nodes[proposer]
	address, plan := c.propose(x, request)
	c.commit(c.all()...)
	for _, voter := range wire.Without(plan.Voters, proposer) {
		c.vote(c.nodes[voter], 0, address, statedb.ExtensionVote(true))
	}
	c.commit(c.all()...)
	return c.keptChange(address)
}
