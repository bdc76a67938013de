package private

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// writeToLose has A set slot 1 to 11. The result has some parties lose that payload, and rebuild their state.
func (c *consortium) writeToLose(contract common.Address, parties []string) (lose func(parties ...string)) {
	return c.toLose(func() { c.set(c.nodes["A"], 0, contract, 1, 11, parties...) })
}

// toLose is writeToLose for any transaction that A sends.
func (c *consortium) toLose(send func()) (lose func(parties ...string)) {
	var lost []string
	c.edit("A", func(m *fakeManager) { lost = slices.Collect(maps.Keys(m.payloads)) })
	send()
	c.edit("A", func(m *fakeManager) { lost = wire.Without(slices.Collect(maps.Keys(m.payloads)), lost...) })
	c.commit(c.all()...)
	return func(parties ...string) {
		for _, party := range parties {
			c.edit(party, func(m *fakeManager) { delete(m.payloads, lost[0]) })
		}
		for _, party := range parties {
			c.commit(c.rebuild(party))
		}
	}
}

func (c *consortium) wantSameSlot(contract common.Address, first, second string) {
	c.Helper()
	x, y := c.nodes[first], c.nodes[second]
	c.commit(x, y)
	for _, each := range []*Node{x, y} {
		c.until("no group is held", func() bool { return len(each.CurrentHolds()) == 0 })
	}
	block := c.commit(x, y)
	a, _ := x.Storage(contract, common.Hash{31: 1}, block) // what the node would serve after an acknowledgement
	if b, _ := y.Storage(contract, common.Hash{31: 1}, block); a != b {
		scope := ledger.Scope{Addresses: []common.Address{contract}}
		c.Errorf("honest parties differ: %s has %v, and %s has %v\n%s's gate: %v\n%s's gate: %v",
			first, a.Big(), second, b.Big(), first, x.Judge(block, scope), second, y.Judge(block, scope))
	}
}

// A and D add B. D keeps the signed handover back. A loses a payload, which D votes to void too. D then publishes the handover.
func TestHandoverThatIsKeptUntilAfterAVoidStands(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	_, contract := c.private(c.nodes["A"], 0, nil, box, "D")
	c.commit(c.all()...)
	c.private(c.nodes["A"], 0, nil, box, "B", "D")
	c.commit(c.all()...)
	lose := c.writeToLose(contract, ad)
	handover := c.keepHandover("D", adding("B", contract))
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })
	lose("A")
	a := c.nodes["A"]
	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.void(a)
	c.castByD(*offer.Motion, 1)
	c.commit(c.all()...)
	c.public(1, &wire.MarkerAddress, handover)
	c.until("B has the contract", func() bool { c.commit(c.all()...); _, has := c.nodes["B"].Contract(contract); return has })
	c.wantSameSlot(contract, "A", "B")
}

// Nobody cheats. B leaves a contract of A and B, and A then adds D. A and B lose an old payload, and void it.
func TestHandedOverStateOutlastsAVoidInAnEarlierGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	_, contract := c.private(c.nodes["A"], 0, nil, box, "B")
	c.commit(c.all()...)
	lose := c.writeToLose(contract, ab)
	c.change(map[string]*Node{"A": c.nodes["A"], "B": c.nodes["B"]}, "A", removing("B", contract))
	c.change(map[string]*Node{"A": c.nodes["A"], "D": c.nodes["D"]}, "A", adding("D", contract))
	c.wantValue(contract, 1, 11, c.nodes["A"], c.nodes["D"])
	lose("A", "B")
	c.void(c.nodes["A"], c.nodes["B"])
	c.wantSameSlot(contract, "A", "D")
}

