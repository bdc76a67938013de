package private

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// restoreWithoutA has the others restore the network. The result starts A, which keeps its private state. Its chain is repaired, so
// it has no file restored-at.
func (c *consortium) restoreWithoutA(to uint64) (startA func() *Node) {
	store := c.stores["A"]
	c.takeAway("A")
	delete(c.stores, "A")
	c.goBack(to)
	return func() *Node { c.startWith("A", store); return c.nodes["A"] }
}

// A stops just after an opening, so its stored head is older than that decision. The restored chain loses the opening.
func TestLostDecisionAfterTheStoredHeadEnds(t *testing.T) {
	t.Parallel()
	for _, hasFile := range []bool{true, false} {
		t.Run(fmt.Sprint("restored-at: ", hasFile), func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			saved := c.commit(c.all()...)
			if err := a.Keeper.Open(t.Context(), ab, common.Address{}); err != nil {
				t.Fatal("the scene is wrong:", err)
			}
			c.commit(c.all()...)
			startA := func() *Node { return c.nodes["A"] }
			if hasFile {
				c.goBack(saved)
			} else {
				startA = c.restoreWithoutA(saved)
			}
			b := c.nodes["B"]
			for range 4 {
				c.commit(b)
			}
			a = startA()
			c.commit(a, b)
			if group := wire.PartiesHash(ab); a.Ledger.Registry.Standing(group).WasOpened() != b.Ledger.Registry.Standing(group).WasOpened() {
				t.Error("the opening of the lost chain counts on A")
			}
			failing, _ := c.private(a, 0, nil, []byte{0xfe}, "B")
			c.commit(a, b)
			if atA, atB := c.statusAt(c.lenientPort(a), failing), c.statusAt(c.lenientPort(b), failing); atA != atB {
				t.Errorf("A serves status %q, and B %q; incidents: %v %v", atA, atB, a.Status().Incidents, b.Status().Incidents)
			}
		})
	}
}

// A restore leaves A's head without a hash. Before the next block, the others restore an older backup.
func TestReplacedChainIsNoticedAfterAnUndo(t *testing.T) {
	t.Parallel()
	for _, rebuilds := range []bool{false, true} {
		t.Run(fmt.Sprint("rebuilds: ", rebuilds), func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			older := c.commit(c.all()...)
			c.set(a, 0, contract, 1, 11, "B") // is lost with the chain
			newer := c.commit(c.all()...)
			c.set(a, 0, contract, 2, 5, "B") // is undone
			c.commit(c.all()...)
			c.goBack(newer)
			c.wait(c.nodes["A"], newer)
			store := c.stores["A"]
			startA := c.restoreWithoutA(older)
			if rebuilds {
				if err := os.RemoveAll(store); err != nil {
					t.Fatal(err)
				}
			}
			b := c.nodes["B"]
			c.wait(b, older)
			failing, _ := c.private(b, 1, nil, []byte{0xfe}, "A")
			c.commit(b)
			c.commit(b)
			a = startA()
			block := c.commit(a, b)
			if atA, atB := c.statusAt(c.lenientPort(a), failing), c.statusAt(c.lenientPort(b), failing); atA != atB {
				t.Errorf("A serves status %q, and B %q; incidents: %v", atA, atB, a.Status().Incidents)
			}
			if value, err := a.servedStorage(contract, common.Hash{31: 1}, block); err != nil || value != (common.Hash{}) {
				t.Error("A refuses, or serves the write of the lost chain:", value.Big(), err)
			}
		})
	}
}

// The new chain grows to the height that A had before.
func TestReplacedChainOfTheSameHeightIsNoticed(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.set(a, 0, contract, 1, 11, "B")
	saved := c.commit(c.all()...)
	c.commit(c.all()...)
	c.commit(c.all()...)
	c.set(a, 0, contract, 2, 5, "B") // is lost with the chain
	height := c.commit(c.all()...)
	a, b := c.restoreWithoutA(saved)(), c.nodes["B"]
	c.commit(b)
	c.set(b, 1, contract, 1, 22, "A")
	failing, _ := c.private(b, 1, nil, []byte{0xfe}, "A")
	block := c.commit(b)
	if c.commit(b) != height {
		t.Fatal("the scene is wrong")
	}
	c.wait(a, height)
	first := c.statusAt(c.lenientPort(a), failing)
	value, err := a.servedStorage(contract, common.Hash{31: 1}, block)
	ofB := c.statusAt(c.lenientPort(b), failing)
	c.commit(a, b)
	later := c.statusAt(c.lenientPort(a), failing)
	if first != "" && first != later {
		t.Errorf("on the new chain, A serves status %s and then %s, and B %s; incidents: %v", first, later, ofB, a.Status().Incidents)
	}
	if now, _ := a.servedStorage(contract, common.Hash{31: 1}, block); err == nil && now != value {
		t.Errorf("at block %d of the new chain, A serves %v and then %v", block, value.Big(), now.Big())
	}
}

