package private

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

var acd = []string{"A", "C", "D"}

// beforeNextKey starts A, C and D, which take only tagged payloads. N is the next key of C's node.
func beforeNextKey(t *testing.T) *consortium {
	n := newNetwork(t, "A", "C", "D", "N").upgrade()
	n.managers["C"].name, n.managers["N"].name = "node3", "node3"
	c := newConsortium(n, 0)
	c.takeAway("N")
	c.awaitTagsOnly(c.all()...)
	return c
}

// retireC gives C's node, which has stopped, the key N, and waits until it has retired the old one.
func (c *consortium) retireC() *Node {
	c.edit("C", hasLeft, c.all()...)
	c.continueCAs("N")
	x := c.nodes["N"]
	c.until("the key is retired", func() bool { c.commit(c.all()...); return x.Ledger.Registry.AreRetired([]string{"C"}) })
	return x
}

// C is rightly removed while it is denied, and gets the notice with its text. It gets a new key before its operator answers.
func TestNoticeCanBeAnsweredAfterANewKey(t *testing.T) {
	t.Parallel()
	for name, accepts := range map[string]bool{"approve": true, "decline": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := beforeNextKey(t)
			a, d := c.nodes["A"], c.nodes["D"]
			_, wider := c.private(a, 0, nil, box, acd...)
			_, own := c.private(a, 0, nil, box, "C")
			c.commit(c.all()...)
			c.edit("C", hasLeft, a, d)
			c.change(map[string]*Node{"A": a, "D": d}, "A", removing("C", wider))
			c.edit("C", isAllowed, c.all()...)
			c.commit(c.all()...)
			c.deliver("A", "C")
			c.deliver("D", "C")
			c.private(c.nodes["C"], 0, nil, summing(wider, own, 1), "A") // it waits for the answer
			c.commit(c.all()...)
			c.takeAway("C")
			x := c.retireC()
			listed, err := x.PartyChanges()
			if err != nil || len(listed) != 1 || !listed[0].IsNotice || listed[0].State != ledger.ChangeOpen || len(x.Status().Held) != 1 {
				t.Fatal("setup: ", listed, err, x.Status().Held)
			}
			ctx, cancel := context.WithTimeout(t.Context(), rpctest.Patience)
			defer cancel()
			if _, err := x.AnswerNotice(ctx, listed[0].Address, accepts); err != nil {
				c.commit(c.all()...)
				t.Fatalf("the answer does not count (%v); the notice is %s; held: %+v", err, c.changeAt(x, listed[0].Address).State, x.Status().Held)
			}
			c.untilFree(x)
		})
	}
}

// D gives up the secret, and keeps the signed opening back until C has a new key. Only A counts it then.
func TestOpeningThatIsKeptUntilAfterARetirementIsReported(t *testing.T) {
	t.Parallel()
	c := beforeNextKey(t)
	a := c.nodes["A"]
	c.private(a, 0, nil, box, "C", "D")
	c.commit(c.all()...)
	c.takeAway("D")
	closing := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: a.Block(), Number: 1, Span: wire.Span{First: 1, Last: 1}}, acd, ac)
	a.NameBlock(t.Context(), closing)
	c.signedBy(closing, "D")
	kept := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: c.commit(c.all()...), Number: 1}, acd, nil)
	if a.NameBlock(t.Context(), kept); !c.signsForD(kept, ac...) {
		t.Fatal("setup: the opening is not signed")
	}
	c.takeAway("C")
	x := c.retireC()
	c.signedBy(kept, acd...)
	c.commit(c.all()...)
	if found := x.Status().Incidents; len(found) != 1 || !strings.Contains(found[0].Text, "counts only on the other nodes") {
		t.Error("N reports", found)
	}
	c.wantNoAlarm(a)
}

var adn = []string{"A", "D", "N"}

func (c *consortium) removeCAndAddN(contract common.Address) {
	c.takeAway("C")
	c.edit("C", hasLeft, c.nodes["A"], c.nodes["D"])
	c.change(c.nodes, "A", removing("C", contract))
	c.retireC()
	c.change(c.nodes, "A", adding("N", contract))
	c.untilFree(c.all()...)
	c.commit(c.all()...)
}

