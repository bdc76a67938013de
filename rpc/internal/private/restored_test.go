package private

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func TestRestoredNodeUndoesBlocksAfterTheBackupsChain(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	store := t.TempDir()
	a := n.node("A", store)
	stop := n.start(a)
	_, contract := n.private(a, 0, nil, box)
	n.commit(a)
	n.set(a, 0, contract, 1, 2)
	number := n.commit(a)
	last := a.Head.Hash
	n.set(a, 0, contract, 1, 3)
	n.commit(a)
	stop()
	if err := n.chain.Fork(last); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(store, ledger.RestoredFile)
	if err := os.WriteFile(path, []byte(last.Hex()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	a = n.node("A", store)
	defer n.start(a)()
	n.until("the file is gone", func() bool { _, err := os.Stat(path); return err != nil })
	if a.Block() != number {
		t.Errorf("at block %d, not %d", a.Block(), number)
	}
	n.wantValue(contract, 1, 2, a)
}

// wantPaidDespiteLostVote checks that a payment succeeds, and keeps that result when D casts a vote to void it and the node's lost
// one lands.
func (c *consortium) wantPaidDespiteLostVote(x *Node, paid common.Hash, vote wire.Motion, land func()) {
	c.Helper()
	c.untilSucceeded(x, paid)
	c.takeAway("D")
	c.castByD(vote, 100)
	land()
	c.wantStoredStatus(x, paid, 1)
}

// A votes, gets the payload and withdraws. The network is restored and loses the withdrawal, while A's state is newer than the chain.
// That state lacks the vote itself, as the withdrawal has overtaken it, or as an earlier restore has lost it.
func TestLostWithdrawalOfAVoteThatTheChainLacks(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"overtaken", "second restore"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			contract := c.boxWithSilentCheat(d)
			paid := c.withheldWrite(contract)
			c.commit(c.all()...)
			saved := c.commit(c.all()...)
			offer, _ := a.Offer(group)
			landVote := c.voteInPool(a)
			if way == "second restore" {
				landVote()
				c.commit(a)
				c.goBack(saved)
				a = c.nodes["A"]
				saved = c.commit(a)
			}
			c.deliver("D", "A")
			c.untilSucceeded(a, paid)
			if way == "overtaken" {
				landVote()
				c.untilSucceeded(a, paid)
			}

			c.goBack(saved)
			a = c.nodes["A"]
			c.wantPaidDespiteLostVote(a, paid, *offer.Motion, landVote)
		})
	}
}

// A payload arrives late, and nobody votes. The network is restored to a block between the marker and the arrival.
func TestGuardWatchesALateResultAfterARestore(t *testing.T) {
	t.Parallel()
	for _, isRestored := range []bool{false, true} {
		t.Run(fmt.Sprint("restored: ", isRestored), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			contract := c.boxWithSilentCheat(d)
			paid := c.withheldWrite(contract)
			saved := c.commit(c.all()...)
			at := a.CurrentHolds()[group].At
			c.commit(c.all()...)
			c.deliver("D", "A")
			if c.untilFree(a); isRestored {
				c.goBack(saved)
				a = c.nodes["A"]
			}
			c.untilFree(a)
			c.commit(a)
			c.wantReceipt(paid, "", a)
			if isWatched, err := a.Journal.HasServed(group, at); !isWatched || err != nil {
				t.Errorf("A serves a result that its journal lacks, so the guard would accept any other; error %v", err)
			}
		})
	}
}

