package private

import (
	"context"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// keptByD has all voters approve a change, and returns its signed record. D's node then stops, so that the test acts for it.
func (c *consortium) keptByD(proposer *Node, request wire.ChangeRequest, voters ...*Node) (change common.Address, kept []byte) {
	change, _ = c.propose(proposer, request)
	c.commit(c.all()...)
	c.delaying(func() {
		for _, x := range voters {
			c.vote(x, 0, change, statedb.ExtensionVote(true))
		}
		c.commit(c.all()...)
		kept = c.keptChange(change)
		c.stops["D"]()
	})
	return change, kept
}

// handoverByD returns a motion for the state of a contract with only its code. D names its part some times.
func (c *consortium) handoverByD(x *Node, change common.Address, code []byte, times int) *wire.Motion {
	h, state := statedb.Handover{Proposal: x.ProposalAt(&change), Address: change}, emptyState()
	attach := func(content any) []byte {
		manager := c.managerOf("D")
		text, _ := rlp.EncodeToBytes(content)
		name, err := statedb.Attach(c.Context(), manager, h.After(), text)
		if err != nil {
			c.Fatal(err)
		}
		return name
	}
	part := statedb.StatePart{Contract: h.Contracts[0], Nonce: 1, Code: code}
	state.AddPart(&part, wire.PartiesHash(h.After()))
	s := statedb.Snapshot{State: (&statedb.Takeover{Handover: h}).DigestOf(state)}
	s.Parts = slices.Repeat([][]byte{attach([]statedb.StatePart{part})}, times)
	m := x.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: c.commit(c.all()...), Change: h.ID(change), Digest: s.Digest()}, h.After(), nil)
	x.NameBlock(c.Context(), m)
	m.Decision.Attachment = attach(s)
	return m
}

func (c *consortium) managerOf(party string) *tm.Client {
	manager := tm.NewClient(c.managers[party].socket, func() int { return wire.LatestVersion })
	manager.Refresh(c.Context(), nil)
	return manager
}

// renewal has a final contract of A and D with the value 80. A's node gets the key N, and all sign the usual change for that.
// D publishes it, and may pause the group first.
func renewal(t *testing.T, isHeld bool, added ...string) (c *consortium, x *Node, contract, change common.Address) {
	c = newConsortium(newNetwork(t, append([]string{"A", "D", "N"}, added...)...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	c.takeAway("N")
	_, contract = c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 80, "D")
	c.commit(c.all()...)
	c.takeAway("A")
	c.edit("A", func(m *fakeManager) { m.name = "node1" })
	c.edit("N", func(m *fakeManager) { m.name = "node1" })
	x = c.rotate("A", "N", c.all()...)
	c.nodes["N"] = x
	c.until("A is retired", func() bool { return x.Ledger.Registry.AreRetired([]string{"A"}) })
	if err := x.Open(t.Context(), wire.Union([]string{"D", "N"}, added), common.Address{}); err != nil {
		t.Fatal(err)
	}
	request, voters := replacing("A", "N", contract), []*Node{x, d}
	for _, party := range added {
		request.Add, voters = append(request.Add, party), append(voters, c.nodes[party])
	}
	change, kept := c.keptByD(x, request, voters...)
	if isHeld {
		c.holdByMarker(ad)
	}
	delete(c.nodes, "D")
	c.public(1, &wire.MarkerAddress, kept)
	c.commit(c.all()...)
	return c, x, contract, change
}

// If the node signed a state while the change waits, that would replace its own copy after the vote.
func TestNewKeyKeepsItsContractThroughAVote(t *testing.T) {
	t.Parallel()
	c, x, contract, change := renewal(t, true)
	if c.signsForD(c.handoverByD(x, change, []byte{0}, 1), "N") {
		t.Fatal("N has signed a false state")
	}
	c.edit("D", hasLeft, x)
	c.void(x)
	c.untilFree(x)
	c.untilState(x, change, ledger.ChangeDone)
	c.wantValue(contract, 0, 80, x)
}

func TestNewKeyHandsOverOnlyItsOwnState(t *testing.T) {
	t.Parallel()
	c, x, contract, change := renewal(t, false, "C")
	if c.signsForD(c.handoverByD(x, change, []byte{0}, 1), "N") {
		t.Fatal("N has signed a false state")
	}
	c.edit("D", hasLeft, c.all()...)
	c.untilState(c.nodes["C"], change, ledger.ChangeDone)
	c.wantValue(contract, 0, 80, x, c.nodes["C"])
}

// No block runs while a node reads a handover, and one attachment has room for 30,000 names of a large part.
func TestNodeSignsNoHandoverThatRepeatsAPart(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(b, 0, nil, box, "D")
	if err := a.Open(t.Context(), abd, common.Address{}); err != nil {
		t.Fatal(err)
	}
	c.commit(c.all()...)
	change, kept := c.keptByD(b, adding("A", contract), a, c.nodes["D"])
	delete(c.nodes, "D")
	c.public(1, &wire.MarkerAddress, kept)
	code, _ := b.Code(contract, c.commit(c.all()...))
	for times, wantsSigned := range map[int]bool{1: true, 2: false} {
		if c.signsForD(c.handoverByD(a, change, code, times), "A") != wantsSigned {
			t.Errorf("with the part %d times, A's answer is wrong", times)
		}
	}
}

// Each transaction of a group asks for the texts of its open notices.
func TestTextOfAFalseNoticeIsReadOnce(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	junk, _ := statedb.Attach(t.Context(), d.Manager, abd, []byte("no proposal"))
	c.signedBy(removal(d, abd, ab, []string{"D"}, junk), "D")
	c.commit(c.all()...)
	notice := a.Ledger.Registry.Unanswered()[0]
	ended, end := context.WithCancel(t.Context()) // the manager cannot be asked with this
	end()
	for _, ctx := range []context.Context{t.Context(), ended} {
		if p, err := a.Ledger.ProposalOfNotice(ctx, c.managerOf("A"), notice); p != nil || err != nil {
			t.Error(p, err)
		}
	}
}
