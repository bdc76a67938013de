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
	c.until("the change is signed", func() bool {
		c.mining.Lock()
		defer c.mining.Unlock()
		for _, data := range *c.delayed {
			var record tm.Record
			json.Unmarshal(data, &record)
			if m := x.DecodeMotion(record.Content, record.Parties); m != nil && m.Decision.Proposal == address {
				kept = data
			}
		}
		return kept != nil
	})
	return kept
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
			first, takesChainID := adding("C", contract), true
			first.KeepChainID, second.Contracts = &takesChainID, first.Contracts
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
		})
	}
}
