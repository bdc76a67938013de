package private

import (
	"maps"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// C keeps back the signed handover of a real contract to A and B, with a chain id. D forges a change without tags that gives the same
// id to A and D, after their opening and before their checkpoint. That group becomes final.
func TestChainIDOfACheckpointWaitsForAnEarlierClaim(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a, cheat := c.nodes["A"], c.nodes["C"]
	origin := wire.PartiesHash([]string{"C", "D"})
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	forged := c.claimChainID([]string{"C", "D"})
	for _, party := range abc {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	if err := c.nodes["D"].Open(t.Context(), ad, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	_, contract := c.private(cheat, 0, nil, box)
	c.private(cheat, 0, nil, box, "A", "B")
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	at := statedb.Versioned(statedb.Key(statedb.OriginKey, wire.PartiesHash([]string{"C"}).Bytes()), c.commit(c.all()...))
	cheat.Store.Db.Set(at, origin.Bytes(), nil)
	c.commit(c.all()...)
	request := withChainID(replacing("C", "A", contract))
	request.Add = []string{"B"}
	var change []byte
	c.delaying(func() { change = c.keptRecord("C", request) })
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, change)
		c.commit(c.all()...)
		c.signedHandover()
		c.takeAway("C")
	})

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
// a backup without the change's payloads, which D withholds. D opens the group of A, B and D as one with a past.
func TestChainIDWaitsForAClaimWhoseTextIsLost(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A")
	if err := a.Open(t.Context(), []string{"A"}, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	c.claimOnD(wire.PartiesHash(abd))
	c.Lock()
	backup := maps.Clone(c.managers["A"].payloads)
	c.Unlock()
	var change []byte
	c.delaying(func() { change = c.keptRecord("D", withChainID(replacing("D", "A", contract))) })
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, change)
		c.commit(c.all()...)
		c.signedHandover()
		c.takeAway("D")
	})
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
	for _, party := range ab {
		if _, err := d.Ask(t.Context(), party, changes.ConsentMessage{ID: party, Content: opening.Decision.Encode(), Parties: abd}); err != nil {
			t.Fatal("setup: ", err)
		}
	}
	c.signedBy(opening, abd...)
	c.until("the group is final", func() bool { return a.Ledger.Registry.Standing(wire.PartiesHash(abd)).IsFinal() })
	c.commit(c.all()...)
	c.wantChainIDWaits("B", abd)
}