// A's wide vote is slow, D ends A's narrow one, and two later votes of A overtake the wide one. The network is restored and loses
// those two, while A's state is newer than the chain. D pays, and then publishes the wide vote.
func TestOvertakenVoteStaysDeadAfterARestore(t *testing.T) {
	t.Parallel()
	for _, later := range []int{1, 2} {
		t.Run(fmt.Sprint("later votes: ", later), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			contract := c.boxWithSilentCheat(d)
			c.holdByMarker(ad)
			c.commit(c.all()...)
			narrow, _ := a.Offer(group)
			c.void(a)
			c.edit("D", hasLeft, a)
			landWide := c.voteInPool(a)
			c.edit("D", isAllowed, a)
			c.castByD(*narrow.Motion, 100)
			c.untilFree(a)
			saved := c.commit(c.all()...)
			for range 20 {
				c.commit()
			}
			for i := range later {
				c.holdByMarker(ad)
				c.commit(c.all()...)
				offer, _ := a.Offer(group)
				c.void(a)
				c.castByD(*offer.Motion, uint64(101+i))
				c.untilFree(a)
			}

			c.goBack(saved)
			a, d = c.nodes["A"], c.nodes["D"]
			c.commit(a, d)
			paid := c.taggedWrite(d, ad, contract, wire.Without(ad, "D"))
			c.deliver("D", "A")
			c.untilFree(a)
			c.commit(a)
			c.wantReceipt(paid, "", a)
			c.takeAway("D")
			landWide()
			c.wantStoredStatus(a, paid, 1)
		})
	}
}

// D ends A's vote with a record that names a false first step. The network is restored and loses only that record. D pays, and then
// delivers the first payload.
func TestFalseFirstStepOfALostVote(t *testing.T) {
	t.Parallel()
	for _, first := range []wire.Position{0, 1, math.MaxUint64} {
		t.Run(fmt.Sprint("D names the step ", first), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			group := wire.PartiesHash(ad)
			contract := c.boxWithSilentCheat(d)
			withheld := c.taggedWrite(d, ad, contract, nil)
			c.commit(c.all()...)
			offer, _ := a.Offer(group)
			c.void(a)
			saved := c.commit(c.all()...)
			offer.Decision.SetVotedFrom(first)
			c.castByD(*offer.Motion, 100)
			c.untilFree(a)

			c.goBack(saved)
			a = c.nodes["A"]
			c.commit(a)
			c.commit(a)
			served, _ := a.servedReceipt(withheld)
			if served != nil {
				t.Errorf("no vote has ended on the restored chain, and A serves status %d: %s", served.Status, served.Reason)
			}
			c.deliver("D", "A")
			c.until("A has run the payload", func() bool {
				c.commit(a)
				public, _ := c.chain.Client().TransactionReceipt(t.Context(), withheld)
				r, _ := a.Receipt(withheld, public.BlockNumber.Uint64())
				return r != nil && r.Status == 1
			})
			c.commit(a)
			c.wantNoAlarm(a)
		})
	}
}

// loseTextOfLastChange deletes the proposal that a party's last change has attached, until the returned function is called.
func (c *consortium) loseTextOfLastChange(party string) (find func()) {
	all := c.nodes[party].Ledger.Registry.ChangesFrom(0)
	name, lost := string(all[len(all)-1].Content().Attachment), map[string]*tm.Payload{}
	c.edit(party, func(m *fakeManager) {
		for hash, payload := range m.payloads {
			if hash[:len(name)] == name {
				lost[hash] = payload
				delete(m.payloads, hash)
			}
		}
	})
	return func() {
		c.edit(party, func(m *fakeManager) {
			for hash, payload := range lost {
				m.take([]byte(hash), payload)
			}
		})
	}
}