// A is paused when the others restore the network, and repairs its chain. geth passes the block of the hold between the executor's
// question for the height and its visit to that block.
func TestHoldIsNotRevisitedOnAReplacedChain(t *testing.T) {
	t.Parallel()
	for _, scene := range []string{"control", "the hold is before the tip", "the hold is at the tip"} {
		t.Run(scene, func(t *testing.T) {
			t.Parallel()
			growsMeanwhile := scene != "control"
			c, a := tagsOnlyPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			saved := c.commit(c.all()...)
			lost := c.set(a, 0, contract, 1, 11, "B")
			c.commit(c.all()...)
			c.withholding("B", []string{"A"}, func() { c.set(c.nodes["B"], 1, contract, 2, 5, "A") })
			c.commit(c.all()...)
			if scene != "the hold is at the tip" {
				c.commit(c.all()...)
			}
			c.wantHeld(contract, a)
			store := c.stores["A"]
			c.restoreWithoutA(saved)
			b := c.nodes["B"]
			grow := func() {
				for range 4 {
					c.commit(b)
				}
			}
			asked, grown := make(chan struct{}), make(chan struct{})
			slow := sync.OnceFunc(func() { close(asked); <-grown })
			socket := c.gethThrough(func(request string) string {
				if growsMeanwhile && strings.Contains(request, "debug_getRawBlock") {
					slow()
				}
				return request
			})
			if !growsMeanwhile {
				grow()
			}
			a, err := Open(ledger.Settings{Geth: socket, Manager: c.managers["A"].socket, Store: store, Publish: c.publishOnce})
			if err != nil {
				t.Fatal(err)
			}
			c.start(a)
			if growsMeanwhile {
				select {
				case <-asked:
				case <-time.After(time.Second): // an executor that waits for the tip asks for no block
				}
				grow()
				close(grown)
			}
			ctx, cancel := context.WithTimeout(t.Context(), rpctest.Patience)
			defer cancel()
			if a.Wait(ctx, c.commit(b)) != nil {
				t.Errorf("A never follows the new chain: %v; %+v", a.Judge(0, ledger.Scope{}), a.Status().Progress)
			}
			block := saved + 2 // that of the hold
			if found, _ := c.chain.Client().TransactionReceipt(t.Context(), lost); found != nil {
				t.Fatal("the scene is wrong")
			}
			if a.Judge(block, ledger.Scope{Addresses: []common.Address{contract}}) != nil {
				return
			}
			if value, _ := a.Storage(contract, common.Hash{31: 1}, block); value != (common.Hash{}) {
				ofB, _ := b.Storage(contract, common.Hash{31: 1}, block)
				t.Errorf("A serves %v, a write of the lost chain, and B has %v; A's incidents: %v; stopped on A: %v, on B: %v",
					value.Big(), ofB.Big(), a.Status().Incidents, a.Status().Stopped, b.Status().Stopped)
			}
		})
	}
}

// The others restore the network, which loses two votes of A. A repairs its chain and its private state, and catches up. Only then does
// D deliver the first payload, and later it publishes the first vote again.
func TestLostVoteIsWithdrawnAfterARebuildOnAReplacedChain(t *testing.T) {
	t.Parallel()
	for _, rebuilds := range []bool{false, true} {
		t.Run(fmt.Sprint("rebuilds: ", rebuilds), func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			contract := c.boxWithSilentCheat(d)
			paid := c.withheldWrite(contract)
			c.commit(c.all()...)
			saved := c.commit(c.all()...)
			offer, _ := a.Offer(wire.PartiesHash(ad))
			land := c.voteInPool(a)
			land()
			c.castByD(*offer.Motion, 100)
			c.untilFree(a)
			c.holdByMarker(ad)
			c.commit(c.all()...)
			c.void(a)
			height, store := a.Block(), c.stores["A"]

			c.takeAway("D") // or its honest software would withdraw D's own vote
			delete(c.stores, "D")
			startA := c.restoreWithoutA(saved)
			if rebuilds {
				if err := os.RemoveAll(store); err != nil {
					t.Fatal(err)
				}
			}
			for c.commit() <= height {
			}
			a = startA()
			c.commit(a)
			c.commit(a)
			c.wantHeld(contract, a)
			c.deliver("D", "A")
			c.wantPaidDespiteLostVote(a, paid, *offer.Motion, land)
		})
	}
}

// The second of two restores loses only a vote, and so no block with an entry in the journal. The voided payload then turns up.
func TestRestoreThatLosesOnlyAVoteRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract := c.boxWithSilentCheat(d)
	paid := c.withheldWrite(contract)
	c.commit(c.all()...)
	older := c.commit(c.all()...)
	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.void(a)
	c.castByD(*offer.Motion, 100)
	c.untilFree(a)
	c.wantReceipt(paid, ledger.ReasonVoided, a)
	c.takeAway("D")
	delete(c.stores, "D")
	newer := c.commit(c.all()...)
	c.set(a, 0, c.contracts[2], 2, 5, "B") // is undone
	c.commit(c.all()...)
	c.goBack(newer)
	c.wait(c.nodes["A"], newer)
	store := c.stores["A"]
	startA := c.restoreWithoutA(older)
	if err := os.RemoveAll(store); err != nil {
		t.Fatal(err)
	}
	for c.commit() <= newer {
	}
	a = startA()
	c.commit(a)
	c.deliver("D", "A")
	c.until("the payload has run", func() bool { c.commit(a); return len(a.CurrentHolds()) == 0 })
	c.commit(a)
	c.wantNoAlarm(a)
}
