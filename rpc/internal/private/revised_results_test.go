package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A node checks a motion against its present results. If it signed for a block from before a decision that these rest on, the cheat D
// could publish the motion on a restored chain that has lost that decision.

// wantHandoverOnlyForThePresent has D ask A to sign a handover to A, B and D, for the change's block, another past one, and the latest.
func (c *consortium) wantHandoverOnlyForThePresent(h *statedb.Handover, earlier uint64) {
	a, latest := c.nodes["A"], c.commit(c.all()...)
	state, done, _ := a.At(h.Block)
	defer done()
	digest, _, _ := h.Digest(state)
	s := &statedb.Snapshot{State: digest}
	for _, named := range []uint64{h.Block, earlier, latest} {
		m := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: named, Change: h.ID(h.Address), Digest: s.Digest()}, abd, nil)
		if err := s.AttachTo(c.Context(), c.managerOf("D"), m, h, state); err != nil {
			c.Fatal("the scene is wrong:", err)
		}
		c.wantSignedOnlyFor(latest, m, "A")
	}
}

func (c *consortium) wantSignedOnlyFor(block uint64, m *wire.Motion, party string) {
	c.Helper()
	c.nodes["A"].NameBlock(c.Context(), m)
	if isSigned := c.signsForD(m, party); isSigned != (m.Decision.Block == block) {
		c.Errorf("%s should sign only for block %d; it signs for block %d: %v", party, block, m.Decision.Block, isSigned)
	}
}

// D withholds a write just before the change that adds B, and A votes to void it. A handover that named a block from before the end of
// that vote would outlast a restore that loses the end. The vote could then end the other way, and B would get another state than A has.
func TestHandoverNamesNoBlockBeforeTheEndOfAVote(t *testing.T) {
	t.Parallel()
	t.Run("void", func(t *testing.T) { testHandoverAfterAVote(t, ledger.ReasonVoided) })
	t.Run("withdrawal", func(t *testing.T) { testHandoverAfterAVote(t, "") })
}

func testHandoverAfterAVote(t *testing.T, reason string) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	change, _ := c.propose(a, adding("B", contract))
	c.commit(c.all()...)
	var kept []byte
	var paid common.Hash
	c.delaying(func() {
		c.vote(b, 0, change, statedb.ExtensionVote(true))
		c.vote(d, 0, change, statedb.ExtensionVote(true))
		c.commit(c.all()...)
		kept = c.keptChange(change)
		paid = c.withheldWrite(contract)
		c.takeAway("D")
		delete(c.stores, "D")
		c.commit(a, b)
	})
	c.publishRecord(kept)
	c.commit(a, b)
	c.wantHeld(contract, a)

	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.void(a)
	whileOpen := c.commit(a, b)
	if reason == ledger.ReasonVoided {
		c.castByD(*offer.Motion, 1)
	} else {
		c.deliver("D", "A")
	}
	c.until("A is free", func() bool { c.commit(a, b); return len(a.CurrentHolds()) == 0 })
	c.wantReceipt(paid, reason, a)

	p := a.ProposalAt(&change)
	decided, _ := a.Ledger.Registry.Change(p.ID(change))
	c.wantHandoverOnlyForThePresent(&statedb.Handover{Proposal: p, Address: change, Block: decided.At.Block()}, whileOpen)
}

// A transaction of A and D reads a contract that D is handing to a wider group, and writes to a deal, to which B is then added.
func TestHandoverNamesNoBlockBeforeThatOfAWiderGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, prices := c.private(d, 0, nil, box)
	_, deal := c.private(a, 0, nil, box, "D")
	c.private(a, 0, nil, box, "B", "D")
	c.commit(c.all()...)
	var saved uint64
	var paid common.Hash
	c.delaying(func() {
		second := c.keptRecord("A", wire.ChangeRequest{Contracts: []common.Address{deal}, Add: []string{"B"}, KeepChainID: new(bool)})
		first := c.keptRecord("D", wire.ChangeRequest{Contracts: []common.Address{prices}, Add: ab, KeepChainID: new(bool)})
		c.public(1, &wire.MarkerAddress, first)
		c.commit(c.all()...)
		wider := c.signedHandover()
		c.takeAway("D")
		delete(c.stores, "D")
		paid, _ = c.private(a, 0, nil, summing(prices, deal, 7), "D")
		c.commit(a, b)
		c.public(1, &wire.MarkerAddress, second)
		saved = c.commit(a, b)
		c.wantHeld(deal, a)
		c.public(1, &wire.MarkerAddress, wider)
		c.commit(a, b)
	})
	change := a.Ledger.Registry.ChangesFrom(saved)[0].Content()
	c.untilState(a, change.Proposal, ledger.ChangeDone)
	c.wantReceipt(paid, "", a)

	h := &statedb.Handover{Proposal: a.ProposalAt(&change.Proposal), Address: change.Proposal, Block: saved}
	c.wantHandoverOnlyForThePresent(h, saved)
}

// D hands a contract to A and B with the chain id of A and D. It keeps that handover, and ends the change as void.
func TestOpeningNamesNoBlockBeforeTheEndOfAClaim(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A", "B")
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("the scene is wrong:", err)
	}
	c.claimOn("D", wire.PartiesHash(ad))
	request := withChainID(replacing("D", "A", contract))
	request.Add = []string{"B"}
	c.keepHandover("D", request)
	delete(c.stores, "D")
	saved := c.commit(a, b)
	claim := a.Ledger.Registry.ChangesFrom(0)[0].Content()

	end := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: saved, Change: claim.Change}, abd, nil)
	if a.NameBlock(t.Context(), end); !c.signsForD(end, ab...) {
		t.Fatal("the scene is wrong")
	}
	c.signedBy(end, abd...)
	c.untilState(a, claim.Proposal, ledger.ChangeVoid)
	latest := c.commit(a, b)
	for _, named := range []uint64{saved, latest} {
		c.wantSignedOnlyFor(latest, a.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: named}, ad, nil), "A")
	}
}

