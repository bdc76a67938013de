package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// wantClaimRefused has D offer a contract to A and C, with the first chain id of some parties. A transaction that was signed for it could
// then run again, and its signer's next contract would get a used address on A alone.
func (c *consortium) wantClaimRefused(parties []string) {
	c.Helper()
	_, offered := c.private(c.nodes["D"], 0, nil, box)
	c.claimOn("D", wire.PartiesHash(parties))
	claim, _ := c.propose(c.nodes["D"], withChainID(wire.ChangeRequest{Contracts: []common.Address{offered}, Add: ac}))
	c.commit(c.all()...)
	vote := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], To: &claim, Data: statedb.ExtensionVote(true), Gas: 1e6}
	_, err := c.nodes["A"].deliverNow(c.Context(), vote, "", nil)
	c.wantError(err, "which has ended")
}

func TestDisplacedChainIDCannotBeClaimed(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	c.signedCounter(c.nodes["A"], ab)
	_, arriving := c.private(c.nodes["A"], 0, nil, box)
	c.commit(c.all()...)
	c.change(c.nodes, "A", withChainID(adding("B", arriving)))
	c.wantClaimRefused(ab)
}

// The chain id of A, B and D goes to A and B, and another one displaces it there. D has kept the first record until the second's block.
func TestChainIDCanBeDisplacedInTheBlockOfItsArrival(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	counted, _ := c.signedCounter(a, abd)
	_, arriving := c.private(a, 0, nil, box)
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	var first, second []byte
	c.delaying(func() {
		first = c.keptRecord("A", withChainID(removing("D", counted)))
		second = c.keptRecord("A", withChainID(adding("B", arriving)))
	})
	c.public(1, &wire.MarkerAddress, first)
	c.public(1, &wire.MarkerAddress, second)
	c.commit(c.all()...)
	c.backUp("A")
	c.backUp("B")
	a = c.nodes["A"]
	c.until("B has the contract", c.has(c.nodes["B"], arriving))
	c.wantParties(a, counted, ab...)
	if c.groupAt(a, ab).ChainID.Cmp(c.founded([]string{"A"}).ChainID) != 0 {
		t.Fatal("the scene is wrong")
	}
	c.wantClaimRefused(abd)
}

// D claims the chain id of B and C for A and D, and keeps the handover until B and C have decided to add A with that id. D then brings
// its own group another id. Denying and removing D must still let A take the contract of B and C.
func TestDisplacedClaimLeavesAWayOut(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(b, 0, nil, box, "C")
	_, first := c.private(d, 0, nil, box)
	_, second := c.private(d, 0, nil, box)
	_, shared := c.private(d, 0, nil, box, "A")
	c.private(b, 0, nil, box, "A", "C")
	c.commit(c.all()...)
	c.claimOn("D", wire.PartiesHash([]string{"B", "C"}))
	kept := c.keepHandover("D", withChainID(adding("A", first)))

	honest, _ := c.propose(b, withChainID(adding("A", contract)))
	c.commit(c.all()...)
	c.vote(a, 0, honest, statedb.ExtensionVote(true))
	c.vote(c.nodes["C"], 0, honest, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.untilState(b, honest, ledger.ChangeDone)

	c.public(1, &wire.MarkerAddress, kept)
	c.startWith("D", c.stores["D"])
	c.commit(c.all()...)
	c.until("A has D's contract", c.has(a, first))
	change, _ := c.propose(c.nodes["D"], withChainID(adding("A", second)))
	c.commit(c.all()...)
	c.vote(a, 0, change, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.untilState(a, change, ledger.ChangeDone)

	c.takeAway("D")
	c.edit("D", hasLeft, c.all()...)
	removal, _ := c.propose(a, wire.ChangeRequest{Contracts: []common.Address{first, second, shared}, Remove: []string{"D"}, KeepChainID: new(bool)})
	c.commit(c.all()...)
	c.untilState(a, removal, ledger.ChangeDone)
	c.backUp("B") // a restart ends the pause between its attempts
	c.untilState(a, honest, ledger.ChangeDone)
}