// Nobody cheats. A contract of A copies a value from one of A and B, and A then adds D. A and B lose that contract's creation, and void it.
func TestHandedOverStateOutlastsAVoidInAWiderGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	c.private(c.nodes["A"], 0, nil, box, "B")
	c.commit(c.all()...)
	var read common.Address
	lose := c.toLose(func() { _, read = c.private(c.nodes["A"], 0, nil, box, "B") })
	// The constructor stores the size of the other contract's code in slot 1, and returns one byte of code.
	code := slices.Concat([]byte{byte(vm.PUSH20)}, read[:], []byte{
		byte(vm.EXTCODESIZE), byte(vm.PUSH1), 1, byte(vm.SSTORE), byte(vm.PUSH1), 1, byte(vm.PUSH0), byte(vm.RETURN),
	})
	_, contract := c.private(c.nodes["A"], 0, nil, code)
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": c.nodes["A"], "D": c.nodes["D"]}, "A", adding("D", contract))
	c.wantSameSlot(contract, "A", "D")
	if t.Failed() {
		t.Fatal("the scene is wrong")
	}
	lose(ab...)
	a := c.nodes["A"]
	offer, _ := a.Offer(wire.PartiesHash(ab))
	for _, party := range ab {
		if _, err := c.nodes[party].Void(t.Context(), offer.ID, true); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	c.wantSameSlot(contract, "A", "D")
}

func TestHandedOverStateOutlastsALaterVoid(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.untilFree(a, b, d)
	var marker common.Hash
	lose := c.toLose(func() { marker = c.set(a, 0, contract, 1, 11, ab...) })
	c.change(map[string]*Node{"A": a, "B": b, "D": d}, "A", adding("D", contract))
	lose(ab...)
	a, b = c.nodes["A"], c.nodes["B"]
	c.commit(a, b)
	c.until("A warns of the vote", func() bool {
		return slices.ContainsFunc(a.Status().Held, func(h changes.Hold) bool { return strings.Contains(h.Text, "look for it in backups") })
	})
	c.void(a, b)
	c.untilFree(a, b, d)
	c.wantReceipt(marker, ledger.ReasonVoided, a, b)
	c.wantValue(contract, 1, 11, a, b, d)

	a = c.rebuild("A")
	c.untilFree(a)
	c.wantValue(contract, 1, 11, a)
}

// A voids a payload of D while a handover to B is on its way. That has not changed the contract, so no block runs again.
func TestVoidInAnotherGroupUndoesNoHandover(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box)
	c.private(a, 0, nil, box, "B")
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.holdByMarker(ad)
	c.commit(c.all()...)
	var change []byte
	c.delaying(func() { change = c.keptRecord("A", adding("B", contract)) })
	var handover []byte
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, change)
		c.commit(c.all()...)
		handover = c.signedHandover()
		c.takeAway("B")
	})
	c.edit("D", hasLeft, a)
	c.void(a)
	c.untilFree(a)
	before := a.Backlog().Rewinds
	c.public(1, &wire.MarkerAddress, handover)
	c.commit(a)
	if a.Backlog().Rewinds != before {
		t.Error("A has run blocks again")
	}
}

// Both parties lose two payloads, and only B loses its results too.
func TestPartyThatKeepsTheResultsOfALostPayloadIsToldOfTheVote(t *testing.T) {
	t.Parallel()
	for name, isLostOnA := range map[string]bool{"A lacks it": true, "A has it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			c.commit(c.all()...)
			kept := map[string]map[string]*tm.Payload{}
			for _, party := range ab {
				c.edit(party, func(m *fakeManager) { kept[party] = maps.Clone(m.payloads) })
			}
			first, second := c.set(a, 0, contract, 1, 11, "B"), c.set(a, 0, contract, 1, 12, "B")
			c.commit(c.all()...)
			c.edit("B", func(m *fakeManager) { m.payloads = kept["B"] })
			if isLostOnA {
				c.edit("A", func(m *fakeManager) { m.payloads = kept["A"] })
			}
			b := c.rebuild("B")
			c.commit(a, b)
			hold := b.Status().Held[0]
			if hold.Transaction != first || !slices.Equal(hold.Further, []common.Hash{second}) {
				t.Errorf("the vote names %v and %v", hold.Transaction, hold.Further)
			}
			if _, err := b.Void(t.Context(), hold.ID, true); err != nil {
				t.Fatal(err)
			}
			c.until("B has voted", func() bool { c.commit(a, b); return b.Status().Held[0].HasApproved })
			if found := a.Status().Incidents; isLostOnA != (len(found) == 1 && found[0].Kind == ledger.IncidentLost) {
				t.Error("A reports", found)
			}
		})
	}
}
