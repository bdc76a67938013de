package private

import (
	"fmt"
	"maps"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func isVote(p *tm.Payload) bool {
	t := wire.Decode(p.Payload)
	return t != nil && statedb.IsVoteOrCancel(t.Data)
}

// movedFromC has a contract go from A and C to A and a successor, without tags. A's backup is older than that. A and C have
// another contract, and then become final.
func movedFromC(t *testing.T, successor string) (c *consortium, contract common.Address) {
	c = newConsortium(newNetwork(t, allParties...), 0)
	_, contract = c.private(c.nodes["A"], 0, nil, box, "C")
	c.private(c.nodes["A"], 0, nil, box, "C")
	c.commit(c.all()...)
	c.backUp("A")
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": c.nodes["A"], "C": c.nodes["C"], successor: c.nodes[successor]}, "A", replacing("C", successor, contract))
	c.upgradeUntilFinal("A", "C")
	c.commit(c.all()...)
	return c, contract
}

// wantOneReceiptAfterRestore has B write to a contract of the final group of A and B. A is then restored, and gets B's payloads.
// It gets those of C, which is no party of that group, before or after it is asked.
func (c *consortium) wantOneReceiptAfterRestore(contract common.Address, isLate bool) {
	b := c.nodes["B"]
	c.commit(c.all()...)
	tx := c.set(b, 0, contract, 0, 5, "A")
	c.commit(c.all()...)
	status := func(x *Node) string {
		return c.lenientPort(x)("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx)).Get("result.status").Str
	}
	if c.wantReceipt(tx, "", c.nodes["A"], b); status(c.nodes["A"]) != "0x1" || c.receipt(b, tx).Group != wire.PartiesHash(ab) {
		c.Fatal("the scene is wrong")
	}
	c.stops["A"]()
	c.edit("A", func(m *fakeManager) { m.payloads = c.backups["A"].payloads })
	c.deliver("B", "A")
	c.edit("A", func(m *fakeManager) { // if B has had C's old vote, it has lost or withholds it
		maps.DeleteFunc(m.payloads, func(_ string, p *tm.Payload) bool { return p.Sender == "C" && !p.Proven && isVote(p) })
	})
	if !isLate {
		c.deliver("C", "A")
	}
	c.startWith("A", c.copyOf(c.backups["A"].store))
	a := c.nodes["A"]
	c.commit(a, b)
	c.until("A lacks none of B's payloads", func() bool { return a.CurrentHolds()[wire.PartiesHash(ab)].Cause != statedb.CausePayload })
	c.commit(a, b)
	if status(a) == "0x0" {
		c.Errorf("A has served status 1, as B does. After its restore it serves status 0: %s", c.receipt(a, tx).Reason)
	}
	c.deliver("C", "A")
	c.untilRead("A")
	c.until("no group is held", func() bool { c.commit(a, b); return len(a.CurrentHolds()) == 0 })
	c.commit(a, b)
	for _, incident := range a.Status().Incidents {
		if incident.Kind == ledger.IncidentDiffers {
			c.Error(incident.Text)
		}
	}
	if got := status(a); got != "0x1" {
		c.Errorf("the status is %q with C's payloads", got)
	}
}

// B lacks or withholds one old vote, and C is away. The group of A and C is paused before its own checkpoint, and so still has
// the contract.
func TestPausedFormerGroupTakesNoContractOfACheckpoint(t *testing.T) {
	t.Parallel()
	for _, isLate := range []bool{false, true} {
		t.Run(fmt.Sprint("C is late: ", isLate), func(t *testing.T) {
			t.Parallel()
			c, contract := movedFromC(t, "B")
			c.upgradeUntilFinal(ab...)
			c.wantOneReceiptAfterRestore(contract, isLate)
		})
	}
}

// Nobody cheats. D never upgrades and leaves, and B takes its place. That change looks overtaken by a group that is paused before
// its checkpoint.
func TestPausedFormerGroupOvertakesNoChange(t *testing.T) {
	t.Parallel()
	for _, isLate := range []bool{false, true} {
		t.Run(fmt.Sprint("C is late: ", isLate), func(t *testing.T) {
			t.Parallel()
			c, contract := movedFromC(t, "D")
			c.takeAway("D")
			c.edit("D", hasLeft, c.all()...)
			c.edit("B", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
			c.change(map[string]*Node{"A": c.nodes["A"], "B": c.nodes["B"]}, "A", replacing("D", "B", contract))
			c.wantOneReceiptAfterRestore(contract, isLate)
		})
	}
}
