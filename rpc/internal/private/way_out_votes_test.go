package private

import (
	"fmt"
	"testing"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A way out: votes whose positions a script cannot name. See also testdata/way_out.

func TestWideVoteReplacesAnEarlierOneThatTheGroupHasNotReached(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.holdByMarker(allParties)
	c.commit(c.all()...)
	c.sendUnchecked(d, wire.Transaction{Data: summing(c.contracts[0], c.contracts[1], 1), Parties: abd})
	next := c.commit(c.all()...) + 1
	for _, x := range []*Node{a, b} { // as after a vote on a chain that was lost
		lost := statedb.Promise{Number: 1, Span: wire.Span{First: wire.PositionOf(next, 0), Last: wire.PositionOf(next, wire.LastStep)}}
		x.forgePromise(abd, lost)
	}
	delivered := c.sendUnchecked(d, wire.Transaction{To: &c.contracts[1], Data: write(0, 7), Parties: abd})
	c.commit(c.all()...)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.edit("D", hasLeft, a, b, c.nodes["C"])
	if held := a.Status().Held; len(held) != 2 || held[0].OtherGroups != 1 || held[1].Cause != statedb.CauseGroup {
		t.Fatalf("%+v", held)
	}
	c.void(a, b, c.nodes["C"])
	c.untilFree(a, b)
	c.wantReceipt(delivered, "", a, b)
}

// B casts votes without voters for positions that the chain does not have yet, and later puts its markers there.
func TestVoteForTheFutureCannotNarrowTheWideVote(t *testing.T) {
	t.Parallel()
	for _, castsAhead := range []bool{false, true} {
		t.Run(fmt.Sprint("votes ahead: ", castsAhead), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, ab...), 0)
			c.edit("A", func(m *fakeManager) { m.name = "node1" })
			a, b, group := c.nodes["A"], c.nodes["B"], wire.PartiesHash(ab)
			_, contract := c.private(a, 0, nil, box, "B")
			now := c.commit(a, b)
			target := now + 20
			for i := 0; i < 4 && castsAhead; i++ {
				span := wire.Span{First: wire.PositionOf(target, i), Last: wire.PositionOf(now, wire.LastStep)}
				m := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: now, Number: uint64(i + 1), Span: span}, ab, ab)
				m.SetFlag(wire.FlagExpelled, ab)
				a.NameBlock(t.Context(), m)
				c.signedBy(m, "B")
			}
			c.commit(a, b)
			c.set(a, 0, contract, 0, 7, "B") // gives the group a new secret
			for c.commit(a, b) < target-1 {
			}
			hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(group).Key
			for nonce := range uint64(4) {
				c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, c.account(1), nonce)))
			}
			if block := c.commit(a, b); block != target {
				t.Fatal("setup: ", block)
			}
			c.takeAway("A")
			c.giveNewKey("A", "N")
			x := c.running("N")
			c.until("the key is retired", func() bool { c.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			c.edit("B", hasLeft, x)

			votes := 0
			for ; len(x.CurrentHolds()) > 0 && votes < 10; votes++ {
				first := x.CurrentHolds()[group].At
				c.void(x)
				c.until("the vote has ended", func() bool {
					h := x.CurrentHolds()[group]
					return h.At != first && h.Cause != statedb.CauseVote
				})
			}
			if votes != 1 {
				t.Errorf("the way out has taken %d votes", votes)
			}
		})
	}
}
