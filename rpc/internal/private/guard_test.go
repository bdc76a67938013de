package private

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The guard stops a group whose results differ from those that the node has served.

// damageLastPayload changes the value that a node's last payload writes, and has the node run its blocks again.
func (c *consortium) damageLastPayload(party string, data []byte) *Node {
	c.edit(party, func(m *fakeManager) {
		var hash string
		for _, each := range slices.Backward(m.arrivals) { // each attempt at a decision can add an attachment
			var part statedb.AttachmentPart
			if hash = string(each); json.Unmarshal(m.payloads[hash].Payload, &part) != nil || part.Content == nil {
				break
			}
		}
		damaged := *m.payloads[hash]
		t := wire.Decode(damaged.Payload)
		t.Data = data
		damaged.Payload, _ = t.Encode()
		m.payloads = maps.Clone(m.payloads)
		m.payloads[hash], m.isCutOff = &damaged, true
	})
	x := c.rebuild(party)
	c.commit(x)
	return x
}

func (c *consortium) wantNoAlarm(nodes ...*Node) {
	c.Helper()
	for _, x := range nodes {
		if found := x.Status().Incidents; len(found) > 0 {
			c.Errorf("alarm on %v: %s", x.Manager.LastIdentity().Keys, found[0].Text)
		}
	}
}

func TestGuardStopsOnlyItsGroupUntilTheOperatorAcknowledges(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ab...).upgrade(), 0)
	a := c.nodes["A"]
	_, shared := c.private(a, 0, nil, box, "B")
	_, own := c.private(a, 0, nil, box)
	c.commit(a)
	tx := c.set(a, 0, own, 0, 80)
	block := c.commit(a)
	c.damageLastPayload("A", write(0, 81))

	c.backUp("A") // a restart
	a = c.nodes["A"]
	c.commit(a)
	incidents := a.Status().Incidents
	if len(incidents) != 1 || incidents[0].Kind != ledger.IncidentDiffers || incidents[0].Block != block {
		t.Fatal(incidents)
	}
	_, readErr := a.servedStorage(own, common.Hash{}, a.Block())
	_, receiptErr := a.servedReceipt(tx)
	_, writeErr := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", nil)
	for _, err := range []error{readErr, receiptErr, writeErr, a.Judge(a.Block(), ledger.Scope{AllGroups: true})} {
		c.wantError(err, fmt.Sprint("in block ", block))
	}
	c.wantContract(a, own, changes.ContractStopped, "A")
	c.wantValue(shared, 0, 0, a)

	if existed, err := a.Acknowledge(t.Context(), incidents[0].ID); !existed || err != nil {
		t.Fatal(existed, err)
	}
	c.wantValue(own, 0, 81, a)
	a = c.rebuild("A")
	c.commit(a)
	c.wantValue(own, 0, 81, a)
}

func TestRebuiltNodeRefusesUntilItHasTheBlockThatItHadBefore(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A").upgrade(), 0)
	_, contract := c.private(c.nodes["A"], 0, nil, box)
	block := c.commit(c.all()...)
	c.stops["A"]()
	stopped := c.node("A", c.stores["A"])
	stopped.forgeLastServed(block + 2) // as if geth had lost two blocks
	stopped.Close()
	a := c.rebuild("A")
	c.until("the node has run geth's blocks", func() bool { return a.Block() == block })
	c.wantError(a.Judge(block, ledger.Scope{Addresses: []common.Address{contract}}), "blocks that it had before")
	c.commit()
	c.commit(a)
	c.wantValue(contract, 0, 0, a)
}

func TestGuardAcceptsWritesThatCancelOutInABlockThatRanInParts(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.set(a, 0, c.contracts[2], 7, 5, "B")
	c.withholding("B", []string{"A"}, func() { c.set(b, 0, c.contracts[2], 7, 0, "A") })
	c.commit(a, b)
	c.deliver("B", "A")
	c.untilFree(a)
	c.wantNoAlarm(a)
	a = c.rebuild("A")
	c.commit(a)
	c.wantNoAlarm(a)
}

