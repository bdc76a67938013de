package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func isAllowed(m *fakeManager) { m.hasLeft = false }

// D withholds a payload, and votes with A while B is denied. Then B returns. With version 4 that vote was narrow.
func TestReturnedPartyJoinsTheEndedVote(t *testing.T) {
	t.Parallel()
	for _, version := range []int{wire.Version4, wire.LatestVersion} {
		for _, isExpelled := range []bool{false, true} {
			t.Run(fmt.Sprint("version ", version, ", D expelled: ", isExpelled), func(t *testing.T) {
				t.Parallel()
				c, a, b, d := finalBoxes(t)
				c.holdByMarker(abd)
				c.commit(c.all()...)
				c.edit("D", func(m *fakeManager) { m.version = version }, a, d)
				c.edit("B", hasLeft, a, d)
				c.void(a, d)
				c.untilFree(a)
				c.edit("B", isAllowed, a, b, d)
				c.edit("D", func(m *fakeManager) { m.hasLeft = isExpelled }, a, b)
				c.void(b)
				c.untilFree(a, b)
			})
		}
	}
}

// D withholds a payload and is expelled. A votes while B and C are denied, and both return.
func TestTwoReturnedPartiesJoinWhileTheyDenyEachOther(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	third := c.nodes["C"]
	c.holdByMarker(allParties)
	c.commit(c.all()...)
	for _, party := range []string{"B", "C", "D"} {
		c.edit(party, hasLeft, a)
	}
	c.void(a)
	c.untilFree(a)
	for party, other := range map[string]string{"B": "C", "C": "B"} {
		c.edit(party, isAllowed)
		c.edit(other, hasLeft, c.nodes[party])
		c.void(c.nodes[party])
	}
	c.untilFree(a, b, third)
}

// D withholds two payloads and claims version 4, so A casts a narrow vote while B is denied. Then B returns, and D is expelled.
func TestReturnedPartyIsFreedDespiteACheatsVote(t *testing.T) {
	t.Parallel()
	for _, trick := range []string{"none", "shorter vote afterwards", "same vote alone before"} {
		t.Run(trick, func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			c.holdByMarker(abd)
			c.holdByMarker(abd)
			c.commit(c.all()...)
			c.edit("D", func(m *fakeManager) { m.version = wire.Version4 }, a, d)
			c.edit("B", hasLeft, a, d)
			offer, err := d.Offer(wire.PartiesHash(abd))
			if err != nil || offer == nil || offer.IsWide || offer.Count != 2 {
				t.Fatalf("setup: %+v, %v", offer, err)
			}
			forged := offer.Motion
			forged.Decision.Number = 100
			publish := func() {
				if _, err := d.PublishAlone(c.Context(), forged); err != nil {
					t.Fatal("setup: ", err)
				}
				c.commit(a, b, d)
			}
			if trick == "same vote alone before" {
				forged.SetFlag(wire.FlagAbsent, []string{"A", "B"})
				publish()
				c.void(a)
			} else {
				c.void(a, d)
			}
			c.untilFree(a)
			if trick == "shorter vote afterwards" {
				forged.Decision.Span.Last = forged.Decision.Span.First
				publish()
			}
			c.edit("B", isAllowed, a, b, d)
			c.edit("D", hasLeft, a, b)
			c.commit(a, b)
			c.void(b)
			c.untilFree(a, b)
		})
	}
}

// D withholds two payloads and claims version 4, so A casts a narrow vote while B is denied. D gives B the second payload only.
func TestReturnedPartyWithALaterPayloadIsFreed(t *testing.T) {
	t.Parallel()
	for _, delivers := range []bool{false, true} {
		t.Run(fmt.Sprint("B has the second payload: ", delivers), func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			var second common.Hash
			c.withholding("D", honestParties, func() {
				data, err := d.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), To: &c.contracts[1], Data: write(0, 7), Gas: 1e6}, "", abd)
				if err != nil {
					t.Fatal("setup: ", err)
				}
				c.holdByMarker(abd)
				c.commit(c.all()...)
				second = c.public(2, &wire.MarkerAddress, data).Hash()
			})
			c.commit(c.all()...)
			c.edit("D", func(m *fakeManager) { m.version = wire.Version4 }, a, d)
			c.edit("B", hasLeft, a, d)
			c.void(a)
			vote, _ := a.Offer(wire.PartiesHash(abd))
			vote.Decision.Number = 100
			d.PublishAlone(t.Context(), vote.Motion)
			c.untilFree(a)
			if delivers {
				c.deliver("D", "B")
				c.until("B has run the second block again", func() (has bool) {
					c.commit(b)
					b.Store.EachWaiting(wire.PartiesHash(abd), func(w statedb.Waiting) bool { has = has || !w.Lacks(); return true })
					return has
				})
			}
			c.edit("B", isAllowed, a, b, d)
			c.edit("D", hasLeft, a, b)
			c.commit(a, b)
			c.void(b)
			c.untilFree(a, b)
			if atA, atB := c.receipt(a, second), c.receipt(b, second); atA.Status != atB.Status {
				t.Errorf("the second transaction has status %d at A, and %d at B", atA.Status, atB.Status)
			}
		})
	}
}