// backWithANewKey has A and D remove C, whose key has left, and add its node again with the key N. The chain id moves both times.
func backWithANewKey(t *testing.T) (c *consortium, g *statedb.Group, contract common.Address) {
	c = beforeNextKey(t)
	a := c.nodes["A"]
	_, contract = c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", contract)) // so both groups of C's node get the id by a change, and rank alike
	c.commit(c.all()...)
	g = c.groupAt(a, acd)
	c.removeCAndAddN(contract)
	if c.groupAt(c.nodes["N"], adn).Path() != g.Path() {
		t.Fatal("setup: the chain id has not moved")
	}
	return c, g, contract
}

// deliverToFormerKey has D give N the one payload that has a signed transaction for the group of C.
func (c *consortium) deliverToFormerKey(signed []byte) {
	c.edit("N", func(m *fakeManager) {
		for hash, payload := range c.managers["D"].payloads {
			if t := wire.Decode(payload.Payload); t != nil && slices.Equal(t.Signed, signed) && slices.Equal(t.Parties, acd) {
				m.take([]byte(hash), payload)
			}
		}
	})
}

// A user gives D a transaction for the present group. D first sends it to the group of the former key, which has the same id on N.
func TestFormerKeysGroupTakesNoHashOfThePresentOne(t *testing.T) {
	t.Parallel()
	c, g, contract := backWithANewKey(t)
	signed, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 5))
	c.sendUnchecked(c.nodes["D"], wire.Transaction{Signed: signed, Parties: acd})
	c.commit(c.all()...)
	c.deliverToFormerKey(signed)
	c.untilFree(c.all()...)
	c.relay(c.nodes["A"], signed, adn)
	c.commit(c.all()...)
	c.wantValue(contract, 0, 5, c.nodes["A"], c.nodes["N"])
	for _, path := range []string{"/", g.Path()} {
		if atA, atN := c.receiptText("A", path, hash), c.receiptText("N", path, hash); atA != atN {
			t.Errorf("at %s the receipt is %q on A, and %q on N; incidents: %v", path, atA, atN, c.nodes["N"].Status().Incidents)
		}
	}
}

// The same with a creation, whose first payload D delivers only after N has served the creation in the present group.
func TestFormerKeysGroupUndoesNoCreationOfThePresentOne(t *testing.T) {
	t.Parallel()
	c, g, _ := backWithANewKey(t)
	n := c.nodes["N"]
	signed, hash := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	c.sendUnchecked(c.nodes["D"], wire.Transaction{Signed: signed, Parties: acd}) // it does not reach N yet
	c.commit(c.all()...)
	marker := c.relay(c.nodes["A"], signed, adn)
	c.commit(c.all()...)
	served := c.receiptText("N", g.Path(), hash)
	if status := c.statusAt(c.lenientPort(n), marker); status != "0x1" || served != c.receiptText("A", g.Path(), hash) || len(n.Status().Held) != 1 {
		t.Fatal("setup: ", status, served, n.Status().Held)
	}
	c.deliverToFormerKey(signed)
	c.until("the payload has run", func() bool { return len(n.CurrentHolds()) == 0 })
	c.commit(c.all()...)
	if now := c.receiptText("N", g.Path(), hash); now != served || len(n.Status().Incidents) > 0 {
		t.Errorf("N has served %q, and now serves %q; incidents: %v", served, now, n.Status().Incidents)
	}
}