// B takes A's place in a contract of A and D. Its node would have to pause a group that it does not know.
func TestChangeNamesNoBlockBeforeTheOpeningOfItsNewParties(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, bd := c.nodes["A"], c.nodes["B"], []string{"B", "D"}
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	change, _ := c.propose(c.nodes["D"], withChainID(replacing("A", "B", contract)))
	c.commit(c.all()...)
	c.takeAway("D")
	delete(c.stores, "D")
	c.vote(a, 0, change, statedb.ExtensionVote(true))
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	saved := c.commit(a, b)

	opening := a.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: a.Block()}, bd, nil)
	if a.NameBlock(t.Context(), opening); !c.signsForD(opening, "B") {
		t.Fatal("the scene is wrong")
	}
	c.signedBy(opening, bd...)
	latest := c.commit(a, b)

	p := a.ProposalAt(&change)
	for _, named := range []uint64{saved, latest} {
		apply := a.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: named, Proposal: change, Change: p.ID(change)}, abd, nil)
		apply.SetFlag(wire.FlagBefore, ad)
		apply.SetFlag(wire.FlagAfter, bd)
		apply.Decision.Attachment, _ = statedb.Attach(t.Context(), c.managerOf("D"), abd, p.Encode())
		c.wantSignedOnlyFor(latest, apply, "B")
	}
}

// D's offer to A claims the chain id of C and D, who add A with that id too. The offer then ends as void.
func TestNewPartyNamesNoBlockBeforeTheEndOfAClaim(t *testing.T) {
	t.Parallel()
	cd := []string{"C", "D"}
	c := newConsortium(newNetwork(t, acd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, x, d := c.nodes["A"], c.nodes["C"], c.nodes["D"]
	_, offered := c.private(d, 0, nil, box)
	_, contract := c.private(x, 0, nil, box, "D")
	for _, parties := range [][]string{ad, acd} {
		if err := a.Open(t.Context(), parties, common.Address{}); err != nil {
			t.Fatal("the scene is wrong:", err)
		}
	}
	c.commit(c.all()...)
	sign := func(m *wire.Motion, signers ...string) bool {
		a.NameBlock(t.Context(), m)
		return c.signsForD(m, signers...)
	}
	var second []byte
	claim := common.Address{}
	c.delaying(func() {
		second = c.keptRecord("C", withChainID(adding("A", contract)))
		claim = crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
		p := &wire.Proposal{Contracts: []common.Address{offered}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(cd), IsTagged: true}
		c.sendUnchecked(d, wire.Transaction{Data: p.Encode(), Parties: ad})
		c.commit(c.all()...)
		c.takeAway("D")
	})
	ofD, err := ledger.OpenLedger(c.stores["D"], nil) // for the state of its real contract
	if err != nil {
		t.Fatal(err)
	}
	defer ofD.CloseStores()
	delete(c.stores, "D")
	c.vote(a, 0, claim, statedb.ExtensionVote(true))
	p := a.ProposalAt(&claim)
	first := a.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: c.commit(a, x), Proposal: claim, Change: p.ID(claim)}, ad, nil)
	first.SetFlag(wire.FlagBefore, p.Before)
	first.SetFlag(wire.FlagAfter, ad)
	if first.Decision.Attachment, _ = statedb.Attach(t.Context(), c.managerOf("D"), ad, p.Encode()); !sign(first, "A") {
		t.Fatal("the scene is wrong")
	}
	c.signedBy(first, ad...)
	c.public(1, &wire.MarkerAddress, second)
	saved := c.commit(a, x)

	handover := func(h *statedb.Handover, state *statedb.State, digest common.Hash) *wire.Motion {
		s := &statedb.Snapshot{State: digest}
		m := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: saved, Change: h.ID(h.Address), Digest: s.Digest()}, h.After(), nil)
		if err := s.AttachTo(t.Context(), c.managerOf("D"), m, h, state); err != nil {
			t.Fatal("the scene is wrong:", err)
		}
		return m
	}
	h, state, expected := &statedb.Handover{Proposal: p, Address: claim}, storedState(ofD.Store, saved), emptyState()
	account, code, _ := state.ContractWithCode(offered)
	h.EachPayload(state, func(parts any) error {
		for _, part := range parts.([]*statedb.StatePart) {
			expected.AddPart(part, wire.PartiesHash(ad))
		}
		return nil
	})
	kept := handover(h, state, (&statedb.Takeover{Handover: *h}).DigestOf(expected))
	if account == nil || len(code) == 0 || !sign(kept, "A") {
		t.Fatal("the scene is wrong")
	}
	address := x.Ledger.Registry.ChangesFrom(0)[0].Content().Proposal
	h = &statedb.Handover{Proposal: x.ProposalAt(&address), Address: address, Block: saved}
	state, done, _ := x.At(saved)
	digest, _, _ := h.Digest(state)
	genuine := handover(h, state, digest)
	done()
	end := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: saved, Change: p.ID(claim)}, ad, nil)
	if sign(genuine, "A") || !sign(end, "A") { // without a restore, the handovers take turns
		t.Fatal("the scene is wrong")
	}
	c.signedBy(end, ad...)
	c.untilState(a, claim, ledger.ChangeVoid)
	latest := c.commit(a, x)
	for _, genuine.Decision.Block = range []uint64{saved, latest} {
		c.wantSignedOnlyFor(latest, genuine, "A")
	}
}