func TestGuardStillWatchesAfterAVoidInAWiderGroup(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	_, own := c.private(a, 0, nil, box)
	c.commit(c.all()...)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.set(a, 0, own, 0, 80)
	c.commit(c.all()...)
	c.wantValue(own, 0, 80, a)
	c.void(a, b, d)
	c.untilFree(a)
	a = c.damageLastPayload("A", write(0, 81))
	if len(a.Status().Incidents) == 0 {
		t.Error("no alarm; the value is now", c.value(a, own, 0))
	}
}

func TestGuardAcceptsAReceiptThatComesBeforeThatOfAnEarlierStep(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	old := d.Ledger.Registry.Standing(wire.PartiesHash(abd)).Key
	d.PublishAlone(t.Context(), d.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: d.Block(), Number: 1, Span: wire.Span{First: 1, Last: 1}}, abd, ab))
	c.commit(c.all()...)
	c.set(a, 0, c.contracts[1], 0, 1, abd...) // opens the group again
	c.commit(c.all()...)
	c.withheldWrite(c.contracts[1])
	hash := make([]byte, 64)
	c.public(0, &wire.MarkerAddress, old.Tagged(hash, wire.MarkerInput(hash, c.account(0), c.nonces[c.account(0)])))
	c.commit(c.all()...)
	c.deliver("D", "A")
	c.until("A has run it", func() bool { return len(a.CurrentHolds()) == 0 })
	c.wantNoAlarm(a)
}

// A copy of a running node's files is what a kill leaves.
func TestGuardWatchesALateResultAfterAKill(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	c.edit("A", func(m *fakeManager) { m.isCutOff = true })
	marker := c.withheldWrite(c.contracts[1])
	block := c.commit(c.all()...)
	c.backUp("A") // a restart, which writes the journal
	a = c.nodes["A"]
	c.wait(a, block)
	c.deliver("D", "A")
	c.until("it has run", func() bool { return len(a.CurrentHolds()) == 0 && c.isComplete(a) })
	c.wantReceipt(marker, "", a)
	killed := c.copyOf(c.stores["A"])
	c.stops["A"]()
	c.startWith("A", killed)
	a = c.nodes["A"]
	c.commit(a)
	c.wantReceipt(marker, "", a)
	a = c.damageLastPayload("A", write(0, 81))
	if len(a.Status().Incidents) == 0 {
		value, _ := a.Storage(c.contracts[1], common.Hash{}, a.Block())
		t.Error("no alarm; the value was 80, and is", value.Big())
	}
}

// A loses a payload of the group with D that it has served, and voids it. Its own group has a later result, which stays.
func TestGuardWatchesSmallerGroupsAfterAVoid(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })
	_, contract := c.private(d, 0, nil, box, "A")
	_, own := c.private(a, 2, nil, box)
	c.commit(c.all()...)
	var before map[string]*tm.Payload
	c.edit("A", func(m *fakeManager) { before = maps.Clone(m.payloads) })
	lost := c.taggedWrite(d, ad, contract, wire.Without(ad, "D"))
	c.commit(c.all()...)
	c.deliver("D", "A")
	c.untilFree(a)
	c.wantReceipt(lost, "", a)
	c.takeAway("D")
	c.edit("D", hasLeft, a)
	c.edit("A", func(m *fakeManager) { m.payloads = before })
	kept := c.set(a, 2, own, 0, 5)
	at := wire.PositionOf(c.commit(a), 0)
	c.wantReceipt(kept, "", a)

	a = c.rebuild("A")
	c.commit(a)
	group := wire.PartiesHash([]string{"A"})
	if isWatched, _ := a.Journal.HasServed(group, at); !isWatched {
		t.Fatal("setup")
	}
	c.void(a)
	c.untilFree(a)
	c.commit(a)
	c.wantReceipt(lost, "voted", a)
	c.wantReceipt(kept, "", a)
	if isWatched, err := a.Journal.HasServed(group, at); !isWatched || err != nil {
		t.Errorf("A serves a result that its journal lacks, so the guard would accept any other; error %v", err)
	}
}

