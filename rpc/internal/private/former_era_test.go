package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

// A contract of A, B and D goes to A and B, and gets a call without an announcement, which fails. A and B then give their chain id to
// A, B and C, with another contract. While the first change waits on A, the group's URL must refuse that call's block, or show the failure.
func TestUnannouncedCallOfAFormerEra(t *testing.T) {
	t.Parallel()
	begin := func(t *testing.T) (c *consortium, brought, own common.Address, path string) {
		c = newConsortium(newNetwork(t, "A", "B", "C", "D").upgrade(), 0)
		c.awaitTagsOnly(c.all()...)
		a := c.nodes["A"]
		_, brought = c.private(a, 0, nil, box, abd...)
		_, own = c.private(a, 0, nil, box, "B")
		c.commit(c.all()...)
		return c, brought, own, c.groupAt(a, ab).Path()
	}
	call := func(c *consortium, contract common.Address) (common.Hash, uint64) {
		tx := c.stored("B", &contract, write(0, 4))
		c.publish(tx)
		return tx.Hash(), c.commit(c.all()...)
	}
	listed := func(c *consortium, party, path string, tx common.Hash, block uint64) string { // "" for a refusal
		answer := OpenURLs(c.T, c.nodes[party], c.geth, false)(path)("eth_getBlockReceipts", fmt.Sprintf(`["%#x"]`, block))
		return answer.Get(fmt.Sprintf(`result.#(transactionHash=="%v").status`, tx)).Str
	}

	t.Run("A has lost a payload", func(t *testing.T) {
		t.Parallel()
		c, brought, own, path := begin(t)
		lose := c.toLose(func() { c.set(c.nodes["D"], 0, brought, 0, 1, "A", "B") })
		c.change(c.nodes, "A", removing("D", brought))
		tx, block := call(c, brought)
		c.change(c.nodes, "A", withChainID(adding("C", own)))
		c.commit(c.all()...)
		first, atB := listed(c, "A", path, tx, block), listed(c, "B", path, tx, block)
		if first != "0x0" || atB != "0x0" || c.groupAt(c.nodes["A"], abc).Path() != path {
			t.Fatal("the scene is wrong:", first, atB)
		}
		var meanwhile string
		c.withholding("B", []string{"A"}, func() {
			c.withholding("D", []string{"A"}, func() {
				lose("A")
				if len(c.nodes["A"].CurrentHolds()) != 1 {
					t.Fatal("the scene is wrong:", c.nodes["A"].Status().Held)
				}
				meanwhile = listed(c, "A", path, tx, block)
			})
		})
		c.deliver("D", "A")
		c.untilFree(c.nodes["A"])
		c.wantNoAlarm(c.nodes["A"])
		c.wantOneStatus("B, A, A in the pause, A later", atB, first, meanwhile, listed(c, "A", path, tx, block))
	})

	t.Run("D withholds a payload", func(t *testing.T) {
		t.Parallel()
		c, brought, own, path := begin(t)
		a, b := c.nodes["A"], c.nodes["B"]
		removal := c.changeBehindMarker(removing("D", brought), abd)
		tx, block := call(c, brought)
		if before := listed(c, "A", path, tx, block); before != "" {
			t.Fatal("the scene is wrong, as the block is not refused before the move:", before)
		}
		move, _ := c.propose(a, withChainID(adding("C", own)))
		c.commit(c.all()...)
		c.vote(b, 0, move, statedb.ExtensionVote(true))
		c.vote(c.nodes["C"], 0, move, statedb.ExtensionVote(true))
		c.commit(c.all()...)
		c.until("the chain id has moved", func() bool { return c.changeAt(a, move).State == ledger.ChangeDone })
		c.commit(c.all()...)
		first := listed(c, "A", path, tx, block)
		c.void(a, b, c.nodes["D"])
		c.untilChange(a, removal, ledger.ChangeDone)
		c.untilFree(a, b)
		c.wantNoAlarm(a)
		c.wantOneStatus("A in the pause, A later, A by hash", first, listed(c, "A", path, tx, block), c.statusAt(c.lenientPort(a), tx))
	})
}
