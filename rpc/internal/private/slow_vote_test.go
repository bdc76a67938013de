package private

import (
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// castByD has D cast a vote that another party was offered.
func (c *consortium) castByD(vote wire.Motion, number uint64) {
	c.Helper()
	vote.Decision.Number = number
	if err := c.nodes["A"].NameBlock(c.Context(), &vote); err != nil {
		c.Fatal("setup: ", err)
	}
	c.signedBy(&vote, "D")
}

// boxWithSilentCheat has D create a box with A. D's digests reach nobody, as they would stop the contract once A has voided a write.
func (c *consortium) boxWithSilentCheat(d *Node) common.Address {
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	return contract
}

// untilSucceeded adds blocks until a node serves a transaction's receipt with status 1.
func (n *network) untilSucceeded(x *Node, tx common.Hash) {
	n.Helper()
	n.until("the node serves the payment", func() bool {
		n.commit(x)
		r, err := x.servedReceipt(tx)
		return err == nil && r != nil && r.Status == 1
	})
}

// wantStoredStatus checks a receipt without the gate, and that the guard has not fired.
func (c *consortium) wantStoredStatus(x *Node, tx common.Hash, served uint64) {
	c.Helper()
	c.untilFree(x)
	c.commit(x)
	c.commit(x)
	public, _ := c.chain.Client().TransactionReceipt(c.Context(), tx)
	if r, err := x.Receipt(tx, public.BlockNumber.Uint64()); err != nil || r == nil {
		c.Errorf("no receipt: %v", err)
	} else if r.Status != served {
		_, refusal := x.servedReceipt(tx)
		c.Errorf("the node has served status %d, and now has %d (%q); refusal: %v", served, r.Status, r.Reason, refusal)
	}
	c.wantNoAlarm(x)
}

// A's first vote is slow, and a second payload goes missing, so A votes again. D ends both votes, and delivers the payloads afterwards.
func TestLongerVoteStillVoidsAfterARebuild(t *testing.T) {
	t.Parallel()
	for _, keepsJournal := range []bool{true, false} {
		t.Run(fmt.Sprint("keeps the journal: ", keepsJournal), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			c.edit("D", func(m *fakeManager) { m.isCutOff = true }) // no digests
			_, contract := c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			withhold := func() common.Hash {
				defer c.commit(c.all()...)
				return c.taggedWrite(d, ad, contract, nil)
			}
			withhold()
			short, _ := a.Offer(group)
			landShort := c.voteInPool(a)
			second := withhold()
			long, _ := a.Offer(group)
			landLong := c.voteInPool(a)
			c.takeAway("D") // its honest software would withdraw the votes
			c.castByD(*short.Motion, 100)
			landShort()
			c.commit(a)
			landLong()
			c.castByD(*long.Motion, 101)
			c.untilFree(a)
			c.wantReceipt(second, ledger.ReasonVoided, a)

			withhold() // any later vote replaces the promise in the journal
			c.commit(c.all()...)
			later, _ := a.Offer(group)
			c.void(a)
			c.castByD(*later.Motion, 102)
			c.untilFree(a)
			c.deliver("D", "A")
			c.wantStoredStatus(a, second, 0)
			if t.Failed() {
				t.Fatal("setup")
			}
			if keepsJournal {
				c.rebuild("A")
			} else {
				c.stops["A"]()
				c.startWith("A", t.TempDir())
			}
			c.wantStoredStatus(c.nodes["A"], second, 0)
		})
	}
}

