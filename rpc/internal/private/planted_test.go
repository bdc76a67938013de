package private

import (
	"crypto/sha512"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// plantedChild returns a final factory of A and B. D has not upgraded, and is no party of it. It forges A's approval of an
// extension, which A's manager takes as A's own because version 1 has no signatures. Once D delivers that, A has a contract of A and
// D at the address of the factory's first child.
func plantedChild(t *testing.T) (c *consortium, factory common.Address, deliver func()) {
	c = newConsortium(newNetwork(t, abd...), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	// The factory reverts unless it can create a child.
	_, factory = c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.PUSH0, vm.CREATE, vm.PUSH1, 10, vm.JUMPI, vm.PUSH0, vm.PUSH0, vm.REVERT, vm.JUMPDEST), "B")
	c.commit(a, b, d)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b)
	}
	c.untilFinal(a, b)
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })

	child, account := crypto.CreateAddress(factory, 1), c.account(1)
	request := wire.ExtensionRequest(child, "A", account)
	var extension common.Address
	c.withholding("D", ab, func() {
		_, extension = c.force(d, 1, wire.Transaction{Version: wire.Version1, Data: request, Parties: ad})
	})
	vote, _ := (&wire.Transaction{
		Version: wire.Version1, From: account, Nonce: c.nonces[account], To: &extension, Data: statedb.ExtensionVote(true), Gas: 1e6, Parties: ad,
	}).Encode()
	voteHash := sha512.Sum512(vote)
	c.public(1, &wire.MarkerAddress, voteHash[:])
	planted := c.commit(c.all()...)
	return c, factory, func() {
		h := statedb.Handover{Proposal: wire.DecodeProposal(request, ad), Address: extension}
		part, invented := statedb.StatePart{Contract: child, Nonce: 1, Code: []byte{0}}, emptyState()
		invented.AddPart(&part, wire.PartiesHash(ad))
		stated := statedb.Statement{Block: planted, Digest: (&statedb.Takeover{Handover: h}).DigestOf(invented), Parts: 1}
		for number, content := range []any{stated, &part} {
			text, _ := rlp.EncodeToBytes(content)
			if err := d.Manager.SendLabelled(t.Context(), text, "D", []string{"A"}, h.Label(uint64(number))); err != nil {
				t.Fatal(err)
			}
		}
		c.deliver("D", "A")
		c.edit("A", func(m *fakeManager) { m.take(voteHash[:], &tm.Payload{Payload: vote, Sender: "A"}) })
		c.untilRead("A")
	}
}

// wantChildLasts has the factory create its child, and checks that the result is the same after the cheat's next move.
func (c *consortium) wantChildLasts(factory common.Address, cheat func()) {
	c.Helper()
	a, b := c.nodes["A"], c.nodes["B"]
	settled, _ := c.private(b, 0, &factory, []byte{1}, "A")
	block := c.commit(a, b)
	c.wantReceipt(settled, "", a, b)
	if c.receipt(a, settled).Group != wire.PartiesHash(ab) || c.Failed() {
		c.Fatal("the scene is wrong")
	}
	cheat()
	c.commit(a, b)
	c.commit(a, b)
	if now, err := a.Receipt(settled, block); err != nil || now.Status != 1 {
		c.Errorf("A has served status 1, and now has %d (%s), %v", now.Status, now.Reason, err)
	}
	if _, err := a.servedReceipt(settled); err != nil {
		c.Errorf("an outsider has stopped the group: %v", err)
	}
}

func TestForgedUntaggedApprovalCannotStopAFinalGroup(t *testing.T) {
	t.Parallel()
	c, factory, deliver := plantedChild(t)
	c.wantChildLasts(factory, deliver)
}

// D upgrades, has A's node sign a checkpoint with the planted contract, and publishes it only after the child was created.
func TestKeptCheckpointChangesNoResultOfAnotherGroup(t *testing.T) {
	t.Parallel()
	c, factory, deliver := plantedChild(t)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	deliver()
	c.until("the contract is planted", func() bool { return a.IsPrivate(crypto.CreateAddress(factory, 1)) })

	// D's own node runs unchanged software here, so the test stands in for D's part of the two decisions.
	c.edit("D", func(m *fakeManager) { m.version = wire.LatestVersion }, a, b, d)
	opening := d.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: c.commit(a, b, d)}, ad, nil)
	d.NameBlock(t.Context(), opening)
	if _, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: "1", Content: opening.Decision.Encode(), Parties: ad}); err == nil {
		c.signedBy(opening, "A", "D")
	} else if !a.Ledger.Registry.Standing(wire.PartiesHash(ad)).WasOpened() {
		t.Fatal(err)
	}
	block := c.commit(a, b, d)
	s, err := a.SnapshotOfGroup(ad, block) // D has made up all of it
	if err != nil {
		t.Fatal(err)
	}
	state, done := a.LatestState()
	defer done()
	checkpoint := d.NewMotion(wire.Decision{Kind: wire.Checkpoint, Block: block, Digest: s.Digest()}, ad, nil)
	d.NameBlock(t.Context(), checkpoint)
	if err := s.AttachTo(t.Context(), d.Manager, checkpoint, s.Staying(ad), state); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: "2", Content: checkpoint.Decision.Encode(), Parties: ad}); err != nil {
		t.Fatal(err)
	}
	c.commit(a, b)
	c.force(d, 1, wire.Transaction{Data: box, Parties: ad}) // so that the checkpoint makes A run the later blocks again
	c.commit(a, b)
	c.wantChildLasts(factory, func() { c.signedBy(checkpoint, "A", "D") })
}
