package private

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// signedHandover waits for a handover among the records that are being delayed.
func (c *consortium) signedHandover() []byte {
	return c.delayedRecord(func(d *wire.Decision) bool { return d.Kind == wire.HandedOver })
}

// keepHandover has a cheat publish a change, keep its signed handover back, and go away. It returns the handover's record.
func (c *consortium) keepHandover(cheat string, request wire.ChangeRequest) (handover []byte) {
	var change []byte
	c.delaying(func() { change = c.keptRecord(cheat, request) })
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, change)
		c.commit(c.all()...)
		handover = c.signedHandover()
		c.takeAway(cheat)
	})
	return handover
}

// claimOn makes a cheat's node believe that its own group has an origin.
func (c *consortium) claimOn(cheat string, origin common.Hash) {
	c.nodes[cheat].forgeOrigin([]string{cheat}, origin, c.commit(c.all()...))
	c.commit(c.all()...)
}

// keptHandover has D keep back the opening of A and D, and the signed handover of a real contract to A and B, with the chain id of A
// and D. It then publishes the opening, and goes away. The result has the record of the handover.
func keptHandover(t *testing.T) (*consortium, []byte) {
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A", "B")
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.claimOn("D", wire.PartiesHash(ad))
	kept := d.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: d.Block()}, ad, nil)
	d.NameBlock(t.Context(), kept)
	c.commit(c.all()...)
	request := withChainID(replacing("D", "A", contract))
	request.Add = []string{"B"}
	handover := c.keepHandover("D", request)
	c.signedBy(kept, "A", "D")
	c.commit(a, b)

	return c, handover
}

// wantChainIDWaits has another party send a signed transaction with a log to a group, and checks that A answers nothing about it. The
// result asks A again: for the receipt at the plain URL, and for the receipt, the logs and the nonce at the group's.
func (c *consortium) wantChainIDWaits(sender string, parties []string) (ask func() []string) {
	group := c.groupAt(c.nodes["A"], parties)
	if err := c.nodes["A"].CheckSignedFor(parties); ledger.ReasonOf(err) != ledger.ReasonHeld {
		c.Error("A would send a signed transaction: ", err)
	}
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, nil, []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.LOG0)})
	c.relay(c.nodes[sender], signed, parties)
	block := c.commit(c.all()...)
	ask = func() []string {
		logs := OpenPort(c.T, c.nodes["A"], c.geth, group.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#x"}]`, block, block))
		return []string{
			c.receiptText("A", "/", hash), c.receiptText("A", group.Path(), hash), logs.Get("result.#").Raw + logs.Get("error").Raw,
			c.nonceText("A", group.Path(), signed, block),
		}
	}
	for i, answer := range ask() {
		if isNull := i == 0 && answer == " "; !isNull && !strings.Contains(answer, "paused") {
			c.Errorf("A serves %q while the handover is open", answer)
		}
	}
	return ask
}

// D sends a signed transaction to its group with A. Only afterwards is it decided whether that group keeps its chain id.
func TestChainIDWaitsForAKeptHandover(t *testing.T) {
	t.Parallel()
	for name, isVoided := range map[string]bool{"published": false, "voided": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, handover := keptHandover(t)
			a, b := c.nodes["A"], c.nodes["B"]
			var ask func() []string
			c.delaying(func() {
				c.startWith("D", c.stores["D"])
				c.commit(c.all()...)
				ask = c.wantChainIDWaits("D", ad)
				c.takeAway("D")
			})
			if isVoided {
				c.edit("D", hasLeft, a, b)
				c.until("the handover has ended", func() bool { c.commit(a, b); return len(b.CurrentHolds()) == 0 })
			} else {
				c.public(1, &wire.MarkerAddress, handover)
			}
			c.untilFree(a, b)
			served := ask()
			if strings.HasPrefix(served[1], "0x1") != isVoided {
				t.Errorf("the URL shows %q", served)
			}
			c.untilFree(c.rebuild("A"))
			if now := ask(); fmt.Sprint(now) != fmt.Sprint(served) {
				t.Errorf("A has served %q, and after a rebuild serves %q", served, now)
			}
		})
	}
}

// A chain id has gone from A and D to A. D has kept the record of an overtaken change, and publishes it behind a missing payload while A
// and B open their group. A then adds B, with the chain id. D is no party of theirs, has invented nothing, and has kept no opening back.
func TestFormerPartyPausesNoGroupThatOpensBesideItsRecord(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, moving := c.private(a, 0, nil, box, "D")
	_, staying := c.private(a, 0, nil, box, "D")
	kept := c.overtakeMove(moving, staying)
	a, b := c.nodes["A"], c.nodes["B"]

	c.nodes["D"] = d // for its secret
	c.holdByMarker(ad)
	delete(c.nodes, "D")
	c.commit(a, b)
	c.public(1, &wire.MarkerAddress, kept)
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.commit(a, b)
	change, _ := c.propose(a, withChainID(adding("B", moving)))
	c.commit(a, b)
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	c.commit(a, b)
	c.untilState(a, change, ledger.ChangeDone)
	c.untilState(b, change, ledger.ChangeDone)

	group := c.groupAt(b, ab)
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &moving, write(0, 5))
	c.relay(b, signed, ab)
	block := c.commit(a, b)
	if h := a.CurrentHolds()[wire.PartiesHash(ab)]; h.At != 0 {
		t.Error("on A, ", a.Describe(h))
	}
	if atA, atB := c.nonceText("A", group.Path(), signed, block), c.nonceText("B", group.Path(), signed, block); atA != atB {
		t.Errorf("at the group's URL, B serves the nonce %s, and A %s", atB, atA)
	}
}

// The id of A and D waits for a kept handover. It must not go to A alone, where it would wait no more.
func TestClaimedChainIDDoesNotMove(t *testing.T) {
	t.Parallel()
	c, handover := keptHandover(t)
	a, b := c.nodes["A"], c.nodes["B"]
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(a, b)
	leaves := removing("D", contract)
	if _, err := a.PlanChange(t.Context(), leaves); !strings.Contains(fmt.Sprint(err), "--new-chain-id") {
		t.Error("A would propose to move a chain id that waits: ", err)
	}
	c.public(1, &wire.MarkerAddress, handover)
	c.untilFree(a, b)
	if _, err := a.PlanChange(t.Context(), withChainID(leaves)); !strings.Contains(fmt.Sprint(err), "--new-chain-id") {
		t.Error("A would propose to move a chain id that is lost: ", err)
	}
	if _, err := a.PlanChange(t.Context(), leaves); err != nil {
		t.Error("A cannot remove D: ", err)
	}
}