// A adds D to a contract of its own, and D withholds a payload just before the change. A loses the change's text, and votes to void
// both. The network is restored and loses that vote. A gets the text back, and D later publishes the vote again.
func TestLostNarrowVoteCoversAChange(t *testing.T) {
	t.Parallel()
	for _, isRestored := range []bool{false, true} {
		t.Run(fmt.Sprint("restored: ", isRestored), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			c.boxWithSilentCheat(d)
			_, own := c.private(a, 0, nil, box)
			c.private(a, 0, nil, box) // stays, and keeps the chain id
			c.commit(c.all()...)
			filled, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), To: &own, Data: write(0, 7), Gas: 1e6}, "", nil)
			if err != nil {
				t.Fatal("setup: ", err)
			}
			change, _ := c.propose(a, adding("D", own))
			c.commit(c.all()...)
			land := c.delaying(func() {
				c.vote(d, 0, change, statedb.ExtensionVote(true))
				c.commit(c.all()...)
				c.untilDelayed(1)
				c.holdByMarker(ad)
				c.commit(c.all()...)
				c.stops["D"]()
			})
			land()
			c.commit(a)
			findText := c.loseTextOfLastChange("A")
			a = c.rebuild("A")
			saved := c.commit(a)
			offer, _ := a.Offer(wire.PartiesHash(ad))
			if offer.IsWide || offer.Count != 2 || offer.Decision.Span.Last.IsTransaction() {
				t.Fatalf("setup: %+v", offer)
			}
			hash, err := a.Void(t.Context(), offer.ID, true)
			if err != nil {
				t.Fatal("setup: ", err)
			}
			c.commit(a)
			vote, _, _ := c.chain.Client().TransactionByHash(t.Context(), *hash)
			if isRestored {
				c.goBack(saved)
				c.takeAway("D")
			} else {
				delete(c.nodes, "D")
			}
			a = c.nodes["A"]
			c.commit(a)
			findText()
			c.until("A's own group goes on", func() bool {
				c.commit(a)
				return a.CurrentHolds()[wire.PartiesHash([]string{"A"})].At == 0
			})
			tx := c.public(2, &wire.MarkerAddress, filled).Hash()
			c.commit(a)
			c.commit(a)
			served := c.receipt(a, tx)

			c.publishRecord(vote.Data())
			c.castByD(*offer.Motion, 100)
			c.edit("D", hasLeft, a)
			c.void(a) // the first vote is withdrawn, so the withheld payload needs another
			c.wantStoredStatus(a, tx, served.Status)
		})
	}
}

// The network is restored three times from one backup. Before the last time, A's operator votes twice while the chain has no new block.
func TestRepeatedRestoresFromOneBackup(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	paid := c.withheldWrite(c.boxWithSilentCheat(d))
	saved := c.commit(c.all()...)
	c.backUp("A")
	for range 2 {
		c.commit()
		c.goBack(saved)
	}
	a := c.nodes["A"]
	c.wait(a, saved)
	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.voteInPool(a)
	land := c.voteInPool(a)

	c.commit()
	c.stores["A"] = c.copyOf(c.backups["A"].store)
	c.goBack(saved)
	a = c.nodes["A"]
	c.deliver("D", "A")
	c.wantPaidDespiteLostVote(a, paid, *offer.Motion, land)
}

// A's backup is made while it builds its private state again, so that is older than its journal. A then votes, and the network is
// restored and loses the vote. D delivers the payload only after A has caught up, and then publishes the vote again.
func TestLostVoteAfterABackupDuringARepair(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	contract := c.boxWithSilentCheat(d)
	c.backUp("A")
	store := c.copyOf(c.backups["A"].store)
	paid := c.withheldWrite(contract)
	c.commit(c.all()...)
	c.backUp("A")
	saved := c.commit(c.all()...)
	offer, _ := c.nodes["A"].Offer(wire.PartiesHash(ad))
	land := c.voteInPool(c.nodes["A"])
	c.commit()

	journal := store + statedb.JournalSuffix
	if err := errors.Join(os.RemoveAll(journal), os.Rename(c.backups["A"].store+statedb.JournalSuffix, journal)); err != nil {
		t.Fatal(err)
	}
	c.stores["A"] = store
	c.goBack(saved)
	a := c.nodes["A"]
	c.commit(a)
	c.wantHeld(contract, a)
	c.deliver("D", "A")
	c.wantPaidDespiteLostVote(a, paid, *offer.Motion, land)
}
