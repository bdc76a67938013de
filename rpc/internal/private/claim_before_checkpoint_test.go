package private

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// keepClaim has C keep back the signed handover of a real contract to A and B, with an origin.
func (c *consortium) keepClaim(origin common.Hash) {
	a, cheat := c.nodes["A"], c.nodes["C"]
	_, contract := c.private(cheat, 0, nil, box)
	c.private(cheat, 0, nil, box, "A", "B")
	if err := a.Open(c.Context(), ab, common.Address{}); err != nil {
		c.Fatal("setup: ", err)
	}
	c.claimOn("C", origin)
	request := withChainID(replacing("C", "A", contract))
	request.Add = []string{"B"}
	c.keepHandover("C", request)
}

// D forges a change without tags that gives the id of a kept claim to A and D, between their opening and their checkpoint.
func TestChainIDOfACheckpointWaitsForAnEarlierClaim(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	origin := wire.PartiesHash([]string{"C", "D"})
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	forged := c.claimChainID([]string{"C", "D"})
	for _, party := range abc {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	c.openWithOldD()
	c.keepClaim(origin)
	forged()
	c.Lock() // D's node takes the same forged payloads
	for name, payload := range c.managers["A"].payloads {
		if each := wire.Decode(payload.Payload); each != nil && wire.PartiesHash(each.Parties) == wire.PartiesHash(ad) {
			c.managers["D"].take([]byte(name), payload)
		}
	}
	c.Unlock()
	c.commit(c.all()...)
	c.upgradeUntilFinal(ad...)
	group := c.groupAt(a, ad)
	if group.ChainID.Cmp(statedb.Lineage{Origin: origin}.ChainID(a.ChainConfig().ChainID)) != 0 {
		t.Fatal("setup: A and D have not got the chain id")
	}
	c.wantChainIDWaits("D", ad)
}

// All nodes take only tags. D keeps back the handover of a real contract to A, with the chain id of A, B and D. A is then restored from
// a backup without the change's payloads, which D withholds. A refuses to open that group. If it has signed the
// opening of a group with a past all the same, the id must wait.
func TestChainIDWaitsForAClaimWhoseTextIsLost(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A")
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.claimOn("D", wire.PartiesHash(abd))
	c.Lock()
	backup := maps.Clone(c.managers["A"].payloads)
	c.Unlock()
	c.keepHandover("D", withChainID(replacing("D", "A", contract)))
	c.Lock()
	for name := range c.managers["A"].payloads {
		if backup[name] == nil {
			delete(c.managers["A"].payloads, name)
			delete(c.managers["D"].payloads, name)
		}
	}
	c.Unlock()
	c.rebuild("A")
	c.startWith("D", c.stores["D"])
	c.commit(c.all()...)
	a, d = c.nodes["A"], c.nodes["D"]
	opening := d.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: d.Block()}, abd, nil)
	d.NameBlock(t.Context(), opening)
	_, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: "1", Content: opening.Decision.Encode(), Parties: abd})
	if !strings.Contains(fmt.Sprint(err), "has to end first") {
		t.Error("A does not refuse the opening: ", err)
	}
	c.signedBy(opening, abd...)
	c.until("the group is final", func() bool { return a.Ledger.Registry.Standing(wire.PartiesHash(abd)).IsFinal() })
	c.commit(c.all()...)
	c.wantChainIDWaits("B", abd)
}

