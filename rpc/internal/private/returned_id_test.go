package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// returnedChainID has a user sign a write for A and B, who then give their contract and their chain id to D. D later hands the id over again,
// with another real contract, and with the user's nonce as it was before that write. A has a backup from before the write, and from before
// the earlier move that may have left the id to A and B.
func returnedChainID(t *testing.T, heirs []string, isLeftBehind bool) (c *consortium, path string, signed []byte, hash common.Hash) {
	c = newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	var other common.Address
	if isLeftBehind {
		_, other = c.private(c.nodes["A"], 0, nil, box, "B")
	}
	_, first := c.private(c.nodes["A"], 0, nil, box, "B")
	c.commit(c.all()...)
	if err := c.nodes["A"].Open(t.Context(), abd, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(c.all()...)
	c.backUp("A")
	c.commit(c.all()...)
	b, d := c.nodes["B"], c.nodes["D"]
	if isLeftBehind {
		c.set(b, 0, first, 1, 1, "A")
		c.commit(c.all()...)
		c.change(c.nodes, "A", withChainID(replacing("B", "D", other)))
		c.untilFree(c.all()...)
	}
	state, done := b.LatestState()
	lineage, _ := state.Group(wire.PartiesHash(ab))
	done()
	group := c.groupAt(b, ab)
	signed, hash = c.signWith(group.ChainID, group.FirstNonce, &first, write(0, 5))
	c.relay(b, signed, ab)
	c.commit(c.all()...)
	away := withChainID(replacing("A", "D", first))
	away.Remove = []string{"B"}
	c.change(c.nodes, "A", away)
	_, second := c.private(d, 0, nil, box)
	c.commit(c.all()...)

	atD := statedb.Lineage{Parties: wire.PartiesHash([]string{"D"}), Origin: lineage.Origin} // changed software
	d.forgeNonce(atD, c.account(3), group.FirstNonce, d.Block())
	back := withChainID(wire.ChangeRequest{Contracts: []common.Address{second}, Add: ab, Remove: wire.Without([]string{"D"}, heirs...)})
	c.change(c.nodes, "D", back)
	c.untilFree(c.all()...)
	return c, group.Path(), signed, hash
}

// restoreOutOfOrder restores A, which gets its payloads back from D first, and from B afterwards.
func (c *consortium) restoreOutOfOrder() {
	a := c.restore("A")
	c.commit(c.all()...)
	c.deliver("D", "A")
	c.untilRead("A")
	c.commit(c.all()...)
	c.commit(c.all()...)
	c.deliver("B", "A")
	c.untilFree(a)
}

func TestNonceOfAReturnedChainIDLastsThroughARestore(t *testing.T) {
	t.Parallel()
	for _, isLeftBehind := range []bool{false, true} {
		t.Run(fmt.Sprint("left behind: ", isLeftBehind), func(t *testing.T) {
			t.Parallel()
			c, path, signed, _ := returnedChainID(t, ab, isLeftBehind)
			block := c.commit(c.all()...)
			served := c.nonceText("A", path, signed, block)
			if atB := c.nonceText("B", path, signed, block); atB != served {
				t.Fatal("setup: ", served, atB)
			}
			c.restoreOutOfOrder()
			a, b := c.nodes["A"], c.nodes["B"]
			if now := c.nonceText("A", path, signed, block); now != served {
				t.Errorf("A has served the nonce %s, and now serves %s; incidents: %v", served, now, a.Status().Incidents)
			}
			next, hash := c.signWith(c.groupAt(b, ab).ChainID, c.nextNonce(b, ab), nil, box)
			c.relay(b, next, ab)
			c.commit(c.all()...)
			if atA, atB := c.receiptText("A", path, hash), c.receiptText("B", path, hash); atA != atB {
				t.Errorf("the user's next transaction has the receipt %q on A, and %q on B", atA, atB)
			}
		})
	}
}

func TestReceiptOfAReturnedChainIDLastsThroughARestore(t *testing.T) {
	t.Parallel()
	for _, isLeftBehind := range []bool{false, true} {
		t.Run(fmt.Sprint("left behind: ", isLeftBehind), func(t *testing.T) {
			t.Parallel()
			c, _, signed, hash := returnedChainID(t, abd, isLeftBehind)
			c.sendUnchecked(c.nodes["D"], wire.Transaction{Signed: signed, Parties: abd})
			c.commit(c.all()...)
			served := c.receiptText("A", "/", hash)
			if atB := c.receiptText("B", "/", hash); atB != served {
				t.Fatal("setup: ", served, atB)
			}
			c.restoreOutOfOrder()
			if now := c.receiptText("A", "/", hash); now != served {
				t.Errorf("A has served %q, and now serves %q; B serves %q; incidents: %v; stopped: %v",
					served, now, c.receiptText("B", "/", hash), c.nodes["A"].Status().Incidents, c.nodes["A"].Status().Stopped)
			}
		})
	}
}
