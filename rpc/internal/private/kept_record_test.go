package private

import (
	"encoding/json"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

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

// D keeps the record of its own approved removal. B then leaves the contract, and is added again. D puts both records into one block.
func TestSecondChangeOfAContractInABlockIsVoid(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	contract := c.contracts[1]
	c.private(a, 0, nil, box, "D") // so that the remaining parties are a final group already
	c.commit(c.all()...)
	keep := func(request wire.ChangeRequest) []byte {
		request.KeepChainID = new(bool)
		return c.keptRecord("D", request)
	}
	var old, back []byte
	c.delaying(func() {
		old = keep(removing("D", contract))
		c.public(1, &wire.MarkerAddress, keep(removing("B", contract)))
		c.commit(c.all()...)
		back = keep(adding("B", contract))
		c.takeAway("D")
	})
	c.public(1, &wire.MarkerAddress, back)
	c.public(1, &wire.MarkerAddress, old)
	c.commit(c.all()...)

	c.edit("D", hasLeft, c.all()...)
	c.backUp("A") // the restarts end the requests to D
	c.backUp("B")
	a, b := c.nodes["A"], c.nodes["B"]
	c.until("B has the contract", func() bool { c.commit(a, b); return b.KnowsAllContracts() })
	for _, x := range []*Node{a, b} {
		c.wantParties(x, contract, abd...)
	}
	c.change(c.nodes, "A", removing("D", contract))
	c.set(a, 0, contract, 0, 5, ab...)
	c.commit(a, b)
	c.wantValue(contract, 0, 5, a, b)
}

// B leaves a contract of A, B and D, and the chain id moves. D pauses both groups before it publishes the change. It then ends a vote
// alone in its group with A, which reaches up to the change.
func TestNodeJoinsNoVoteAgainstAChangeThatTheLeavingPartyApplies(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract, group := c.contracts[1], wire.PartiesHash(ad)
	if _, err := a.KeyFor(t.Context(), &wire.Transaction{Parties: ad}); err != nil { // opens the group, as the change would
		t.Fatal(err)
	}
	c.commit(c.all()...)
	c.delaying(func() {
		record := c.keptRecord("A", removing("B", contract))
		c.holdByMarker(ad)
		c.withheldWrite(contract)
		c.commit(c.all()...)
		c.public(1, &wire.MarkerAddress, record)
		c.commit(c.all()...)
	})
	first := a.CurrentHolds()[group].At
	span := wire.Span{First: first, Last: a.Ledger.Registry.NextChange(ad, first)}
	c.castByD(*d.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: d.Block(), Span: span}, ad, []string{"A"}), 1)
	c.commit(c.all()...)
	offer, _ := a.Offer(group)
	if _, err := a.Void(t.Context(), offer.ID, true); err != nil {
		t.Fatal(err)
	}
	c.castByD(*offer.Motion, 2)
	c.deliver("D", "A")
	c.deliver("D", "B")
	c.untilFree(a, b)
	c.wantParties(a, contract, ad...)
	c.wantParties(b, contract, ad...)
}

// Two changes of a contract of A and B are approved at once, and the first takes the chain id along. Nobody cheats.
func TestApprovedChangeThatAnotherHasOvertakenEnds(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]wire.ChangeRequest{
		"without a new party": {Remove: []string{"B"}},
		"another new party":   {Add: []string{"D"}},
		"the same new party":  {Add: []string{"C"}, Remove: []string{"B"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
			a := c.nodes["A"]
			_, contract := c.private(a, 0, nil, box, "B")
			c.private(a, 0, nil, box, "B", "C") // opens the groups that the changes need
			c.private(a, 0, nil, box, "B", "D")
			c.commit(c.all()...)
			first := withChainID(adding("C", contract))
			second.Contracts = first.Contracts
			var late common.Address
			var plan *changes.Plan
			c.delaying(func() {
				record := c.keptRecord("A", first)
				late, plan = c.propose(a, second)
				c.commit(c.all()...)
				for _, voter := range wire.Without(plan.Voters, "A") {
					c.vote(c.nodes[voter], 0, late, statedb.ExtensionVote(true))
				}
				c.public(1, &wire.MarkerAddress, record)
				c.commit(c.all()...)
			})
			for _, voter := range plan.Voters {
				x := c.nodes[voter]
				c.until("the change is void on "+voter, func() bool {
					c.commit(c.all()...)
					return c.changeAt(x, late).State == ledger.ChangeVoid && len(x.ChangeTasks()) == 0
				})
			}
			c.wantParties(a, contract, abc...)

			c.change(c.nodes, "A", removing("C", contract)) // the contract has its former parties again
			if state := c.changeAt(a, late).State; state != ledger.ChangeVoid {
				t.Errorf("the change was void, and is %s", state)
			}
		})
	}
}

