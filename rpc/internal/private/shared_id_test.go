package private

import (
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// D has claimed the chain id of A and C. A does what its node asks for: it denies D, and removes it with --new-chain-id.
func TestGroupHasReceiptsAfterTheClaimantWasRemoved(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7}}, Add: []string{"A"}, Group: wire.PartiesHash(ac)})
	if err := c.handOverInvented(change); err != nil {
		t.Fatal("setup: ", err)
	}
	c.edit("D", hasLeft, a)
	var shared []common.Address
	now, done := a.Inspect()
	for address, parties := range now.Contracts {
		if slices.Equal(parties, ad) && now.Extensions[address] == nil {
			shared = append(shared, address)
		}
	}
	done()
	removal, _ := c.propose(a, wire.ChangeRequest{Contracts: shared, Remove: []string{"D"}, KeepChainID: new(bool)})
	c.commit(a)
	c.untilChange(a, removal, ledger.ChangeDone)
	_, contract := c.private(c.nodes["C"], 0, nil, box, "A")
	c.commit(a, c.nodes["C"])

	group := c.groupAt(a, ac)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, ac)
	c.commit(a, c.nodes["C"])
	c.wantValue(contract, 0, 5, a, c.nodes["C"])
	if atA, atC := c.receiptText("A", "/", hash), c.receiptText("C", "/", hash); atA != atC {
		t.Errorf("the write has run on both; its receipt is %q on A, and %q on C", atA, atC)
	}
	if nonce := c.nonceText("A", group.Path(), signed, a.Block()); nonce != c.nonceText("C", group.Path(), signed, a.Block()) {
		t.Error("on A, the group's URL has the nonce ", nonce)
	}
}

// D has once claimed the chain id of A and C, so A signs their opening only for a block that has all its decisions. One of them lands
// while C's request is on its way. C cannot know that, and its user's first transaction must not fail for it.
func TestOpeningSurvivesADecisionThatOvertakesIt(t *testing.T) {
	t.Parallel()
	c, a := withEndedClaim(t)
	c.edit("A", func(m *fakeManager) { m.isSlow = true })
	opened := make(chan error, 1)
	go func() { opened <- c.nodes["C"].Open(t.Context(), ac, common.Address{}) }()
	c.until("C has asked", func() bool {
		c.Lock()
		defer c.Unlock()
		return slices.ContainsFunc(c.managers["A"].messages, func(m tm.Message) bool { return m.From == "C" })
	})
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal(err)
	}
	c.edit("A", func(m *fakeManager) { m.isSlow = false })
	if err := <-opened; err != nil {
		t.Fatal(err)
	}
}

// D refuses each opening as overtaken. A asks a few times, and then gives its user that refusal.
func TestVoterCannotRestartAnOpeningForEver(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ad...).upgrade(), 0)
	c.takeAway("D")
	opened, asked := make(chan error, 1), map[string]bool{}
	go func() { opened <- c.nodes["A"].Open(t.Context(), ad, common.Address{}) }()
	c.until("A has given up", func() bool {
		c.edit("A", func(m *fakeManager) {
			for _, each := range c.managers["D"].messages {
				var request changes.ConsentMessage
				json.Unmarshal(each.Body, &request)
				body, _ := json.Marshal(changes.ConsentMessage{ID: request.ID, Refusal: "too old", Recent: 1})
				m.messages, asked[request.ID] = append(m.messages, tm.Message{From: "D", Body: body}), true
			}
			c.managers["D"].messages = nil
		})
		return len(opened) > 0
	})
	if c.wantError(<-opened, "too old"); len(asked) != 4 {
		t.Errorf("A has asked %d times", len(asked))
	}
}

// A chain id has 50 bits of a hash of the origin, and a proposal can name any origin. This key of B and this origin give one id. A
// party can find such a pair in a minute, with its own key or the address of a proposal.
const twinKey = "B153253662"

var twinOrigin = common.BigToHash(big.NewInt(12676815))

// finalWithTwin returns a box of a final group, and a function with which D gets its chain id for A and D, under another origin.
func finalWithTwin(t *testing.T, isTagged bool) (c *consortium, parties []string, contract common.Address, claim func()) {
	n, parties := newNetwork(t, "A", twinKey, "C", "D"), []string{"A", twinKey}
	if isTagged {
		n.upgrade()
	}
	c = newConsortium(n, 0)
	_, contract = c.private(c.nodes["A"], 0, nil, box, twinKey)
	c.commit(c.all()...)
	c.upgradeUntilFinal(parties...)
	return c, parties, contract, func() {
		p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"A"}, Group: twinOrigin}
		if !isTagged {
			c.forgeOffer(p, wire.Version3)()
		} else if change, err := c.offer(p); err == nil {
			c.untilWaitingForState(c.nodes["A"], 1)
			c.handOverInvented(change)
		}
		c.commit(c.nodes["A"])
	}
}

