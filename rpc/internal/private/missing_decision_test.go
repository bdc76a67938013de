package private

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A's backup has a contract in a group that is not final. The contract has since gone to the final group of A and B, which has written
// to it. A is restored while B is away. Nobody cheats.
func TestRestoredNodeServesNoCopyFromBeforeAFinalGroup(t *testing.T) {
	t.Parallel()
	for _, lacks := range []string{"checkpoint", "text"} {
		t.Run(lacks, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...), 0)
			upgrade := func(m *fakeManager) { m.version = wire.LatestVersion }
			first := map[string]string{"checkpoint": "A", "text": "D"}[lacks]
			_, contract := c.private(c.nodes["A"], 0, nil, box, first)
			c.commit(c.all()...)
			c.set(c.nodes["A"], 0, contract, 0, 100, first)
			c.commit(c.all()...)
			c.backUp("A")
			var digests []tm.Digest
			c.edit("A", func(m *fakeManager) { digests = slices.Clone(m.digests) })
			a, b := c.nodes["A"], c.nodes["B"]
			c.commit(c.all()...)
			if lacks == "checkpoint" {
				c.change(map[string]*Node{"A": a, "B": b}, "A", withoutMove(adding("B", contract)))
				c.upgradeUntilFinal(ab...)
			} else { // D has an earlier release, and is denied for a while
				c.takeAway("D")
				c.edit("D", hasLeft, a, b)
				c.edit("A", upgrade, a, b)
				c.edit("B", upgrade, a, b)
				c.change(c.nodes, "A", withoutMove(replacing("D", "B", contract)))
				c.edit("D", isAllowed, a, b)
			}
			paid := c.set(b, 0, contract, 0, 42, "A")
			block := c.commit(a, b)
			c.wantReceipt(paid, "", a, b)
			served := c.slotAtPort(a, contract, block)
			if common.HexToHash(served) != (common.Hash{31: 42}) || !a.Ledger.Registry.Standing(wire.PartiesHash(ab)).IsFinalAfter(block-1) {
				t.Fatal("the scene is wrong:", served)
			}

			c.stops["A"]()
			c.takeAway("B")
			c.edit("B", func(m *fakeManager) { m.isCutOff = true })
			c.edit("A", func(m *fakeManager) { m.digests, m.comparisons = digests, map[string]string{"B": tm.ComparisonFailed} })
			a = c.restore("A")
			c.commit(a)
			if a.CurrentHolds()[wire.PartiesHash(ab)].At == 0 {
				t.Fatal("the scene is wrong: the group of A and B is not paused")
			}
			for _, at := range []string{fmt.Sprintf("%#x", block), "latest"} {
				now := c.lenientPort(a)("eth_getStorageAt", fmt.Sprintf(`["%v","0x0","%s"]`, contract, at)).Get("result").Str
				if now != "" && now != served {
					t.Errorf("at %s, A has served %v, and serves %v; incidents: %v", at, common.HexToHash(served).Big(), common.HexToHash(now).Big(), a.Status().Incidents)
				}
			}
		})
	}
}

// The group of A and D has lost a payload from before its checkpoint, whose state A has. B then gives A a contract that it does not name.
func TestHoldBeforeACheckpointBlocksNoOtherHandover(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, d, group := c.nodes["A"], c.nodes["D"], wire.PartiesHash(ad)
	_, contract := c.private(c.nodes["B"], 0, nil, box)
	c.private(a, 0, nil, box, "B")
	c.openAndStopD()
	tx := wire.Transaction{Version: wire.Version4, From: c.account(1), To: &common.Address{1}, Message: true, Parties: ad}
	text, _ := tx.Encode()
	hash, err := d.Manager.Send(t.Context(), text, "D", []string{"A"}, true)
	if err != nil {
		t.Fatal("setup: ", err)
	}
	c.public(1, &wire.MarkerAddress, a.Ledger.Registry.Standing(group).Key.Tagged(hash, wire.MarkerInput(hash, tx.From, c.nonces[tx.From])))
	c.commit(a)
	c.startWith("D", c.stores["D"])
	c.backUp("A") // the restart ends the wait for D
	c.until("the group is final", func() bool { return c.nodes["A"].Ledger.Registry.Standing(group).IsFinal() })
	c.commit(c.all()...)
	c.takeAway("D")
	for _, party := range ad {
		c.edit(party, func(m *fakeManager) { delete(m.payloads, string(hash)) })
	}
	a, b := c.rebuild("A"), c.nodes["B"]
	c.commit(a, b)
	if h := a.CurrentHolds()[group]; h.Cause != statedb.CausePayload || h.HoldsPast {
		t.Fatalf("the scene is wrong: %+v", h)
	}

	change, _ := c.propose(b, withChainID(adding("A", contract)))
	c.commit(a, b)
	c.approveDespitePause(a, change)
	c.commit(a, b)
	c.untilState(a, change, ledger.ChangeDone)
}
