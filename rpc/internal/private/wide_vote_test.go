package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// voteInPool has a node's operator vote, and returns a function that puts the record into a block.
func (c *consortium) voteInPool(x *Node) (land func()) {
	c.Helper()
	return c.delaying(func() {
		if _, err := x.Void(c.Context(), x.Status().Held[0].ID, true); err != nil {
			c.Fatal("setup: ", err)
		}
	})
}

// wantSuccessAfterRebuild checks that a node still serves a successful receipt once it has run its blocks again.
func (c *consortium) wantSuccessAfterRebuild(party string, tx common.Hash) {
	c.Helper()
	x := c.rebuild(party)
	c.commit(x)
	c.until("no group is held", func() bool { return len(x.CurrentHolds()) == 0 })
	c.commit(x)
	if _, err := x.servedReceipt(tx); err != nil {
		c.Errorf("%s has served status 1, and after a rebuild it refuses: %v", party, err)
	}
	public, _ := c.chain.Client().TransactionReceipt(c.Context(), tx)
	if r, err := x.Receipt(tx, public.BlockNumber.Uint64()); err != nil || r.Status != 1 {
		c.Errorf("%s has served status 1, and after a rebuild it has %+v, %v", party, r, err)
	}
}

// D withholds a payload and refuses A's vote, so A denies D and votes without it. While that record
// is on its way, D approves A's first vote after all, and pays.
func TestLateWideVoteVoidsNoServedResult(t *testing.T) {
	t.Parallel()
	for _, lands := range []bool{false, true} {
		t.Run(fmt.Sprint("wide vote lands: ", lands), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			_, contract := c.private(d, 0, nil, box, "A")
			c.commit(c.all()...)
			payment, err := d.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), To: &contract, Data: write(0, 7), Gas: 1e6}, "", ad)
			if err != nil {
				t.Fatal("setup: ", err)
			}
			c.holdByMarker(ad)
			c.commit(c.all()...)
			c.void(a)
			approve := c.voteInPool(d)
			c.edit("D", hasLeft, a)
			land := c.voteInPool(a)

			paid := c.public(2, &wire.MarkerAddress, payment).Hash()
			approve() // in one block with the payment
			c.untilFree(a)
			c.wantReceipt(paid, "", a)
			if lands {
				land()
			}
			c.commit(a)
			c.wantSuccessAfterRebuild("A", paid)
		})
	}
}

// The same with a further voter. A's wide vote then stays open while the group goes on, and D can end it at any later time.
func TestStaleWideVoteVoidsNoServedResult(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.void(a, b)
	approve := c.voteInPool(d)
	c.edit("B", hasLeft, a) // for a moment
	wide, _ := a.Offer(wire.PartiesHash(abd))
	land := c.voteInPool(a)
	approve()
	land()
	c.edit("B", isAllowed, a, b, d)
	c.untilFree(a, b, d)

	paid := c.set(a, 0, c.contracts[1], 0, 7, abd...)
	for range 10 {
		c.commit(a, b, d)
	}
	c.wantReceipt(paid, "", a, b)
	wide.Decision.Number = 100
	if _, err := d.PublishAlone(t.Context(), wide.Motion); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(a, b)
	c.wantSuccessAfterRebuild("A", paid)
	c.wantReceipt(paid, "", b)
}

