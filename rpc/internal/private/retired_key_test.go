package private

import (
	"context"
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/private/ledger"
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
