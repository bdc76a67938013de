package private

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

const claimsLeftBehind = "claims a chain id that another change or a notice leaves behind"

// offerWithOrigin has D offer a real contract of its own to A and B, with any origin. Both approve.
func (c *consortium) offerWithOrigin(offered common.Address, origin common.Hash) common.Address {
	c.claimOn("D", origin)
	request := withChainID(replacing("D", "A", offered))
	request.Add = []string{"B"}
	claim, _ := c.propose(c.nodes["D"], request)
	c.commit(c.all()...)
	for _, party := range ab {
		c.approveDespitePause(c.nodes[party], claim)
	}
	c.commit(c.all()...)
	return claim
}

// useClaim has A and B use the URL that a change brings them. The result asks a node about that.
func (c *consortium) useClaim(claim common.Address) (ask func(party string) string) {
	a, b := c.nodes["A"], c.nodes["B"]
	c.untilState(a, claim, ledger.ChangeDone)
	c.untilState(b, claim, ledger.ChangeDone)
	group := c.groupAt(b, ab)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, nil, []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.LOG0)})
	c.relay(b, signed, ab)
	block := c.commit(c.all()...)
	return func(party string) string {
		logs := OpenPort(c.T, c.nodes[party], c.geth, group.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#x"}]`, block, block))
		return fmt.Sprintf("receipt %s, logs %s, nonce %s", c.receiptText(party, group.Path(), hash),
			logs.Get("result.#").Raw+logs.Get("error").Raw, c.nonceText(party, group.Path(), signed, block))
	}
}

// C rightly removes A while A is denied, and takes the chain id along. D, a party of neither group, offers A and B the id that this
// leaves behind once A approves the notice.
func TestTrueNoticeTakesNoURL(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "D").upgrade(), 0)
	a, x, d := c.nodes["A"], c.nodes["C"], c.nodes["D"]
	_, offered := c.private(d, 0, nil, box)
	_, moving := c.private(a, 0, nil, box, "C")
	c.commit(c.all()...)
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(c.all()...)
	c.awaitTagsOnly(c.all()...)
	c.edit("A", hasLeft, x)
	c.change(map[string]*Node{"C": x}, "C", withChainID(removing("A", moving)))
	c.edit("A", isAllowed, c.all()...)
	c.commit(c.all()...)
	c.deliver("C", "A")
	listed, err := a.PartyChanges()
	if err != nil || len(listed) != 1 || !listed[0].IsNotice {
		t.Fatal("setup: ", listed, err)
	}
	c.offerWithOrigin(offered, statedb.GroupLeftBehind(&wire.Proposal{Before: []string{"A", "C"}}, listed[0].Proposed).Origin)
	c.wantRefusal(a, claimsLeftBehind)
}

// D keeps back a signed move of its group with A. A is restored, and D withholds the proposal until A and B use the id that the move
// leaves behind.
func TestKeptMoveTakesNoURLAfterRestore(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, offered := c.private(d, 0, nil, box)
	_, moving := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.private(d, 0, nil, box, "A", "B")
	c.commit(c.all()...)
	c.awaitTagsOnly(c.all()...)
	c.backUp("A")
	move := c.nextCreation(0)
	var kept []byte
	c.delaying(func() {
		kept = c.keptRecord("D", withChainID(removing("D", moving)))
		c.takeAway("D")
		a = c.restore("A")
		c.commit(c.all()...)
		// Changed software: D's node forgets the move, so that it does not ask for it again.
		c.startWith("D", c.stores["D"])
		d = c.nodes["D"]
		c.commit(c.all()...)
		d.forgeDeclined(move, d.Block())
	})
	if a.ProposalAt(&move) != nil {
		t.Fatal("setup: A has the proposal")
	}
	ask := c.useClaim(c.offerWithOrigin(offered, statedb.GroupLeftBehind(&wire.Proposal{Before: ad}, move).Origin))
	served := ask("A")
	c.deliver("D", "A")
	c.public(1, &wire.MarkerAddress, kept)
	c.untilFree(a)
	c.untilState(a, move, ledger.ChangeDone)
	if now := ask("A"); now != served {
		t.Errorf("A has served %q, and now serves %q; B serves %q; incidents: %+v", served, now, ask("B"), a.Status().Incidents)
	}
}

// wantRefusal waits until a node reports why it does not carry out a change.
func (c *consortium) wantRefusal(x *Node, reason string) {
	c.until("the node refuses the change", func() bool { return strings.Contains(fmt.Sprint(x.Status().Failing), reason) })
}

// D is no party of A and B. It adds A to a real contract, with the id that A and B get by their next move, and keeps the handover back.
func TestKeptHandoverTakesNoChainIDThatAMoveLeavesBehind(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, offered := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A")
	_, moving := c.private(a, 0, nil, box, "B")
	c.private(a, 0, nil, box, "B")
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(c.all()...)
	move, _ := c.propose(a, withChainID(removing("B", moving))) // its address follows from its marker
	c.claimOn("D", statedb.GroupLeftBehind(&wire.Proposal{Before: ab}, move).Origin)
	var handover []byte
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, c.keptRecord("D", withChainID(adding("A", offered))))
		c.commit(c.all()...)
		handover = c.signedHandover()
		c.takeAway("D")
	})
	c.vote(b, 0, move, statedb.ExtensionVote(true))
	c.commit(a, b)
	c.wantRefusal(a, "claims the chain id that this one leaves behind")
	again, _ := c.propose(a, withChainID(removing("B", moving)))
	c.commit(a, b)
	c.vote(b, 0, again, statedb.ExtensionVote(true))
	c.commit(a, b)
	c.untilState(a, again, ledger.ChangeDone)
	c.public(1, &wire.MarkerAddress, handover)
	c.untilFree(a, b)
	if g, err := a.GroupWithChainID(t.Context(), c.groupAt(b, ab).ChainID.Uint64(), a.Block()); err != nil || !slices.Equal(g.Parties, ab) {
		t.Errorf("on A, the URL of A and B leads to %+v, %v", g, err)
	}
}

// D keeps back a signed move of its group with A and B. It offers A and B a real contract with the id that this move leaves behind.
// It would be no party of their group, and could take its URL by publishing the move.
func TestKeptMoveTakesNoURLOfAFinalGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, offered := c.private(d, 0, nil, box)
	_, moving := c.private(d, 0, nil, box, "A", "B")
	for _, parties := range [][]string{ad, ab} {
		if err := a.Open(t.Context(), parties, common.Address{}); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	c.commit(c.all()...)
	c.delaying(func() {
		move := c.nextCreation(0)
		c.keptRecord("D", withChainID(removing("B", moving)))
		c.offerWithOrigin(offered, statedb.GroupLeftBehind(&wire.Proposal{Before: abd}, move).Origin)
		c.wantRefusal(a, claimsLeftBehind)
	})
}