// D publishes its markers long after the group has become final with its id.
func TestOtherOriginTakesNoURLOfAFinalGroup(t *testing.T) {
	t.Parallel()
	for name, isTagged := range map[string]bool{"forged": false, "approved": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, parties, contract, claim := finalWithTwin(t, isTagged)
			group := c.groupAt(c.nodes["A"], parties)
			signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
			c.relay(c.nodes["A"], signed, parties)
			block := c.commit(c.all()...)
			c.commit(c.all()...)
			served := c.nonceText("A", group.Path(), signed, block)
			claim()
			c.stops["A"]()
			c.startWith("A", c.stores["A"])
			last := c.commit(c.nodes["A"])
			g, err := c.nodes["A"].GroupWithChainID(t.Context(), group.ChainID.Uint64(), last)
			if now := c.nonceText("A", group.Path(), signed, block); now != served || err != nil || !slices.Equal(g.Parties, parties) {
				t.Errorf("the URL of %v is now for %+v, %v; the nonce at block %d was %s and is %s", parties, g, err, block, served, now)
			}
		})
	}
}

// withEndedClaim has D give A and D the chain id of A and C, and then another id. A and C have not opened their group.
func withEndedClaim(t *testing.T) (c *consortium, a *Node) {
	c, a, _, _ = finalBoxes(t)
	for i, origin := range []common.Hash{wire.PartiesHash(ac), {5}} {
		change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7, byte(i)}}, Add: []string{"A"}, Group: origin})
		if err := c.handOverInvented(change); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	return c, a
}

func TestClaimThatHasEndedCostsALaterGroupNothing(t *testing.T) {
	t.Parallel()
	c, a := withEndedClaim(t)
	x := c.nodes["C"]
	_, contract := c.private(x, 0, nil, box, "A")
	c.commit(a, x)
	group := c.groupAt(x, ac)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(x, signed, ac)
	c.commit(a, x)
	c.wantSameSuccess(c.receiptText("C", "/", hash), group.Path(), hash)
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), a.Block()); err != nil || !slices.Equal(g.Parties, ac) {
		t.Errorf("on A, the URL leads to %+v, %v", g, err)
	}
	_, err := c.offer(&wire.Proposal{Contracts: []common.Address{{8}}, Add: []string{"A"}, Group: wire.PartiesHash(ac)})
	c.wantError(err, "claims the chain id")
}

// D has A sign the opening of A and D, and keeps it back. It hands a real contract to A and B, with the chain id of A and D, and
// leaves. A and B use their group. D is no party of it, and now publishes the opening.
func TestKeptOpeningTakesNoURLOfAFinalGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0))
	block := c.commit(c.all()...)
	d.forgeOrigin([]string{"D"}, wire.PartiesHash(ad), block)
	kept := d.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: block}, ad, nil)
	d.NameBlock(t.Context(), kept)
	c.commit(c.all()...)
	request := withChainID(replacing("D", "A", contract))
	request.Add = []string{"B"}
	c.change(c.nodes, "D", request)
	c.takeAway("D")

	group := c.groupAt(a, ab)
	if a.Ledger.Registry.Standing(wire.PartiesHash(ad)).WasOpened() || group.Path() != c.groupAt(a, ad).Path() {
		t.Fatal("setup: the claim has failed")
	}
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, ab)
	block = c.commit(a, b)
	ask := func(party string, block uint64) string {
		logs := OpenPort(t, c.nodes[party], c.geth, group.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#x"}]`, block, block))
		return fmt.Sprint("receipt ", c.receiptText(party, group.Path(), hash), ", nonce ", c.nonceText(party, group.Path(), signed, block),
			", logs ", logs.Get("result.#").Raw, logs.Get("error").Raw)
	}
	first, served := block, ask("A", block)

	c.signedBy(kept, "A", "D")
	c.commit(a, b)
	next, _ := c.signWith(group.ChainID, group.FirstNonce+1, &contract, []byte{8})
	c.relay(b, next, ab)
	block = c.commit(a, b)
	if now := ask("A", first); now != served {
		t.Errorf("A has served %q, and now serves %q", served, now)
	}
	if atA, atB := ask("A", block), ask("B", block); atA != atB {
		t.Errorf("at the group's URL, A serves %q, and B %q; stopped: %v", atA, atB, a.Status().Stopped)
	}
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), block); err != nil || !slices.Equal(g.Parties, ab) {
		t.Errorf("on A, the URL of A and B now leads to %+v, %v", g, err)
	}
}