// D pauses two groups, and votes with A in one of them while B is denied. Then B returns, and D is expelled.
func TestReturnedPartyNeedsOneVoteForAllGroups(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	bd := []string{"B", "D"}
	c.private(d, 0, nil, box, "B")
	c.commit(c.all()...)
	c.holdByMarker(abd)
	c.holdByMarker(bd)
	c.commit(c.all()...)
	c.edit("B", hasLeft, a, d)
	c.void(a)
	vote, _ := a.Offer(wire.PartiesHash(abd))
	vote.Decision.Number = 100
	d.PublishAlone(t.Context(), vote.Motion)
	c.untilFree(a)
	c.edit("B", isAllowed, a, b, d)
	c.edit("D", hasLeft, a, b)
	c.commit(a, b)
	c.void(b)
	c.untilFree(a, b)
}

// B votes, and A gets the new key N. A vote of the old key, which is slow or a thief's, comes after its retirement. D ends that
// vote, and is expelled.
func TestNewKeyCanJoinTheVoteOfItsFormerKey(t *testing.T) {
	t.Parallel()
	for _, oldVote := range []string{"in time", "slow", "a thief's"} {
		t.Run(oldVote, func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, "A", "B", "D", "N").upgrade()
			n.managers["A"].name, n.managers["N"].name = "node1", "node1"
			a, b, d := n.node("A", t.TempDir()), n.running("B"), n.node("D", t.TempDir())
			stop, stopD := n.start(a), n.start(d)
			n.commit(a, b, d)
			n.private(a, 0, nil, box, "B", "D")
			n.commit(a, b, d)
			stopD()
			group := wire.PartiesHash(abd)
			hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(group).Key
			n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), 0)))
			n.commit(a, b)
			first, _ := b.Offer(group)
			n.void(b)
			land := func() { n.signedBy(first.Motion, "A") }
			if oldVote != "a thief's" {
				land = n.delaying(func() { n.void(a) })
			}
			if oldVote == "in time" {
				land()
			}
			stop()
			x := n.rotate("A", "N", b)
			n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			first.Decision.Number = 100
			b.NameBlock(t.Context(), first.Motion)
			land()
			n.signedBy(first.Motion, "D")
			n.untilFree(b)
			n.edit("D", hasLeft, x, b)
			if n.commit(x); oldVote != "in time" {
				n.void(x)
			}
			n.untilFree(x)
		})
	}
}

// D claims version 4, and B is denied. A's first vote is slow, so A casts a longer one, and D ends both. Then B returns.
func TestReturnedPartyJoinsTheLongerOfTwoVotes(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	group := wire.PartiesHash(abd)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.edit("D", func(m *fakeManager) { m.version = wire.Version4 }, a, d)
	c.edit("B", hasLeft, a, d)
	short, _ := a.Offer(group)
	landShort := c.voteInPool(a)
	c.holdByMarker(abd)
	c.commit(a, b, d)
	long, _ := a.Offer(group)
	landLong := c.voteInPool(a)
	c.takeAway("D")
	c.castByD(*short.Motion, 100)
	landShort()
	landLong()
	c.castByD(*long.Motion, 101)
	c.untilFree(a)
	c.edit("B", isAllowed, a, b)
	c.edit("D", hasLeft, a, b)
	c.commit(a, b)

	for range 20 { // the votes are in a map
		if offer, _ := b.Offer(group); offer.ID != long.ID {
			t.Fatalf("B is offered %+v", offer)
		}
	}
	c.void(b)
	c.untilFree(b)
}
