package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func withChainID(request wire.ChangeRequest) wire.ChangeRequest {
	keeps := true
	request.KeepChainID = &keeps
	return request
}

// D claims the chain id of A and C, and keeps the signed record back. It then creates the contract that it has offered, so that the
// change looks overtaken. D is no party of the group whose chain id it claims.
func TestClaimThatLooksOvertakenStillBarsTheGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "C", "D").upgrade(), 0)
	c.private(c.nodes["D"], 0, nil, box, "A")
	c.commit(c.all()...)
	c.keptClaim(crypto.CreateAddress(c.account(2), 0), wire.PartiesHash(ac))
	c.private(c.nodes["D"], 2, nil, box, "A")
	c.commit(c.all()...)
	c.wantError(c.nodes["C"].Open(t.Context(), ac, common.Address{}), "has to end first")
}

// keptClaim has D offer A a contract with a chain id. It returns the change, and its signed record, which stays off the chain.
func (c *consortium) keptClaim(contract common.Address, origin common.Hash) (change common.Address, kept []byte) {
	c.delaying(func() {
		var err error
		if change, err = c.offer(&wire.Proposal{Contracts: []common.Address{contract}, Add: []string{"A"}, Group: origin}); err != nil {
			c.Fatal("setup: ", err)
		}
		kept = c.keptChange(change)
	})
	return change, kept
}

// D claims the chain id of B and C, and keeps the signed record back until these have added A to their group.
func TestKeptClaimTakesNoChainIDThatHasComeSince(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.private(c.nodes["D"], 0, nil, box, "A")
	_, contract := c.private(c.nodes["B"], 0, nil, box, "C")
	c.commit(c.all()...)
	change, kept := c.keptClaim(common.Address{9}, wire.PartiesHash([]string{"B", "C"}))
	c.takeAway("D")
	c.change(c.nodes, "B", adding("A", contract))

	c.public(1, &wire.MarkerAddress, kept)
	c.delaying(func() { // D's honest software would end the change
		c.startWith("D", c.stores["D"])
		c.commit(c.all()...)
		_, err := c.inventedHandover(change)
		c.wantError(err, "quorumkit status")
	})
}

// D offers A and B a contract with the chain id of A and C. A approves, A and C open their group, and B approves only while C is denied.
func TestClaimTakesNoChainIDWhileAPartyIsDenied(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	c.private(d, 0, nil, box, "A", "B")
	c.commit(c.all()...)
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: ab, Group: wire.PartiesHash(ac), IsTagged: true}
	change := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
	c.sendUnchecked(d, wire.Transaction{Data: p.Encode(), Parties: abd})
	c.commit(c.all()...)
	c.vote(a, 0, change, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	if err := a.Open(t.Context(), ac, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(c.all()...)
	c.edit("C", hasLeft, a, b, d)
	c.vote(b, 0, change, statedb.ExtensionVote(true))

	decision := wire.Decision{Kind: wire.ApplyVote, Block: c.commit(c.all()...), Proposal: change, Change: a.ProposalAt(&change).ID(change)}
	m := d.NewMotion(decision, abd, nil)
	m.SetFlag(wire.FlagBefore, p.Before)
	m.SetFlag(wire.FlagAfter, abd)
	d.NameBlock(t.Context(), m)
	m.Decision.Attachment = make([]byte, statedb.AttachmentNameBytes)
	_, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: "1", Content: m.Decision.Encode(), Parties: abd, IsTrial: true})
	c.wantError(err, "quorumkit status")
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
	c := newConsortium(newNetwork(t, "A", owner, outsider).upgrade(), 0)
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

// A approves B's change, and D's false claim of the same chain id, which is carried out first.
func TestClaimedChainIDLeavesAWayOut(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "D").upgrade(), 0)
	_, contract := c.private(c.nodes["B"], 0, nil, box)
	c.private(c.nodes["A"], 0, nil, box, "B")
	c.commit(c.all()...)
	honest, _ := c.propose(c.nodes["B"], withChainID(adding("A", contract)))
	c.commit(c.all()...)
	c.vote(c.nodes["A"], 0, honest, statedb.ExtensionVote(true))
	c.takeAway("B")
	c.commit(c.all()...)
	claim := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7}}, Add: []string{"A"}, Group: wire.PartiesHash([]string{"B"})})
	if err := c.handOverInvented(claim); err != nil {
		t.Fatal("setup: ", err)
	}
	c.startWith("B", c.stores["B"])
	c.takeAway("D")
	c.edit("D", hasLeft, c.all()...)
	c.backUp("A")

	a := c.nodes["A"]
	c.commit(c.all()...)
	var shared []common.Address
	now, done := a.Inspect()
	for address, parties := range now.Contracts {
		if wire.PartiesHash(parties) == wire.PartiesHash(ad) && now.Extensions[address] == nil {
			shared = append(shared, address)
		}
	}
	done()
	removal, _ := c.propose(a, wire.ChangeRequest{Contracts: shared, Remove: []string{"D"}, KeepChainID: new(bool)})
	c.commit(c.all()...)
	c.untilState(a, removal, ledger.ChangeDone)
	c.backUp("A")
	c.backUp("B")
	c.until("A has B's contract", c.has(c.nodes["A"], contract))
}

// A chain id goes from A and D to A, and then to B. D has kept the record of an overtaken change of another contract, and publishes it
// behind a missing payload. B then adds A. D is no party of theirs, and has invented nothing.
func TestFormerPartyPausesNoGroupThatGetsItsOldChainID(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "D").upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, moving := c.private(a, 0, nil, box, "D")
	_, staying := c.private(a, 0, nil, box, "D")
	c.private(a, 0, nil, box, "B")
	kept := c.overtakeMove(moving, staying)
	c.change(c.nodes, "A", withChainID(replacing("A", "B", moving)))

	c.nodes["D"] = d // for its secret
	c.holdByMarker(ad)
	delete(c.nodes, "D")
	c.public(1, &wire.MarkerAddress, kept)
	c.commit(c.all()...)

	a = c.nodes["A"]
	back, _ := c.propose(c.nodes["B"], withChainID(adding("A", moving)))
	c.commit(c.all()...)
	c.vote(a, 0, back, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.untilState(c.nodes["B"], back, ledger.ChangeDone)
	c.untilState(a, back, ledger.ChangeDone)
}

// overtakeMove has the chain id of A and D go to A with one contract, and returns the record of a move of another, which D has kept.
func (c *consortium) overtakeMove(moving, staying common.Address) []byte {
	for party, x := range c.nodes {
		if err := x.Open(c.Context(), []string{party}, common.Address{}); err != nil {
			c.Fatal("setup: ", err)
		}
	}
	c.commit(c.all()...)
	var kept, first []byte
	c.delaying(func() {
		kept = c.keptRecord("A", withChainID(removing("A", staying)))
		first = c.keptRecord("A", withChainID(removing("D", moving)))
		c.takeAway("D")
	})
	c.public(1, &wire.MarkerAddress, first)
	c.commit(c.all()...)
	c.backUp("A")
	return kept
}