// A has the new key N, and nobody is denied. D withholds a payload. B is told to let N vote first, and D then gives it to N.
func TestPartyWithANewKeyVotesFirst(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "D", "N").upgrade()
	n.managers["A"].name, n.managers["N"].name = "node1", "node1"
	a, b, d := n.node("A", t.TempDir()), n.running("B"), n.running("D")
	stop := n.start(a)
	n.commit(a, b, d)
	_, contract := n.private(a, 0, nil, box, "B", "D")
	n.commit(a, b, d)
	group := wire.PartiesHash(abd)
	n.edit("D", func(m *fakeManager) { m.isCutOff = true })
	marker := n.taggedWrite(d, abd, contract, nil)
	n.commit(a, b)
	stop()
	x := n.rotate("A", "N", b, d)
	n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })

	if held := b.Status().Held[0]; !slices.Equal(held.NotAsked, []string{"N"}) {
		t.Errorf("%+v", held)
	}
	n.void(x)
	offer, _ := b.Offer(group)
	n.void(b)
	offer.Decision.Number = 100
	d.PublishAlone(t.Context(), offer.Motion)
	n.commit(x, b)
	n.deliver("D", "N")
	n.untilFree(x, b)
	n.wantReceipt(marker, ledger.ReasonVoided, x, b)
}

// A is restored while its vote is on its way, and serves the payload that D then delivers. D casts the same vote while A's node
// withdraws its own. The guard has to stop the group.
func TestWithdrawalDoesNotSilenceTheGuard(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	group := wire.PartiesHash(ad)
	contract := c.boxWithSilentCheat(d)
	c.backUp("A")
	a = c.nodes["A"]
	marker := c.withheldWrite(contract)
	c.commit(c.all()...)
	offer, _ := a.Offer(group)
	var vote []byte
	c.delaying(func() {
		a.Void(t.Context(), offer.ID, true)
		vote = (*c.delayed)[0]
	})
	a = c.restore("A")
	c.commit(a)
	c.deliver("D", "A")
	c.untilFree(a)
	c.wantReceipt(marker, "", a)
	c.takeAway("D")

	withdraw := c.delaying(func() {
		c.public(2, &wire.MarkerAddress, vote)
		c.commit(a)
		c.until("A sends its withdrawal", func() bool {
			c.mining.Lock()
			defer c.mining.Unlock()
			return len(*c.delayed) > 0
		})
	})
	c.castByD(*offer.Motion, 100)
	withdraw()
	c.untilFree(a)
	c.commit(a)
	if r, err := a.servedReceipt(marker); err == nil && r.Status != 1 {
		t.Errorf("A has served status 1, and now serves %d; incidents: %v", r.Status, a.Status().Incidents)
	}
}

// taggedWrite has a node publish the marker of a correct write without any check, and give its payload to some parties.
func (n *network) taggedWrite(x *Node, parties []string, contract common.Address, recipients []string) common.Hash {
	n.Helper()
	from := n.account(1)
	call := &wire.Transaction{Version: wire.Version4, From: from, Gas: 1e6, Parties: parties, To: &contract, Data: write(0, x.Block()<<16+n.nonces[from])}
	text, _ := call.Encode()
	hash, err := x.Manager.Send(n.Context(), text, x.Manager.LastIdentity().Keys[0], recipients, true)
	if err != nil {
		n.Fatal(err)
	}
	secret := x.Ledger.Registry.Standing(wire.PartiesHash(parties)).Key
	return n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, from, n.nonces[from]))).Hash()
}

// A votes, gets the first payload and withdraws. The network is then restored, and loses both records. A's state is newer than the chain.
func TestWithdrawnVoteStaysWithdrawnAfterARestore(t *testing.T) {
	t.Parallel()
	for _, isStillHeld := range []bool{false, true} {
		t.Run(fmt.Sprint("a second payload is missing: ", isStillHeld), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			contract := c.boxWithSilentCheat(d)
			paid := c.withheldWrite(contract)
			if c.commit(c.all()...); isStillHeld {
				c.holdByMarker(ad)
			}
			saved := c.commit(c.all()...)
			offer, _ := a.Offer(group)
			hash, err := a.Void(t.Context(), offer.ID, true)
			if err != nil {
				t.Fatal("setup: ", err)
			}
			c.commit(a)
			vote, _, _ := c.chain.Client().TransactionByHash(t.Context(), *hash)
			c.deliver("D", "A")
			c.untilSucceeded(a, paid)

			c.goBack(saved)
			a = c.nodes["A"]
			c.untilSucceeded(a, paid)
			c.takeAway("D")
			c.publishRecord(vote.Data())
			c.castByD(*offer.Motion, 100)
			c.commit(a)
			c.wantReceipt(paid, "", a)
			c.wantNoAlarm(a)
		})
	}
}