// D forges a change without tags that gives the id of a kept claim to A and D, who get no checkpoint. A's removal of D must not take
// that id to A's own final group.
func TestClaimedChainIDDoesNotMoveFromAGroupWithoutACheckpoint(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	forged := c.claimChainID([]string{"C", "D"})
	for _, party := range abc {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	c.keepClaim(wire.PartiesHash([]string{"C", "D"}))
	forged()
	c.takeAway("D")
	c.edit("D", hasLeft, c.all()...)
	if _, err := c.nodes["A"].PlanChange(t.Context(), removing("D", common.Address{9})); !strings.Contains(fmt.Sprint(err), "--new-chain-id") {
		t.Error("A would propose to move the id: ", err)
	}
}

// A and B have got their chain id under an earlier release, and are final. A is restored without the state of that checkpoint while B
// is away. D, which was never a party, offers A a real contract with that id.
func TestNoChainIDIsGivenWhileACheckpointIsMissing(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, contract := c.private(c.nodes["B"], 0, nil, box, "B")
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": a, "B": c.nodes["B"]}, "B", adding("A", contract))
	for _, party := range allParties {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	c.upgradeUntilFinal(ab...)
	group := c.groupAt(a, ab)
	origin := wire.PartiesHash([]string{"B"})
	if group.ChainID.Cmp(statedb.Lineage{Origin: origin}.ChainID(a.ChainConfig().ChainID)) != 0 {
		t.Fatal("setup: the chain id has not moved")
	}
	_, offered := c.private(d, 0, nil, box)
	for _, parties := range [][]string{{"A"}, ad} {
		if err := a.Open(t.Context(), parties, common.Address{}); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	c.claimOn("D", origin)

	c.takeAway("B")
	c.Lock()
	lost := maps.Clone(c.managers["A"].payloads)
	clear(c.managers["A"].payloads)
	c.Unlock()
	a = c.rebuild("A")
	c.commit(c.all()...)
	if !a.CurrentHolds()[wire.PartiesHash(ab)].HoldsPast {
		t.Fatal("setup: A does not wait for the checkpoint")
	}
	opening := d.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: d.Block()}, []string{"A", "C", "D"}, nil)
	asks := func(m *wire.Motion) error {
		d.NameBlock(t.Context(), m)
		_, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: fmt.Sprint(m.Decision.Kind), Content: m.Decision.Encode(), Parties: m.Parties})
		return err
	}
	if asks(opening) == nil {
		t.Error("A has signed an opening")
	}
	change, _ := c.propose(d, withChainID(replacing("D", "A", offered)))
	c.commit(a, d)
	c.approveDespitePause(a, change)
	c.commit(a, d)
	p := a.ProposalAt(&change)
	claim := d.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: d.Block(), Proposal: change, Change: p.ID(change)}, ad, nil)
	claim.SetFlag(wire.FlagBefore, p.Before)
	claim.SetFlag(wire.FlagAfter, p.After())
	claim.Decision.Attachment, _ = statedb.Attach(t.Context(), d.Manager, ad, p.Encode())
	if asks(claim) == nil {
		t.Error("A has signed the claim")
	}

	c.startWith("B", c.stores["B"])
	c.edit("A", func(m *fakeManager) {
		for name, payload := range lost {
			m.take([]byte(name), payload)
		}
	})
	c.untilFree(c.all()...)
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(c.nodes["B"], signed, ab)
	block := c.commit(c.all()...)
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), block); err != nil || !slices.Equal(g.Parties, ab) {
		t.Errorf("on A, the URL of A and B leads to %+v, %v", g, err)
	}
	if atA, atB := c.receiptText("A", group.Path(), hash), c.receiptText("B", group.Path(), hash); atA != atB {
		t.Errorf("B serves the receipt %q, and A %q", atB, atA)
	}
}

// D opens a group with A as if it had a past, and sends tagged messages before the checkpoint. A is restored, and D gives it the
// checkpoint's state and every second message. A then knows that group's chain id, and need not wait for it elsewhere.
func TestHoldBeforeACheckpointBlocksNoOtherOpening(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "C", "D").upgrade(), 0)
	a, d, group := c.nodes["A"], c.nodes["D"], wire.PartiesHash(ad)
	c.commit(c.all()...)
	c.openAndStopD()
	var lost []string
	for i := range 2 {
		tx := wire.Transaction{Version: wire.Version4, From: c.account(1), To: &common.Address{1}, Data: []byte{byte(i)}, Message: true, Parties: ad}
		text, _ := tx.Encode()
		hash, err := d.Manager.Send(t.Context(), text, "D", []string{"A"}, true)
		if err != nil {
			t.Fatal("setup: ", err)
		}
		c.public(1, &wire.MarkerAddress, a.Ledger.Registry.Standing(group).Key.Tagged(hash, wire.MarkerInput(hash, tx.From, c.nonces[tx.From])))
		if i%2 == 0 {
			lost = append(lost, string(hash))
		}
	}
	block := c.commit(a)
	c.startWith("D", c.stores["D"])
	c.backUp("A") // the restart ends the wait for D
	c.until("the group is final", func() bool { return c.nodes["A"].Ledger.Registry.Standing(group).IsFinal() })
	c.commit(c.all()...)
	c.takeAway("D")
	c.Lock()
	for _, name := range lost {
		delete(c.managers["A"].payloads, name)
		delete(c.managers["D"].payloads, name)
	}
	c.Unlock()
	a = c.rebuild("A")
	c.commit(c.all()...)
	hasList, _ := a.Store.HasList(group)
	if h := a.CurrentHolds()[group]; h.At.Block() != block || !hasList || a.Ledger.Registry.Standing(group).Cutoff < block {
		t.Fatalf("setup: %+v, %v", h, hasList)
	}
	if err := c.nodes["C"].Open(t.Context(), ac, common.Address{}); err != nil {
		t.Error("A and C cannot open their group: ", err)
	}
}
