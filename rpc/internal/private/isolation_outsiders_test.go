package private

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Isolation: a member outside a group can neither change nor stop it. See also testdata/isolation.

// Any member can make the real manager give these answers; see tests/unit/tm/test_own_payloads.py.
func TestPayloadInTheNodesNameFailsNoPayment(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, "B", "C")
	b, hash, payee := c.nodes["B"], bytes.Repeat([]byte{2}, tm.HashBytes), c.account(3)
	payment := c.withWei(1, c.sign(1, &payee, hash))
	c.publish(payment)
	c.commit(b)
	c.portOf(b).receipt(payment.Hash()).want("status", "0x1")
	c.edit("B", func(m *fakeManager) {
		m.take(slices.Concat(hash, payment.Hash().Bytes()), &tm.Payload{Payload: []byte("bare"), Sender: "B", Parties: []string{"B", "C"}})
	})
	c.untilRead("B")
	c.portOf(b).receipt(payment.Hash()).want("status", "0x1")
}

// D shares no group with A. It puts the name of a payload into many blocks, and then sends that payload again and again.
func TestStrangerCannotStopAGroupWithArrivals(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abd...)
	a, b := n.inNewNetwork("A"), n.inNewNetwork("B")
	_, contract := n.private(a, 0, nil, box, "B")
	name := tm.NameOf("D", common.Hash{1})
	for range 100 {
		n.public(1, &wire.MarkerAddress, name[:tm.HashBytes])
		n.commit()
	}
	n.commit(a, b)
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			n.edit("A", func(m *fakeManager) { m.take(name, &tm.Payload{Payload: []byte{1}, Sender: "D"}) })
		}
	}()
	for value := range uint64(5) {
		n.set(b, 0, contract, 0, value, "A")
		n.commit(a, b)
		n.wantValue(contract, 0, value, a, b)
	}
}

// D shares no group with A, which takes only tagged payloads. It has put one name into many blocks, and offers that payload
// when A restarts.
func TestStrangersOldBlocksDoNotKeepARestartedNodeSyncing(t *testing.T) {
	t.Parallel()
	const blocks = 600
	n := newNetwork(t, abd...)
	n.comparisonWait = time.Millisecond
	store := t.TempDir()
	open := func() (*Node, func()) {
		x := n.node("A", store)
		x.ExcludesEarlier = func() bool { return true }
		return x, n.start(x)
	}
	a, stop := open()
	b := n.inNewNetwork("B")
	n.awaitTagsOnly(a, b)
	_, contract := n.private(a, 0, nil, box, "B")
	name := tm.NameOf("D", common.Hash{1})
	for range blocks {
		n.public(1, &wire.MarkerAddress, name[:tm.HashBytes])
		n.commit()
	}
	head := n.commit(a, b)
	restart := func(meanwhile func(*fakeManager)) (asked int) {
		stop()
		n.edit("A", func(m *fakeManager) { meanwhile(m); m.asked = 0 })
		began := time.Now()
		a, stop = open()
		if err := a.enter(head, ledger.Scope{Addresses: []common.Address{contract}}); err != nil {
			t.Fatal(err)
		}
		n.edit("A", func(m *fakeManager) { asked = m.asked })
		t.Logf("the first answer came after %v and %d old markers", time.Since(began), asked)
		return asked
	}
	restart(func(*fakeManager) {})
	if restart(func(m *fakeManager) { m.take(name, &tm.Payload{Payload: []byte{1}, Sender: "D"}) }) >= blocks {
		t.Error("A has refused the group of A and B until all blocks of the stranger had run again")
	}
}

// D shares no group with A or B. After a restart of B's node, it never ends the comparison of payloads.
func TestOutsiderCannotKeepANodeSyncing(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 42, "B")
	c.commit(c.all()...)
	c.awaitTagsOnly(c.nodes["B"])
	c.stops["B"]()
	c.setComparison("B", "D", tm.Comparing)
	c.comparisonWait = time.Millisecond
	c.startWith("B", c.stores["B"])
	c.wantValue(contract, 0, 42, c.nodes["B"])
	if late := c.nodes["B"].Status().NotCompared; len(late) != 1 || late[0].Party != "D" {
		t.Error("the status does not name the member:", late)
	}
}

// Nobody cheats, and the network has never had a payload without a tag. C joins while D is down.
func TestNodeThatJoinsANewNetworkAnswersWhileAMemberIsAway(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, allParties...)
	a, b := n.inNewNetwork("A"), n.inNewNetwork("B")
	n.awaitTagsOnly(a, b)
	marker, _ := n.private(a, 0, nil, box, "B")
	block := n.commit(a, b)
	n.commit(a, b)
	n.setComparison("C", "D", tm.ComparisonFailed)
	c := n.inNewNetwork("C")
	n.commit(c)
	port, unused := n.portOf(c), common.Address{9, 9, 9}
	tx := n.sign(3, &unused, write(0, 7))
	raw, _ := tx.MarshalBinary()
	port.ask("eth_getLogs", `[{"fromBlock":"0x1"}]`).want("#", "0")
	port.ask("eth_getBlockReceipts", `["%#x"]`, block).want(statusInList(marker), "0x1")
	port.receipt(marker).want("status", "0x1")
	port.ask("eth_getCode", `["%v","latest"]`, unused).want("", "0x")
	port.ask("eth_getBalance", `["%v","latest"]`, unused).want("", "0x0")
	port.ask("eth_sendRawTransaction", `["%#x"]`, raw).want("", tx.Hash().Hex())
}

// openWithoutCheckpoint has D, whose node answers no request, get an opening signed that needs a checkpoint, and publish it.
func (c *consortium) openWithoutCheckpoint(d *Node, others []string) {
	c.Helper()
	a, id := c.nodes["A"], rand.Text()
	m := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: a.Block()}, wire.Union(others, []string{"D"}), nil)
	c.must(a.NameBlock(c.Context(), m))
	body, _ := json.Marshal(changes.ConsentMessage{ID: id, Content: m.Decision.Encode(), Parties: m.Parties})
	for _, party := range others {
		c.must(d.Manager.SendMessage(c.Context(), party, body))
	}
	for signed := 0; signed < len(others); {
		messages, err := d.Manager.Messages(c.Context())
		c.must(err)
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

// D opens a group with each set of the five other members, and answers no request for a checkpoint. It is no party of any contract.
func TestStrangerCannotKeepOtherGroupsPaused(t *testing.T) {
	t.Parallel()
	honest := []string{"A", "B", "C", "E", "F"}
	c := startConsortium(t, wire.Union(honest, []string{"D"})...)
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