// The node votes with its second key, and withdraws with its third. B then casts the vote that was withdrawn.
func TestWithdrawalCountsAfterAnotherNewKey(t *testing.T) {
	t.Parallel()
	for _, rotatesAgain := range []bool{false, true} {
		t.Run(fmt.Sprint("third key: ", rotatesAgain), func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, "A", "B", "M", "N").upgrade()
			for _, key := range []string{"A", "M", "N"} {
				n.managers[key].name = "node1"
			}
			n.managers["B"].isCutOff = true
			store, present := t.TempDir(), "A"
			x, b := n.node("A", store), n.node("B", t.TempDir())
			stop, stopB := n.start(x), n.start(b)
			n.commit(x, b)
			_, contract := n.private(x, 0, nil, box, "B")
			n.commit(x, b)
			paid := n.taggedWrite(b, ab, contract, nil)
			n.commit(x, b)
			stopB()
			rotate := func(next string, former ...string) {
				stop()
				n.edit(next, func(m *fakeManager) { m.former, m.payloads = former, maps.Clone(n.managers[present].payloads) })
				n.edit(present, hasLeft)
				x, present = n.node(next, store), next
				stop = n.start(x)
				n.until("the key is retired", func() bool { n.commit(x); return x.Ledger.Registry.AreRetired(former) })
			}
			rotate("N", "A")
			offer, _ := x.Offer(wire.PartiesHash(ab))
			if n.void(x); rotatesAgain {
				rotate("M", "N", "A")
			}
			n.deliver("B", present)
			n.untilFree(x)
			n.wantReceipt(paid, "", x)

			offer.Decision.Number = 100
			x.NameBlock(t.Context(), offer.Motion)
			n.signedBy(offer.Motion, "B")
			n.commit(x)
			stop()
			os.RemoveAll(store)
			x = n.node(present, store)
			n.start(x)
			(&consortium{network: n}).wantStoredStatus(x, paid, 1)
		})
	}
}

// The thief of A's key leaves an open vote, and the key is retired. B pays afterwards, and ends that vote once the node has withdrawn it.
func TestRetiredKeyLeavesNoOpenVote(t *testing.T) {
	t.Parallel()
	for _, number := range []uint64{1, math.MaxUint64} {
		t.Run(fmt.Sprint("number ", number), func(t *testing.T) {
			t.Parallel()
			n, b, contract := beforeNewKeys(t, "N")
			n.edit("B", func(m *fakeManager) { m.isCutOff = true })
			now := n.commit(b)
			at := wire.PositionOf(now, 0) // no transaction is there
			vote := b.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: now, Number: number, Span: wire.Span{First: at, Last: at}}, ab, []string{"A"})
			vote.SetFlag(wire.FlagExpelled, []string{"A"})
			b.NameBlock(t.Context(), vote)
			n.signedBy(vote, "A")

			n.edit("N", func(m *fakeManager) { m.former, m.payloads = []string{"A"}, maps.Clone(n.managers["A"].payloads) })
			n.edit("A", hasLeft, b)
			store := t.TempDir()
			x := n.node("N", store)
			stop := n.start(x)
			n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			paid := n.taggedWrite(b, ab, contract, nil)
			n.deliver("B", "N")
			n.untilFree(x)
			n.wantReceipt(paid, "", x)

			vote.Decision.Number = 100
			n.signedBy(vote, "B")
			n.commit(x)
			stop()
			os.RemoveAll(store)
			x = n.node("N", store)
			n.start(x)
			(&consortium{network: n}).wantStoredStatus(x, paid, 1)
		})
	}
}
