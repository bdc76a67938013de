package private

import (
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// beforeCheckpoint returns a box of A and B, whose group has its secret and no checkpoint yet. Their payloads are slow until finish is
// called, which returns once the group is final. C and D have not upgraded, and are no parties.
func beforeCheckpoint(t *testing.T) (c *consortium, contract common.Address, finish func()) {
	c = newConsortium(newNetwork(t, "A", "B", "C", "D"), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract = c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version, m.withheld = wire.LatestVersion, ab }, a, b)
	}
	c.until("the group is open", func() bool { return a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsOpen() })
	c.commit(c.all()...)
	return c, contract, func() {
		c.restartWithAllPayloads()
		c.untilFinal(c.nodes["A"], c.nodes["B"])
	}
}

// restartWithAllPayloads ends the delay of beforeCheckpoint. The restart ends any attempt at a checkpoint for an earlier block.
func (c *consortium) restartWithAllPayloads() {
	for _, party := range ab {
		c.stops[party]()
	}
	if c.nodes["A"].Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinal() {
		c.Fatal("the scene is wrong, as the group is final already")
	}
	c.deliver("A", "B")
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.withheld = nil })
		c.startWith(party, c.stores[party])
	}
}

// A proposes a change shortly before the checkpoint, and B declines it when the group is final. The outsider D has published the
// markers of a forged offer for the proposal's address, and delivers their payloads afterwards.
func TestOutsiderCannotReplaceAProposalFromBeforeTheCheckpoint(t *testing.T) {
	t.Parallel()
	c, contract, finish := beforeCheckpoint(t)
	a, b := c.nodes["A"], c.nodes["B"]
	change, _ := c.propose(a, removing("B", contract))
	deliver := c.forgeOffer(&wire.Proposal{Contracts: []common.Address{change}, Before: []string{"D"}, Add: []string{"A"}}, wire.Version2)
	offered := a.Block()
	finish()
	a, b = c.nodes["A"], c.nodes["B"]
	if g := a.Ledger.Registry.Standing(wire.PartiesHash(ab)); g.Cutoff < offered {
		t.Fatal("the scene is wrong:", g.Cutoff, offered)
	}
	vote := c.vote(b, 0, change, statedb.ExtensionVote(false))
	block := c.commit(c.all()...)
	settled := c.set(b, 0, contract, 0, 7, "A")
	c.commit(c.all()...)
	served, written := c.receiptText("A", "/", vote), c.receiptText("A", "/", settled)
	if !strings.HasPrefix(served, "0x1 ") || !a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinalAfter(block-1) {
		t.Fatal("the scene is wrong:", served)
	}
	deliver()
	if now, err := a.Receipt(vote, block); err != nil || now.Status != 1 {
		t.Errorf("A has served status 1 for the vote, and now has %+v, %v", now, err)
	}
	if now := c.receiptText("A", "/", settled); now != written {
		t.Errorf("A has served %q for a write of the final group, and now serves %q", written, now)
	}
}

// A user signs a creation and a call. Shortly before the checkpoint only the call's marker gets into a block, and does nothing, as its
// nonce is too high. Once the group is final, both are sent again and succeed. The outsider D then delivers a forged change from
// before the first marker, which raises the user's nonce there.
func TestForgedPastGivesAFinalHashNoOtherReceipt(t *testing.T) {
	t.Parallel()
	c, _, finish := beforeCheckpoint(t)
	a, b := c.nodes["A"], c.nodes["B"]
	g, user := c.groupAt(a, ab), c.account(3)
	contract := crypto.CreateAddress(user, g.FirstNonce)
	creation, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	call, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 5))
	deliver := c.claimForAB(wire.PartiesHash(ab), statedb.AccountNonce{Account: user, Next: g.FirstNonce + 1})
	early := c.sendUnchecked(a, wire.Transaction{Signed: call, Parties: ab})
	sent := c.commit(c.all()...)
	finish()
	a, b = c.nodes["A"], c.nodes["B"]
	if c.wantReceipt(early, "the next nonce", a, b); a.Ledger.Registry.Standing(wire.PartiesHash(ab)).Cutoff < sent {
		t.Fatal("the scene is wrong")
	}
	c.relay(a, creation, ab)
	c.commit(c.all()...)
	c.relay(a, call, ab)
	block := c.commit(c.all()...)
	served := c.receiptText("A", g.Path(), hash)
	if !strings.HasPrefix(served, "0x1 ") || !a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinalAfter(block-1) {
		t.Fatal("the scene is wrong:", served)
	}
	deliver()
	c.wantValue(contract, 0, 5, a, b)
	c.wantSameSuccess(served, g.Path(), hash)
}

// A forged handover can reach two honest parties in different blocks. Their digests of those blocks then differ for good.
func TestCheckpointEndsEarlierDifferences(t *testing.T) {
	t.Parallel()
	c, contract, finish := beforeCheckpoint(t)
	claim := func(block uint64) {
		c.edit("A", func(m *fakeManager) {
			m.digests = append(m.digests, tm.Digest{Contract: contract, Block: block, Digest: common.Hash{1}, Party: "B"})
		})
		c.until("A stops the contract", func() bool { return len(c.nodes["A"].Status().Stopped) == 1 })
	}
	claim(1)
	finish()
	if stopped := c.nodes["A"].Status().Stopped; len(stopped) > 0 {
		t.Error("the final group's contract is still stopped:", stopped)
	}
	claim(c.commit(c.all()...))
}

// The parties void the lost state of their checkpoint, and an old payload then reaches only A.
func TestVoidedCheckpointEndsNoDifference(t *testing.T) {
	t.Parallel()
	c, _, deliver, loseAndVoid := checkpointToLose(t)
	loseAndVoid()
	a, b := c.nodes["A"], c.nodes["B"]
	c.edit("A", func(m *fakeManager) { m.withheld = []string{"B"} })
	deliver()
	c.until("a party stops the contract", func() bool { c.commit(a, b); return len(a.Status().Stopped)+len(b.Status().Stopped) > 0 })
}
