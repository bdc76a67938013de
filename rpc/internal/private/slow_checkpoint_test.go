package private

import (
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// offerByOutsider has D publish the markers of a forged offer to A, and open a group with A, which gets no checkpoint. D's own node is
// stopped, and the test stands in for it. deliver gives A the forged payloads.
func (c *consortium) offerByOutsider(p *wire.Proposal, version int) (d *Node, deliver func()) {
	a, d, address := c.nodes["A"], c.nodes["D"], c.nextCreation(1)
	propose := c.untagged("D", wire.Transaction{Version: version, Data: p.Encode(), Parties: ad})
	vote := c.untagged("A", wire.Transaction{Version: wire.Version1, To: &address, Data: statedb.ExtensionVote(true), Parties: ad})
	c.handOverUntagged(statedb.Handover{Proposal: p, Address: address, Block: c.commit(c.all()...)})
	c.stops["D"]()
	delete(c.nodes, "D")
	opening := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: c.commit(c.all()...)}, ad, nil)
	if err := a.NameBlock(c.Context(), opening); err != nil || !c.signsForD(opening, "A") {
		c.Fatal("the scene is wrong:", err)
	}
	c.signedBy(opening, "A", "D")
	c.commit(c.all()...)
	return d, func() {
		propose()
		vote()
		c.untilRead("A")
		c.commit(c.all()...)
		c.commit(c.all()...)
	}
}

// whileCheckpointIsInPool ends the scene of beforeCheckpoint. It calls a function after A and B have signed their checkpoint, and
// before its record is in a block.
func (c *consortium) whileCheckpointIsInPool(meanwhile func()) {
	var record []byte
	c.delaying(func() {
		c.restartWithAllPayloads()
		head := c.commit(c.all()...) - 1
		record = c.delayedRecord(func(d *wire.Decision) bool { return d.Kind == wire.Checkpoint && d.Block >= head })
		meanwhile()
	})
	c.publishRecord(record)
	c.commit(c.all()...)
	c.commit(c.all()...)
}

// wantFinalWriteLasts serves a write of the final group of A and B, and compares it after D's last step.
func (c *consortium) wantFinalWriteLasts(contract common.Address, cheat func()) {
	a, b := c.nodes["A"], c.nodes["B"]
	paid := c.set(b, 0, contract, 0, 7, "A")
	block := c.commit(c.all()...)
	c.until("the write is served", func() bool { return strings.HasPrefix(c.receiptText("A", "/", paid), "0x1 ") })
	served := c.receiptText("A", "/", paid)
	if !a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinalAfter(block - 1) {
		c.Fatal("the scene is wrong")
	}
	cheat()
	c.commit(c.all()...)
	c.commit(c.all()...)
	if now, err := a.Receipt(paid, block); err != nil || now == nil || now.Status != 1 {
		c.Errorf("A has served status 1 for a write of the final group, and now has %+v, %v", now, err)
	}
	if now := c.receiptText("A", "/", paid); now != served {
		c.Errorf("A has served %q, and now serves %q", served, now)
	}
}

// While the checkpoint of A and B is on its way, the outsider D delivers a forged offer of their contract's address to A, and has A
// sign the checkpoint of A and D, which it keeps. The first checkpoint gives the contract back. D publishes its own one much later.
func TestKeptCheckpointReplacesNoFinalContract(t *testing.T) {
	t.Parallel()
	c, contract, _ := beforeCheckpoint(t)
	d, deliver := c.offerByOutsider(&wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"D"}, Add: []string{"A"}}, wire.Version2)
	var kept *wire.Motion
	c.whileCheckpointIsInPool(func() {
		deliver()
		a := c.nodes["A"]
		state, done := a.LatestState() // D has made up all of it
		defer done()
		s, err := a.SnapshotOfGroup(ad, state.Block)
		if err != nil || len(s.Contracts) != 1 {
			t.Fatal("the scene is wrong:", s, err)
		}
		kept = a.NewMotion(wire.Decision{Kind: wire.Checkpoint, Block: state.Block, Digest: s.Digest()}, ad, nil)
		a.NameBlock(t.Context(), kept)
		if err := s.AttachTo(t.Context(), d.Manager, kept, s.Staying(ad), state); err != nil || !c.signsForD(kept, "A") {
			t.Fatal("the scene is wrong:", err)
		}
	})
	c.wantFinalWriteLasts(contract, func() { c.signedBy(kept, "A", "D") })
}

// D's user has created a contract of A and B. While their checkpoint is on its way, D sends a tagged proposal to the group of A and D,
// which that user has signed with the creation's chain id and nonce. It does nothing, until D delivers a forged claim of that id.
func TestProposalErasesNoContractOfACheckpoint(t *testing.T) {
	t.Parallel()
	c, _, _ := beforeCheckpoint(t)
	g := c.groupAt(c.nodes["A"], ab)
	creation, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	c.relay(c.nodes["A"], creation, ab)
	c.commit(c.all()...)
	claim := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(ab)}
	d, deliver := c.offerByOutsider(claim, wire.Version3)
	c.whileCheckpointIsInPool(func() {
		p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: ad, Leave: []wire.Departure{{Party: "D"}}, IsTagged: true}
		signed, _ := c.signWith(g.ChainID, g.FirstNonce, nil, p.Encode())
		from := c.account(1)
		text, _ := (&wire.Transaction{Version: wire.Version4, From: from, Parties: ad, Signed: signed}).Encode()
		hash, err := d.Manager.Send(t.Context(), text, "D", []string{"A"}, true)
		if err != nil {
			t.Fatal(err)
		}
		secret := c.nodes["A"].Ledger.Registry.Standing(wire.PartiesHash(ad)).Key // D has it as a party
		c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, from, c.nonces[from])))
		c.commit(c.all()...)
	})
	c.wantFinalWriteLasts(crypto.CreateAddress(c.account(3), g.FirstNonce), deliver)
}