// A and B approve adding D, and B then leaves the contract. While B is down, D approves, and A adds D again. Nobody cheats.
func TestOvertakenChangeEndsThoughTheNewPartyMissedTheOther(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.private(a, 0, nil, box, "B", "D") // so that the chain id stays
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	late, _ := c.propose(a, adding("D", contract))
	c.commit(c.all()...)
	c.vote(c.nodes["B"], 0, late, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("B", contract))
	c.takeAway("B")
	c.vote(c.nodes["D"], 0, late, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.change(c.nodes, "A", adding("D", contract))
	c.startWith("B", c.stores["B"])
	c.backUp("A") // the restarts end the requests to B
	c.backUp("D")
	c.untilState(c.nodes["D"], late, ledger.ChangeVoid)
}

// B takes A's place in a contract of A and D, with the chain id. D pauses A before it publishes the change, and hands the contract over.
// It then ends a vote alone that reaches up to the change, which A must not join.
func TestLeavingPartyJoinsNoVoteAgainstAHandedOverChange(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "D").upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	bd, group := []string{"B", "D"}, wire.PartiesHash(ad)
	_, contract := c.private(a, 0, nil, box, "D")
	if err := b.Open(t.Context(), bd, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.private(a, 0, nil, box, "B", "D")
	c.commit(c.all()...)
	request := withChainID(replacing("A", "B", contract))
	var record []byte
	c.delaying(func() { record = c.keptRecord("A", request) })
	c.edit("D", func(m *fakeManager) { m.isCutOff = true }) // no digests
	c.taggedWrite(d, ad, common.Address{9}, nil)
	c.commit(c.all()...)
	c.edit("D", func(m *fakeManager) { m.isCutOff = false })
	c.withholding("D", []string{"A"}, func() {
		c.public(1, &wire.MarkerAddress, record)
		c.commit(c.all()...)
		c.until("B has the contract", c.has(b, contract))
		c.takeAway("D")
		first := a.CurrentHolds()[group].At
		span := wire.Span{First: first, Last: a.Ledger.Registry.NextChange(ad, first)}
		c.castByD(*a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: a.Block(), Span: span}, ad, []string{"A"}), 1)
		c.commit(a, b)
		offer, _ := a.Offer(group)
		c.void(a)
		c.castByD(*offer.Motion, 2)
		c.untilFree(a, b)
	})

	var decided tm.Record
	json.Unmarshal(record, &decided)
	change := a.DecodeMotion(decided.Content, decided.Parties).Decision.Proposal
	if atA, atB := c.changeAt(a, change).State, c.changeAt(b, change).State; atA != atB {
		t.Errorf("the change is %s on A, and %s on B", atA, atB)
	}
	c.wantParties(a, contract, bd...)
	if id := c.groupAt(b, bd).ChainID; c.groupAt(a, ad).ChainID.Cmp(id) == 0 {
		t.Errorf("A and D still have the chain id %d, which B and D have got", id)
	}
}

// B gives a contract that it has alone to A and D. D does not sign the handover. A vote of A and D would leave the
// contract on no node, as B has given it up.
func TestNewPartyVoidsNoChangeThatTheLeavingPartyHasApplied(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "D").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(b, 0, nil, box)
	if err := a.Open(t.Context(), ad, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.private(a, 0, nil, box, "B", "D")
	c.commit(c.all()...)
	request := withChainID(replacing("B", "A", contract))
	request.Add = []string{"D"}
	var record []byte
	c.delaying(func() { record = c.keptRecord("B", request) })
	c.takeAway("D")
	c.public(1, &wire.MarkerAddress, record)
	c.commit(c.all()...)
	c.untilWaitingForState(a, 1)
	if a.Status().Held[0].CanVoid {
		t.Error("A is offered a vote against the change")
	}

	c.edit("D", hasLeft, a, b)
	c.backUp("A") // the restarts end the requests to D
	c.backUp("B")
	c.until("A has the contract", c.has(c.nodes["A"], contract))
}
