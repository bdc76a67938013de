package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A node checks a motion against its present results. If it signed for a block from before a decision that these rest on, the cheat D
// could publish the motion on a restored chain that has lost that decision.

// wantHandoverOnlyForThePresent has D ask A to sign a handover to A, B and D, for the change's block and for the latest one.
func (c *consortium) wantHandoverOnlyForThePresent(h *statedb.Handover) {
	a, latest := c.nodes["A"], c.commit(c.all()...)
	state, done, _ := a.At(h.Block)
	defer done()
	digest, _, _ := h.Digest(state)
	s := &statedb.Snapshot{State: digest}
	for _, named := range []uint64{h.Block, latest} {
		m := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: named, Change: h.ID(h.Address), Digest: s.Digest()}, abd, nil)
		if err := s.AttachTo(c.Context(), c.managerOf("D"), m, h, state); err != nil {
			c.Fatal("the scene is wrong:", err)
		}
		c.wantSignedOnlyFor(latest, m)
	}
}

func (c *consortium) wantSignedOnlyFor(block uint64, m *wire.Motion) {
	c.Helper()
	c.nodes["A"].NameBlock(c.Context(), m)
	if isSigned := c.signsForD(m, "A"); isSigned != (m.Decision.Block == block) {
		c.Errorf("A should sign only for block %d; it signs for block %d: %v", block, m.Decision.Block, isSigned)
	}
}

// D withholds a write just before the change that adds B, and A and D void it. A handover that named a block from before that vote would
// outlast a restore that loses the vote, and B would then get the state without the write, which A runs after all.
func TestHandoverNamesNoBlockBeforeTheVoidThatItRestsOn(t *testing.T) {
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
		kept = c.delayedRecord(a, func(d *wire.Decision) bool { return d.Proposal == change })
		paid = c.withheldWrite(contract)
		c.takeAway("D")
		delete(c.stores, "D")
		c.commit(a, b)
	})
	c.publishRecord(t.Context(), kept, common.Address{})
	c.commit(a, b)
	c.wantHeld(contract, a)

	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.void(a)
	c.castByD(*offer.Motion, 1)
	c.commit(a, b)
	c.until("A is free", func() bool { return len(a.CurrentHolds()) == 0 })
	c.wantReceipt(paid, ledger.ReasonVoided, a)

	p := a.ProposalAt(&change)
	decided, _ := a.Ledger.Registry.Change(p.ID(change))
	h := &statedb.Handover{Proposal: p, Address: change, Block: decided.At.Block()}
	c.wantHandoverOnlyForThePresent(h)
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
	c.wantHandoverOnlyForThePresent(h)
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
		c.wantSignedOnlyFor(latest, a.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: named}, ad, nil))
	}
}
