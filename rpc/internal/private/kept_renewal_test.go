package private

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// overtakenRenewal has a contract of A and D that is not final. A's node gets the key N, and D keeps the record of the usual change for
// that. A second change, whose version is B's, gives the contract to B and N. N's backup is from before that.
func overtakenRenewal(t *testing.T, versionOfB int) (c *consortium, contract, change common.Address, publish func()) {
	n := newNetwork(t, "A", "B", "C", "D", "N").upgrade()
	for party, version := range map[string]int{"B": versionOfB, "C": wire.Version3, "D": wire.Version3} {
		n.edit(party, func(m *fakeManager) { m.version = version })
	}
	c = newConsortium(n, 0)
	c.takeAway("N")
	_, contract = c.private(c.nodes["A"], 0, nil, box, "D")
	c.commit(c.all()...)
	c.takeAway("D")
	c.takeAway("A")
	c.edit("A", func(m *fakeManager) { m.name = "node1" })
	c.edit("N", func(m *fakeManager) { m.name, m.former, m.payloads = "node1", []string{"A"}, c.managers["A"].payloads })
	c.edit("A", func(m *fakeManager) { m.hasLeft, m.payloads = true, map[string]*tm.Payload{} }, c.all()...)
	c.edit("D", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.startWith("N", c.stores["A"])
	c.startWith("D", c.stores["D"])
	x, d := c.nodes["N"], c.nodes["D"]
	c.commit(c.all()...)
	c.until("A is retired", func() bool {
		x.Open(t.Context(), []string{"D", "N"}, common.Address{})
		return x.Ledger.Registry.AreRetired([]string{"A"})
	})

	change, _ = c.propose(x, withoutMove(replacing("A", "N", contract)))
	c.commit(c.all()...)
	var kept []byte
	c.delaying(func() {
		c.vote(x, 0, change, statedb.ExtensionVote(true))
		c.vote(d, 0, change, statedb.ExtensionVote(true))
		c.commit(c.all()...)
		kept = c.keptChange(change)
	})

	c.edit("N", func(m *fakeManager) { c.backups["N"] = backup{"", maps.Clone(m.payloads), nil} })
	second := withoutMove(replacing("A", "N", contract))
	second.Replace["D"] = "B"
	c.change(map[string]*Node{"A": x, "N": x, "B": c.nodes["B"], "D": d}, "A", second)
	c.takeAway("D")
	c.wantParties(x, contract, "B", "N")
	return c, contract, change, func() {
		c.public(1, &wire.MarkerAddress, kept)
		c.commit(c.all()...)
	}
}

// B and N are final. A handover for the void change would replace their contract when its block runs again.
func TestOvertakenRenewalGetsNoHandover(t *testing.T) {
	t.Parallel()
	c, _, change, publish := overtakenRenewal(t, wire.LatestVersion)
	publish()
	if x := c.nodes["N"]; c.changeAt(x, change).State != ledger.ChangeVoid {
		t.Fatal("the scene is wrong")
	} else if c.signsForD(c.handoverByD(x, change, []byte{0}, 1), "N") {
		t.Error("N signs a false state of a contract that it has with B")
	}
}

// The second change has no tags, so D could still decline it with a late payload. The first would then apply, and take the contract out
// of the checkpoint of B and N.
func TestCheckpointWaitsForAnOvertakenRenewal(t *testing.T) {
	t.Parallel()
	c, contract, change, publish := overtakenRenewal(t, wire.Version3)
	publish()
	b, x := c.nodes["B"], c.nodes["N"]
	c.edit("B", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.until("N says why the group is not final", func() bool {
		c.commit(c.all()...)
		waiting := x.Status().NotFinal
		return len(waiting) == 1 && strings.Contains(waiting[0].Text, "has to end first")
	})
	c.edit("D", hasLeft, c.all()...)
	c.untilState(x, change, ledger.ChangeVoid)
	c.untilFinal(x, b)
	c.set(b, 0, contract, 0, 42, "N")
	c.commit(c.all()...)
	c.wantValue(contract, 0, 42, b, x)
}

// The restored N lacks the text of the second change, or the state of the checkpoint that has followed it.
func TestRestoredNodeSignsNoOvertakenHandover(t *testing.T) {
	t.Parallel()
	for name, version := range map[string]int{"text": wire.LatestVersion, "checkpoint": wire.Version3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, contract, change, publish := overtakenRenewal(t, version)
			b := c.nodes["B"]
			c.edit("B", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
			c.untilFinal(c.nodes["N"], b)
			publish()
			paid := c.set(b, 0, contract, 0, 42, "N")
			x := c.restore("N")
			c.commit(b, x)
			if c.signsForD(c.handoverByD(x, change, []byte{0}, 1), "N") {
				t.Error("N signs a false state of a contract that it has with B")
			}
			c.deliver("B", "N")
			c.untilFree(x)
			c.wantReceipt(paid, "", x, b)
		})
	}
}

// The contract comes to its final group by a handover from B alone. The restored N has the text of that change, and not its state.
func TestNodeThatLacksAHandedOverStateSignsNoOvertakenHandover(t *testing.T) {
	t.Parallel()
	c, contract, change, publish := overtakenRenewal(t, wire.Version3)
	b, x, third := c.nodes["B"], c.nodes["N"], c.nodes["C"]
	c.change(map[string]*Node{"B": b, "N": x}, "B", withoutMove(removing("N", contract)))
	c.edit("B", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.edit("C", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.untilFinal(b)
	c.change(map[string]*Node{"B": b, "C": third, "N": x}, "B", withoutMove(wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"C", "N"}}))
	var text []string
	last := x.Ledger.Registry.ChangesFrom(0)[0]
	statedb.ReadAttachment(t.Context(), x.Manager, last.Motion.Parties, last.Content().Attachment, func(name []byte) bool {
		text = append(text, string(name))
		return true
	})
	publish()
	c.edit("N", func(m *fakeManager) {
		for name, payload := range m.payloads {
			if slices.Contains(text, name[:min(len(name), statedb.AttachmentNameBytes)]) {
				c.backups["N"].payloads[name] = payload
			}
		}
	})
	x = c.restore("N")
	c.commit(b, x)
	now, done := x.Inspect()
	if done(); len(now.Changing) != 2 || now.Changing[0].LacksText() {
		t.Fatalf("the scene is wrong: %+v", now.Changing)
	}
	if c.signsForD(c.handoverByD(x, change, []byte{0}, 1), "N") {
		t.Error("N signs a false state of a contract that it has with B and C")
	}
}
