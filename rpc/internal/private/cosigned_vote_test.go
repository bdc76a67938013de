package private

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// rewrapped returns a record that D has read as a party, with its own signature added and some others left out. It forges none.
func (n *network) rewrapped(data []byte, added []string, dropped ...string) []byte {
	var record tm.Record
	if err := json.Unmarshal(data, &record); err != nil {
		n.Fatal("the scene is wrong:", err)
	}
	record.Signers = wire.Without(wire.Union(record.Signers, added), dropped...)
	text, _ := json.Marshal(record)
	return text
}

// recordOfVote has a node vote, and returns the record, which is in no block yet.
func (n *network) recordOfVote(x *Node) (record []byte) {
	n.delaying(func() {
		if _, err := x.Void(n.Context(), x.Status().Held[0].ID, true); err != nil {
			n.Fatal("the scene is wrong:", err)
		}
		record = (*n.delayed)[0]
	})
	return record
}

// heldWithNewKey is the scene of TestPartyWithANewKeyVotesFirst: D withholds a write from A and B, and A gets the key N.
func heldWithNewKey(t *testing.T) (n *network, x, b *Node, marker common.Hash, rebuild func() *Node) {
	n = newNetwork(t, "A", "B", "D", "N").upgrade()
	n.managers["A"].name, n.managers["N"].name = "node1", "node1"
	a, b, d := n.node("A", t.TempDir()), n.running("B"), n.node("D", t.TempDir())
	stopA, stopD := n.start(a), n.start(d)
	n.commit(a, b, d)
	_, contract := n.private(a, 0, nil, box, "B", "D")
	n.commit(a, b, d)
	n.edit("D", func(m *fakeManager) { m.isCutOff = true })
	marker = n.taggedWrite(d, abd, contract, nil)
	n.commit(a, b)
	stopA()
	stopD()
	n.edit("N", func(m *fakeManager) { m.former = []string{"A"} })
	n.edit("N", func(m *fakeManager) {
		for name, payload := range n.managers["A"].payloads {
			m.payloads[name] = payload
		}
	})
	n.edit("A", hasLeft, b)
	store := t.TempDir()
	x = n.node("N", store)
	stop := n.start(x)
	n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
	return n, x, b, marker, func() *Node {
		stop()
		os.RemoveAll(store)
		again := n.node("N", store)
		n.start(again)
		return again
	}
}

// N votes first, as finality-limits.md advises. D casts its vote by adding its signature to N's record. It delivers the payload only after
// the vote has ended.
func TestCosignedVoteSplitsNoPartyWithANewKey(t *testing.T) {
	t.Parallel()
	for _, cosigns := range []bool{false, true} {
		t.Run(fmt.Sprint("cosigns: ", cosigns), func(t *testing.T) {
			t.Parallel()
			n, x, b, marker, _ := heldWithNewKey(t)
			vote := n.recordOfVote(x)
			n.publishRecord(vote)
			n.commit(x, b)
			if cosigns {
				n.publishRecord(n.rewrapped(vote, []string{"D"}))
			} else {
				n.publishRecord(n.rewrapped(vote, []string{"D"}, "A", "N"))
			}
			n.commit(x, b)
			n.void(b)
			n.untilFree(b)
			n.wantReceipt(marker, ledger.ReasonVoided, b)

			n.commit(x, b)
			n.deliver("D", "N")
			n.untilFree(x)
			if own, other := n.receipt(x, marker), n.receipt(b, marker); own.Status != other.Status {
				t.Errorf("N has voted first, and has status %d (%q at its port); B has %d", own.Status, n.statusAt(n.lenientPort(x), marker), other.Status)
			}
		})
	}
}

// D sees N's vote in the pool, and gets a copy without the former key's signature into a block first. It then delivers the payload,
// and ends the vote after N has served the success.
func TestStrippedVoteVoidsNoServedResult(t *testing.T) {
	t.Parallel()
	for _, strips := range []bool{false, true} {
		t.Run(fmt.Sprint("strips: ", strips), func(t *testing.T) {
			t.Parallel()
			n, x, b, marker, rebuild := heldWithNewKey(t)
			vote := n.recordOfVote(x)
			if strips {
				n.publishRecord(n.rewrapped(vote, nil, "A"))
			}
			n.publishRecord(vote)
			n.commit(x, b)
			n.edit("B", func(m *fakeManager) { m.isCutOff = true })
			n.edit("N", func(m *fakeManager) { m.isCutOff = true })
			n.void(b)
			n.deliver("D", "N")
			n.untilSucceeded(x, marker)

			n.publishRecord(n.rewrapped(vote, []string{"D"}, "A", "N"))
			n.commit(x, b)
			(&consortium{network: n}).wantStoredStatus(rebuild(), marker, 1)
		})
	}
}

// A has withdrawn a vote in its group with D. Much later, D adds its signature to that record. A's group with B must notice nothing.
func TestCosignedOldVoteUndoesNoBlock(t *testing.T) {
	t.Parallel()
	for _, cosigns := range []bool{false, true} {
		t.Run(fmt.Sprint("cosigns: ", cosigns), func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			_, own := c.private(a, 0, nil, box, "B")
			c.commit(c.all()...)
			paid := c.withheldWrite(c.boxWithSilentCheat(d))
			c.commit(c.all()...)
			vote := c.recordOfVote(a)
			c.publishRecord(vote)
			c.commit(a)
			c.deliver("D", "A")
			c.untilSucceeded(a, paid)
			c.takeAway("D")
			for i := range uint64(30) {
				c.set(a, 0, own, 0, i+1, "B")
				c.commit(a, b)
			}
			block, before := a.Block(), a.Backlog().Rewinds
			refused, done := make(chan error, 1), make(chan struct{})
			go func() {
				defer close(refused)
				for {
					moved := a.Moved()
					if err := a.Judge(block, ledger.Scope{Addresses: []common.Address{own}}); err != nil && a.Block() < block {
						refused <- err
						return
					}
					select {
					case <-moved:
					case <-done:
						return
					}
				}
			}()
			if cosigns {
				vote = c.rewrapped(vote, []string{"D"})
			}
			c.publishRecord(vote)
			c.commit(a, b)
			close(done)
			if undone, refusal := a.Backlog().Rewinds-before, <-refused; undone > 0 || refusal != nil {
				t.Errorf("D has made A undo the blocks of all groups %d times; a read of A's contract with B got: %v", undone, refusal)
			}
		})
	}
}
