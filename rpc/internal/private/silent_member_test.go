package private

import (
	"crypto/rand"
	"encoding/json"
	"testing"
	"time"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// openWithoutCheckpoint has D, whose node answers no request, get an opening signed that needs a checkpoint, and publish it.
func (c *consortium) openWithoutCheckpoint(d *Node, others []string) {
	c.Helper()
	a, id := c.nodes["A"], rand.Text()
	m := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: a.Block()}, wire.Union(others, []string{"D"}), nil)
	if err := a.NameBlock(c.Context(), m); err != nil {
		c.Fatal(err)
	}
	body, _ := json.Marshal(changes.ConsentMessage{ID: id, Content: m.Decision.Encode(), Parties: m.Parties})
	for _, party := range others {
		if err := d.Manager.SendMessage(c.Context(), party, body); err != nil {
			c.Fatal(err)
		}
	}
	for signed := 0; signed < len(others); {
		messages, err := d.Manager.Messages(c.Context())
		if err != nil {
			c.Fatal(err)
		}
		for _, each := range messages {
			var answer changes.ConsentMessage
			if json.Unmarshal(each.Body, &answer); answer.ID == id && answer.Signatures == nil {
				c.Fatal("the scene is wrong:", answer.Refusal)
			} else if answer.ID == id {
				signed++
			}
		}
	}
	data, _ := json.Marshal(tm.Record{Content: m.Decision.Encode(), Parties: m.Parties, Signers: m.Parties, Secret: []byte(id)})
	if _, err := c.publishRecord(data); err != nil {
		c.Fatal(err)
	}
}

// openAndStopD has D's running node get an opening with A signed that needs a checkpoint. The node stops before it can sign that.
func (c *consortium) openAndStopD() {
	c.Helper()
	d := c.nodes["D"]
	m := d.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: c.commit(c.all()...)}, ad, nil)
	d.NameBlock(c.Context(), m)
	if _, err := d.Ask(c.Context(), "A", changes.ConsentMessage{ID: "1", Content: m.Decision.Encode(), Parties: ad}); err != nil {
		c.Fatal("setup: ", err)
	}
	c.takeAway("D")
	c.signedBy(m, "A", "D")
	c.commit(c.nodes["A"])
}

// The group has a secret and no checkpoint. D ends A's first vote while a longer one is on its way, so nothing has run despite that.
func TestSecondVoteBeforeACheckpointReportsNothing(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ad...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, group := c.nodes["A"], wire.PartiesHash(ad)
	c.takeAway("D")
	d := c.node("D", t.TempDir())
	defer d.Close()
	c.openWithoutCheckpoint(d, []string{"A"})
	c.commit(a)
	voteOnNextMarker := func() (vote wire.Motion, land func()) {
		hash, secret := make([]byte, tm.HashBytes), a.Ledger.Registry.Standing(group).Key
		c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, c.account(1), c.nonces[c.account(1)])))
		c.commit(a)
		offer, _ := a.Offer(group)
		return *offer.Motion, c.voteInPool(a)
	}
	short, landShort := voteOnNextMarker()
	long, landLong := voteOnNextMarker()
	c.castByD(short, 100)
	landShort()
	c.commit(a)
	c.until("the first vote has ended", func() bool { return a.CurrentHolds()[group].At == long.Decision.Span.Last })
	landLong()
	c.castByD(long, 101)
	c.untilFree(a)
	if incidents := a.Status().Incidents; len(incidents) > 0 || a.Backlog().Rewinds > 0 {
		t.Errorf("the node has undone blocks %d times, and reports %+v", a.Backlog().Rewinds, incidents)
	}
}

// D opens a group with each set of the five other members, and answers no request for a checkpoint. It is no party of any contract.
func TestStrangerCannotKeepOtherGroupsPaused(t *testing.T) {
	t.Parallel()
	honest := []string{"A", "B", "C", "E", "F"}
	c := newConsortium(newNetwork(t, wire.Union(honest, []string{"D"})...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	_, other := c.private(c.nodes["C"], 0, nil, box, "E")
	c.commit(c.all()...)
	c.stops["D"]()
	d := c.node("D", t.TempDir())
	defer d.Close()
	var nodes []*Node
	for _, party := range honest {
		nodes = append(nodes, c.nodes[party])
	}
	for set := 1; set < 1<<len(honest); set++ {
		var others []string
		for i, party := range honest {
			if set>>i&1 == 1 {
				others = append(others, party)
			}
		}
		c.openWithoutCheckpoint(d, others)
	}
	c.commit(nodes...)
	time.Sleep(2 * time.Second) // until each party's turn has come

	// C and E add F to their contract, and all three approve.
	change, _ := c.propose(c.nodes["C"], adding("F", other))
	c.commit(nodes...)
	c.vote(c.nodes["E"], 0, change, statedb.ExtensionVote(true))
	c.vote(c.nodes["F"], 0, change, statedb.ExtensionVote(true))
	c.commit(nodes...)

	// A payload of B is late. A votes to void it, and then gets it, so its node has to withdraw that vote.
	c.withholding("B", []string{"A"}, func() {
		c.set(b, 0, contract, 0, 42, "A")
		c.commit(nodes...)
		c.void(a)
	})
	c.deliver("B", "A")

	c.until("A withdraws its vote, and the change is done", func() bool {
		return len(a.CurrentHolds()) == 0 && c.changeAt(c.nodes["C"], change).State == ledger.ChangeDone
	})
	c.wantValue(contract, 0, 42, a, b)
}
