package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// forgeWithoutState has D forge the proposal and some votes of a change without tags. All other parties get the payloads, and no state.
func (c *consortium) forgeWithoutState(proposer string, p *wire.Proposal, forged ...string) common.Address {
	address, parties := c.nextCreation(1), p.Parties()
	c.untagged(proposer, wire.Transaction{Version: wire.Version3, Data: p.Encode(), Parties: parties})()
	for _, voter := range forged {
		c.untagged(voter, wire.Transaction{Version: wire.Version1, To: &address, Data: statedb.ExtensionVote(true), Parties: parties})()
	}
	c.Lock()
	for name, payload := range c.managers["A"].payloads {
		if t := wire.Decode(payload.Payload); t != nil && wire.PartiesHash(t.Parties) == wire.PartiesHash(parties) {
			for _, party := range wire.Without(parties, "A", "D") {
				c.managers[party].take([]byte(name), payload)
			}
		}
	}
	c.Unlock()
	c.commit(c.all()...)
	c.commit(c.all()...)
	return address
}

// denyAndUpgrade denies D, and upgrades all other members.
func (c *consortium) denyAndUpgrade() {
	c.edit("D", hasLeft, c.all()...)
	for _, party := range abc {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	c.commit(c.nodes["A"], c.nodes["B"], c.nodes["C"])
}

// D is no party. Its forged change claims the chain id of A and B, who have no group yet, and its state never comes.
func TestForgedClaimWithoutAStateEndsWithItsSender(t *testing.T) {
	t.Parallel()
	c, _ := finalBesideOldMember(t, []string{"A"})
	a := c.nodes["A"]
	change := c.forgeWithoutState("D", &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(ab)}, "A")
	if state := c.changeAt(a, change).State; state != ledger.ChangeApproved {
		t.Fatal("setup: ", state)
	}
	c.denyAndUpgrade()
	c.awaitTagsOnly(a)
	for _, opener := range ab {
		if err := c.nodes[opener].Open(t.Context(), ab, common.Address{}); err != nil {
			t.Errorf("D is denied, and %s cannot open the group: %v", opener, err)
		}
	}
	write := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Data: box, Gas: 1e6}
	if _, err := a.deliverNow(t.Context(), write, "", []string{"B"}); err != nil {
		t.Error("A cannot send to B: ", err)
	}
}

// D names the honest B as the party that has to send the state. A and B have a contract from an earlier release.
func TestForgedChangeWithAnHonestWitnessEndsWithItsSender(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"B", "D"}, Leave: []wire.Departure{{Party: "D", Successor: "A"}}}
	change := c.forgeWithoutState("D", p, ab...)
	if state := c.changeAt(a, change).State; state != ledger.ChangeApproved {
		t.Fatal("setup: ", state)
	}
	c.denyAndUpgrade()
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Errorf("D is denied, and the change is %s: %v", c.changeAt(a, change).State, err)
	}
	c.untilFinal(a, c.nodes["B"])
	c.awaitTagsOnly(a)
}

// D forges a change in which the honest C gives a contract to A and B. C cannot send it, so the way out is to deny C for a while.
func TestForgedChangeWithoutAStateNamesTheMemberToDeny(t *testing.T) {
	t.Parallel()
	c, _ := finalBesideOldMember(t, []string{"A"})
	a := c.nodes["A"]
	c.edit("B", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"C"}, Add: []string{"B"}, Leave: []wire.Departure{{Party: "C", Successor: "A"}}}
	c.forgeWithoutState("C", p, ab...)
	c.wantError(a.Open(t.Context(), ab, common.Address{}), "never come from C")
	c.edit("C", hasLeft, c.all()...)
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Error(err)
	}
}

// D has forged a complete handover that has no effect, as it names a public contract. A node looks at it again after each start, and
// must not run all later blocks again for that.
func TestHandoverWithoutAnEffectUndoesNoBlock(t *testing.T) {
	t.Parallel()
	c, _ := finalBesideOldMember(t, ab)
	public := c.nextCreation(1)
	c.public(1, nil, box)
	approved := c.commit(c.all()...) + 1
	c.forgeOffer(&wire.Proposal{Contracts: []common.Address{public}, Before: []string{"D"}, Add: []string{"A"}}, wire.Version3)()
	a := c.nodes["A"]
	if known, _ := a.PartyChanges(); len(known) != 1 || known[0].State != ledger.ChangeApproved {
		t.Fatalf("setup: %+v", known)
	}
	c.stops["A"]()
	c.startWith("A", c.stores["A"])
	a = c.nodes["A"]
	a.Revisit(approved)
	c.commit(a)
	c.commit(a)
	if undone := a.Backlog().Rewinds; undone > 0 {
		t.Errorf("A has gone back %d times", undone)
	}
}