// checkpointToLose makes a group of A and B final, beside an old member. B keeps an old payload back. loseAndVoid has both lose
// the checkpoint's state and the write before it, and void these.
func checkpointToLose(t *testing.T) (c *consortium, contract common.Address, deliver, loseAndVoid func()) {
	c = newConsortium(newNetwork(t, abd...), 0)
	_, contract = c.private(c.nodes["A"], 0, nil, box, "B")
	c.commit(c.all()...)
	deliver = c.untagged("B", wire.Transaction{Version: wire.Version2, To: &contract, Data: write(1, 66), Parties: ab})
	c.commit(c.all()...)
	var before, lost []string
	c.edit("A", func(m *fakeManager) { before = slices.Collect(maps.Keys(m.payloads)) })
	c.set(c.nodes["A"], 0, contract, 2, 5, "B")
	c.commit(c.all()...)
	c.upgradeUntilFinal(ab...)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) {
			lost = append(lost, wire.Without(slices.Collect(maps.Keys(m.payloads)), before...)...)
		})
	}
	return c, contract, deliver, func() {
		for _, party := range ab {
			c.stops[party]()
		}
		for _, party := range ab {
			c.edit(party, func(m *fakeManager) {
				for _, name := range lost {
					delete(m.payloads, name)
				}
			})
		}
		a, b := c.rebuild("A"), c.rebuild("B")
		c.commit(c.all()...)
		for _, x := range []*Node{a, b} {
			if !x.CurrentHolds()[wire.PartiesHash(ab)].HoldsPast {
				t.Fatal("the scene is wrong:", x.Status())
			}
		}
		c.void(a, b)
		c.until("the groups are free", func() bool { c.commit(a, b); return len(a.CurrentHolds())+len(b.CurrentHolds()) == 0 })
	}
}

// The parties void the lost state of their checkpoint, and go on. B then delivers an old payload that sets another slot than the later
// write. finality-limits.md says that the guard stops the group.
func TestGuardCoversTheStateFromBeforeAGroupWasFinal(t *testing.T) {
	t.Parallel()
	c, contract, deliver, loseAndVoid := checkpointToLose(t)
	loseAndVoid()
	a := c.nodes["A"]
	c.stops["B"]() // as a cheat, it sends no digest that would show the difference

	tx := c.set(a, 0, contract, 0, 80, "B")
	block := c.commit(a)
	secondSlot := func() string {
		return c.lenientPort(a)("eth_getStorageAt", fmt.Sprintf(`["%v","0x1","%#x"]`, contract, block)).Get("result").Str
	}
	served := secondSlot()
	if c.wantReceipt(tx, "", a); served == "" || guardStops(a) > 0 || !a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinalAfter(block-1) {
		t.Fatal("the scene is wrong:", served, a.Status())
	}
	deliver()
	c.until("the old payload has run", func() bool {
		value, _ := a.Storage(contract, common.Hash{31: 1}, c.commit(a))
		return value == common.Hash{31: 66}
	})
	if now := secondSlot(); now != "" && now != served || guardStops(a) == 0 {
		t.Errorf("the slot was %s in block %d, and is now %q; the guard has stopped %d groups", served, block, now, guardStops(a))
	}
}

// Nobody cheats. The parties have served a write of their final group, lose the checkpoint's state, and void that. The vote is to
// count as their acknowledgement.
func TestVoidOfACheckpointCountsAsAnAcknowledgement(t *testing.T) {
	t.Parallel()
	c, contract, _, loseAndVoid := checkpointToLose(t)
	tx := c.set(c.nodes["A"], 0, contract, 0, 80, "B")
	c.commit(c.all()...)
	c.wantReceipt(tx, "", c.nodes["A"], c.nodes["B"])
	loseAndVoid()
	for _, party := range ab {
		if x := c.nodes[party]; guardStops(x) > 0 {
			t.Errorf("%s has voted for the void, and its guard has stopped the group: %v", party, x.Status().Incidents)
		}
	}
}