// D ends A's first vote while a second one is on its way. A must not run its blocks again for that, as its other groups would wait.
func TestOvertakenVoteDelaysNoOtherGroup(t *testing.T) {
	t.Parallel()
	for _, isWide := range []bool{false, true} {
		t.Run(fmt.Sprint("wide: ", isWide), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			c.boxWithSilentCheat(d)
			c.holdByMarker(ad)
			c.commit(c.all()...)
			c.set(a, 0, c.contracts[2], 0, 7, ab...)
			c.commit(c.all()...)
			first, _ := a.Offer(wire.PartiesHash(ad))
			landFirst := c.voteInPool(a)
			c.holdByMarker(ad)
			if c.commit(c.all()...); isWide {
				c.edit("D", hasLeft, a)
			}
			land := c.voteInPool(a)
			c.takeAway("D")
			c.castByD(*first.Motion, 100)
			landFirst()
			c.until("the first vote has ended", func() bool {
				c.commit(a)
				return a.CurrentHolds()[wire.PartiesHash(ad)].At > first.Decision.Span.First
			})

			blocks := a.Blocks(t.Context())
			land()
			for last := c.commit(a); ; {
				if block := <-blocks; block.Removed {
					t.Fatalf("A has undone block %d", block.Number)
				} else if block.Number == last {
					break
				}
			}
		})
	}
}

// A cheat casts a vote without voters for each of its markers, before the honest party casts its own.
func TestVoteWithoutVotersCannotNarrowTheWideVote(t *testing.T) {
	t.Parallel()
	for _, hasNewKey := range []bool{false, true} { // with a new key, the party's own vote has no voters either
		t.Run(fmt.Sprint("new key: ", hasNewKey), func(t *testing.T) {
			t.Parallel()
			n, b, _ := beforeNewKeys(t, "N")
			group := wire.PartiesHash(ab)
			hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(group).Key
			for nonce := range uint64(4) {
				n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), nonce)))
			}
			var x *Node
			if hasNewKey {
				x = n.rotate("A", "N", b)
				n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			} else {
				x = n.running("A")
				n.commit(x)
			}
			var steps []wire.Position
			x.Store.EachWaiting(group, func(w statedb.Waiting) bool { steps = append(steps, w.At); return true })
			for i, at := range steps {
				m := x.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: n.commit(x), Number: uint64(i + 1), Span: wire.Span{First: at, Last: at}}, ab, ab)
				m.SetFlag(wire.FlagExpelled, ab)
				x.NameBlock(t.Context(), m)
				n.signedBy(m, "B")
			}
			n.commit(x)
			n.edit("B", hasLeft, x)
			n.void(x)
			n.untilFree(x)
		})
	}
}

// B casts votes without voters for positions that the chain does not have yet, and later puts its markers there.
func TestVoteForTheFutureCannotNarrowTheWideVote(t *testing.T) {
	t.Parallel()
	for _, castsAhead := range []bool{false, true} {
		t.Run(fmt.Sprint("votes ahead: ", castsAhead), func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, "A", "B", "N").upgrade()
			n.managers["A"].name, n.managers["N"].name = "node1", "node1"
			a, b := n.node("A", t.TempDir()), n.running("B")
			stop, group := n.start(a), wire.PartiesHash(ab)
			n.commit(a, b)
			_, contract := n.private(a, 0, nil, box, "B")
			now := n.commit(a, b)
			target := now + 20
			for i := 0; i < 4 && castsAhead; i++ {
				span := wire.Span{First: wire.PositionOf(target, i), Last: wire.PositionOf(now, wire.LastStep)}
				m := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: now, Number: uint64(i + 1), Span: span}, ab, ab)
				m.SetFlag(wire.FlagExpelled, ab)
				a.NameBlock(t.Context(), m)
				n.signedBy(m, "B")
			}
			n.commit(a, b)
			n.set(a, 0, contract, 0, 7, "B") // gives the group a new secret
			for n.commit(a, b) < target-1 {
			}
			hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(group).Key
			for nonce := range uint64(4) {
				n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), nonce)))
			}
			if block := n.commit(a, b); block != target {
				t.Fatal("setup: ", block)
			}
			stop()
			x := n.rotate("A", "N", b)
			n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			n.edit("B", hasLeft, x)

			votes := 0
			for ; len(x.CurrentHolds()) > 0 && votes < 10; votes++ {
				first := x.CurrentHolds()[group].At
				n.void(x)
				n.until("the vote has ended", func() bool {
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