// The scene of TestFormerKeysGroupTakesNoHashOfThePresentOne, except that C is a party from the start. N then rebuilds its
// private state.
func TestFormerKeysGroupTakesNoHashInARebuild(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"write", "creation"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			c := beforeNextKey(t)
			a := c.nodes["A"]
			_, contract := c.private(a, 0, nil, box, acd...)
			c.commit(c.all()...)
			g := c.groupAt(a, acd)
			c.removeCAndAddN(contract)
			signed, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 5))
			if kind == "creation" {
				signed, hash = c.signWith(g.ChainID, g.FirstNonce, nil, box)
			}
			c.sendUnchecked(c.nodes["D"], wire.Transaction{Signed: signed, Parties: acd})
			c.commit(c.all()...)
			c.deliverToFormerKey(signed)
			c.untilFree(c.all()...)
			c.relay(c.nodes["A"], signed, adn)
			c.commit(c.all()...)
			served := c.receiptText("N", g.Path(), hash)
			if !strings.HasPrefix(served, "0x1 ") || served != c.receiptText("A", g.Path(), hash) || len(c.nodes["N"].Status().Incidents) > 0 {
				t.Fatal("the scene is wrong:", served)
			}
			n := c.rebuild("N")
			c.commit(c.all()...)
			c.commit(c.all()...)
			if now := c.receiptText("N", g.Path(), hash); now != served {
				t.Errorf("N has served %q, and after a rebuild serves %q", served, now)
			}
			c.wantNoAlarm(n)
		})
	}
}

// C's node gets the key N, is restored from before that, follows the chain with the old key, and then gets N back.
func TestBlocksThatRanWithAnOutdatedKeyRunAgain(t *testing.T) {
	t.Parallel()
	for name, isStolen := range map[string]bool{"honest": false, "a thief retires the old key again": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := beforeNextKey(t)
			a := c.nodes["A"]
			c.private(a, 0, nil, box, "C")
			c.commit(c.all()...)
			c.backUp("C")
			c.takeAway("C")
			c.retireC()
			c.private(a, 0, nil, box, "N")
			c.commit(c.all()...)
			if isStolen {
				m := a.NewMotion(wire.Decision{Kind: wire.Retirement, Block: a.Block()}, []string{"C", "D"}, []string{"C"})
				a.NameBlock(t.Context(), m)
				c.signedBy(m, "C", "D")
				c.commit(c.all()...)
			}
			c.takeAway("N")
			payloads := maps.Clone(c.managers["N"].payloads)
			c.commit(c.restore("C"))
			c.takeAway("C")
			c.edit("N", func(m *fakeManager) { m.payloads = payloads })
			c.startWith("N", c.stores["C"])
			c.commit(c.all()...)
			if !c.nodes["N"].Ledger.Registry.Standing(wire.PartiesHash([]string{"A", "N"})).IsFinal() {
				t.Error("N does not know its group")
			}
			failing, _ := c.private(a, 0, nil, []byte{0xfe}, "N")
			c.commit(c.all()...)
			if c.statusAt(c.lenientPort(c.nodes["N"]), failing) == "0x1" {
				t.Error("N shows the marker's success for a transaction that has failed")
			}
		})
	}
}

// The key C is retired. Its thief signs a retirement that names the present key too. The node later gets its third key.
func TestRetiredKeyMakesTheNodeUndoNoBlocks(t *testing.T) {
	t.Parallel()
	for _, isStolen := range []bool{false, true} {
		t.Run(fmt.Sprint("stolen: ", isStolen), func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, "A", "C", "D", "N", "O").upgrade()
			n.managers["C"].name, n.managers["N"].name, n.managers["O"].name = "node3", "node3", "node3"
			c := newConsortium(n, 0)
			c.takeAway("N")
			c.takeAway("O")
			c.awaitTagsOnly(c.all()...)
			a := c.nodes["A"]
			c.private(a, 0, nil, box, "C")
			c.commit(c.all()...)
			c.takeAway("C")
			c.retireC()
			if isStolen {
				m := a.NewMotion(wire.Decision{Kind: wire.Retirement, Block: a.Block()}, []string{"C", "D", "N"}, []string{"C"})
				a.NameBlock(t.Context(), m)
				c.signedBy(m, "C")
			}
			c.commit(c.all()...)
			c.takeAway("N")
			c.edit("N", hasLeft, c.all()...)
			c.edit("O", func(m *fakeManager) { m.former, m.payloads = []string{"N", "C"}, maps.Clone(c.managers["N"].payloads) })
			c.startWith("O", c.stores["N"])
			c.commit(c.all()...)
			if c.nodes["O"].Backlog().Rewinds > 0 {
				t.Error("a record that only a retired key has signed has made the node undo its whole private state")
			}
		})
	}
}
