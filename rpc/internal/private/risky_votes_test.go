package private

import (
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// approveDespitePause sends an approval that a node would refuse now, like one that it has sent just before a group was paused.
func (c *consortium) approveDespitePause(x *Node, offer common.Address) {
	parties, _ := x.Contract(offer)
	vote := append(statedb.ExtensionVote(true), x.Manager.LastIdentity().Keys[0]...) // the fake manager gives equal payloads one hash
	c.sendUnchecked(x, wire.Transaction{To: &offer, Data: vote, Parties: parties})
}

// A lacks a payload of its group with B, which could have created a contract at the address that D offers.
func TestOfferIsApprovedOnlyWhenNoPayloadIsMissing(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	_, offered := c.private(d, 0, nil, box)
	c.commit(c.all()...)
	offer, _ := c.propose(d, adding("A", offered))
	c.edit("B", func(m *fakeManager) { m.isCutOff = true })
	c.withholding("B", []string{"A"}, func() { c.private(b, 0, nil, box, "A") })
	c.commit(c.all()...)
	c.setRecoveryWait(20 * time.Millisecond)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), To: &offer, Data: statedb.ExtensionVote(true)}, "", nil)
	c.wantError(err, "cannot tell whether it has another contract at "+offered.String(), "is paused")

	c.deliver("B", "A")
	c.untilFree(a)
	c.vote(a, 0, offer, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.untilChange(a, offer, ledger.ChangeDone)
}

// D's write reaches only A, which serves it and then loses it. Both A and B have denied D.
func TestVoidSaysWhetherItUndoesAServedResultAndWhoIsNotAsked(t *testing.T) {
	t.Parallel()
	c, _, b, d := finalBoxes(t)
	c.backUp("A")
	for _, party := range abd {
		c.edit(party, func(m *fakeManager) { m.isCutOff = true })
	}
	c.withholding("D", []string{"B"}, func() { c.set(d, 0, c.contracts[1], 0, 80, abd...) })
	c.commit(c.all()...)
	c.wantValue(c.contracts[1], 0, 80, c.nodes["A"])
	c.edit("A", func(m *fakeManager) { m.payloads = c.backups["A"].payloads })
	a := c.rebuild("A")
	c.edit("D", hasLeft, a, b)
	c.commit(a, b)
	for x, hasServed := range map[*Node]bool{a: true, b: false} {
		if held := x.Status().Held; len(held) != 1 || held[0].HasServed != hasServed || !slices.Equal(held[0].Absent, []string{"D"}) {
			t.Errorf("want one hold with HasServed %v and without D, got %+v", hasServed, held)
		}
	}
}
