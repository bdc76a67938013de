package private

import (
	"bytes"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Changes of parties without tags, and the extensions of GoQuorum.

func TestPartiesObjectToBeingRemovedAsAbsent(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B", "C")
	nodes := n.nodes("B", "C")
	a, b, c := n.running("A"), nodes["B"], nodes["C"]
	_, contract := n.private(a, 0, nil, box, abc...)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: abc, Leave: []wire.Departure{{Party: "B", Successor: "", Absent: true}, {Party: "C", Successor: "", Absent: true}}}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: abc})
	n.commit(a, b, c)
	n.wantContract(b, contract, changes.ContractLeft, "A")
	objection := n.vote(b, 1, address, statedb.ExtensionVote(false))
	n.commit(a, b, c)
	n.wantReceipt(objection, "", a, b, c)
	n.wantContract(a, contract, changes.ContractActive, "A")
	n.edit("A", hasLeft, b, c)
	n.change(nodes, "B", removing("A", contract))
	n.set(c, 2, contract, 1, 11, "B")
	n.commit(b, c)
	n.wantValue(contract, 1, 11, b, c)
}

func TestDepartedPartiesAreRemovedAndReplaced(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B", "C", "D")
	nodes := n.nodes("A", "D")
	a, d := nodes["A"], nodes["D"]
	_, contract := n.private(a, 0, nil, box, abc...)
	n.commit(a)
	n.set(a, 0, contract, 1, 11, abc...)
	// An extension of version 1 that can never end must not be in the way.
	n.force(a, 0, wire.Transaction{Data: wire.ExtensionRequest(contract, "D", n.account(3)), Parties: []string{"A", "B", "C", "D"}, Version: wire.Version1})
	n.commit(a)
	n.edit("B", hasLeft)
	n.edit("C", hasLeft, a, d)
	n.wantContract(a, contract, changes.ContractBlocked, abc...)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", abc)
	n.wantError(err, "remove or replace")
	_, err = a.PlanChange(t.Context(), removing("B", contract))
	n.wantError(err, "C cannot approve")

	request := replacing("C", "D", contract)
	request.Remove = []string{"B"}
	n.change(nodes, "A", request)
	n.set(d, 3, contract, 2, 22, "A")
	n.commit(a, d)
	n.wantValue(contract, 1, 11, a, d)
	n.wantValue(contract, 2, 22, a, d)
	n.wantContract(d, contract, changes.ContractActive, "A", "D")

	// B becomes a member again, fetches its payloads, and learns that it was removed.
	n.edit("B", func(m *fakeManager) { m.hasLeft = false })
	n.deliver("A", "B")
	n.deliver("D", "B")
	b := n.running("B")
	n.commit(b)
	n.wantContract(b, contract, changes.ContractLeft, "A", "D")
	n.wantValue(contract, 2, 0, b)

	// A loses all that it had, and gets only what D has.
	n.edit("A", func(m *fakeManager) { m.payloads = maps.Clone(n.managers["D"].payloads) })
	rebuilt := n.running("A")
	n.commit(rebuilt, d)
	n.wantValue(contract, 1, 11, rebuilt)
	n.agree(contract, rebuilt, d)
}

func TestHandoverEndsWhenSilentWitnessLeaves(t *testing.T) {
	t.Parallel()
	n, a, b, c, contract := contractOfAAndB(t, wire.Version3)
	address, _ := n.propose(a, adding("C", contract))
	n.commit(a, b, c)
	n.vote(b, 1, address, statedb.ExtensionVote(true))
	n.vote(c, 2, address, statedb.ExtensionVote(true))
	n.edit("B", func(m *fakeManager) { m.withheld = []string{"A", "C"} })
	n.commit(a, b, c)
	n.until("A has sent the state", func() bool {
		found, err := c.Manager.Payloads(t.Context(), [][]byte{tm.NameOf("A", (&statedb.Handover{Address: address}).Label(0))})
		return err == nil && found[0] != nil
	})
	n.commit(c)
	n.commit(c) // C has read the arrivals
	if state := n.changeAt(c, address).State; state != ledger.ChangeApproved {
		t.Fatalf("the change is %s without the statement of B", state)
	}
	n.edit("B", hasLeft)
	n.until("C has the contract", func() bool { return c.IsPrivate(contract) })
}

func TestHandoverOfVersion1SurvivesItsProposer(t *testing.T) {
	t.Parallel()
	n, a, b, c, contract := contractOfAAndB(t, wire.Version1)
	n.set(a, 0, contract, 1, 11, "B")
	extension := n.ask(a, 0, contract, "C", 2)
	n.commit(a, b, c)
	n.vote(b, 1, extension, statedb.ExtensionVote(true))
	n.vote(c, 2, extension, statedb.ExtensionVote(true))
	n.edit("A", func(m *fakeManager) { m.withheld, m.hasLeft = []string{"C"}, true }, b, c)
	n.commit(b, c)
	// The block of the handover may run once more, and the contract is gone meanwhile.
	n.until("C has the contract's state", func() bool {
		value, _ := c.servedStorage(contract, common.BytesToHash(word(1)), c.Block())
		return value == common.BytesToHash(word(11))
	})
}

func TestObjectionBringsTheGroupBack(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	n.commit(a, b)
	contract, _ := n.signedCounter(a, ab)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: ab, Leave: []wire.Departure{{Party: "B", Successor: "", Absent: true}}, Group: wire.PartiesHash(ab)}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab})
	n.commit(a, b)
	n.vote(b, 1, address, statedb.ExtensionVote(false))
	n.commit(a, b)
	if g := n.groupAt(b, ab); g.ChainID.Cmp(n.founded(ab).ChainID) != 0 || n.nextNonce(b, ab) != g.FirstNonce+1 {
		t.Error(g)
	}
}

func TestExtensionNeedsAllApprovals(t *testing.T) {
	inVersions(t, testExtensionNeedsAllApprovals, wire.Version1, wire.Version2)
}

func testExtensionNeedsAllApprovals(t *testing.T, version int) {
	n := newOldNetwork(t, "A", "B", "C")
	n.managers["C"].version = version
	b, placeOfA, place := n.running("B"), t.TempDir(), t.TempDir()
	a, c := n.node("A", placeOfA), n.node("C", place)
	kill, stop := n.start(a), n.start(c)
	creation, contract := n.private(a, 0, nil, box, "B")
	n.commit(a, b, c)
	old := n.set(a, 0, contract, 1, 11, "B")
	n.set(a, 0, contract, 2, 22, "B")
	n.commit(a, b, c)
	n.set(a, 0, contract, 2, 0, "B")
	extension := n.ask(a, 0, contract, "C", 2)
	n.commit(a, b, c)
	if _, err := b.deliverNow(t.Context(), &wire.Transaction{Data: wire.ExtensionRequest(contract, "C", n.account(2))}, "", nil); err == nil ||
		!strings.Contains(err.Error(), "another extension of the contract is under way") {
		t.Error(err)
	}
	n.vote(c, 2, extension, statedb.ExtensionVote(true))
	n.commit(a, b, c)
	if all, err := c.Extensions(); err != nil || len(all) != 1 || all[0].HasEnded || all[0].Address != extension || all[0].Initiator != n.account(0) {
		t.Error(all, err)
	}
	if parties, _ := a.Contract(contract); len(parties) != 2 {
		t.Error("B has not agreed yet")
	}
	// C is away while the others hand the state over. In the same block the contract changes.
	n.Lock()
	n.managers["A"].withheld = []string{"C"}
	n.Unlock()
	n.vote(b, 1, extension, statedb.ExtensionVote(true))
	n.set(a, 0, contract, 3, 33, "B")
	n.commit(a, b, c)
	if _, isPrivate := c.Contract(contract); isPrivate {
		t.Error("C has a contract that A has not confirmed")
	}
	if _, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", []string{"B"}); err == nil {
		t.Error("the new party is left out")
	}
	n.set(b, 1, contract, 4, 44, "A", "C")
	n.commit(a, b, c)
	n.Lock()
	n.managers["A"].withheld = nil
	n.Unlock()
	kill() // before it has handed anything over
	a = n.node("A", placeOfA)
	n.start(a)
	n.until("C has the contract", n.has(c, contract))
	n.set(c, 2, contract, 5, 55, "A", "B")
	n.commit(a, b, c)
	check := func(c *Node) {
		t.Helper()
		for slot, value := range map[uint64]uint64{1: 11, 2: 0, 3: 33, 4: 44, 5: 55} {
			if found := n.value(c, contract, slot); found != common.BytesToHash(word(value)) {
				t.Errorf("slot %d is %v", slot, found)
			}
		}
		n.agree(contract, a, b, c)
		for _, x := range []*Node{a, b, c} {
			all, err := x.Extensions()
			if err != nil || len(all) != 1 || !all[0].HasEnded || len(x.Status().Stopped) > 0 || x.Status().Contracts != 1 {
				t.Errorf("%+v %v %+v", all, err, x.Status())
			}
		}
		if receipt, err := c.servedReceipt(old); receipt != nil || err != nil {
			t.Error("C sees a transaction of the time before", receipt, err)
		}
	}
	check(c)
	if found, err := a.Creation(contract); err != nil || *found != creation {
		t.Error(found, err)
	}
	if found, err := c.Creation(contract); err != nil || found != nil {
		t.Error("C has not seen the creation", found, err)
	}
	stop()
	if err := os.RemoveAll(place); err != nil {
		t.Fatal(err)
	}
	c = n.node("C", place)
	n.start(c)
	n.until("C has built its state again", n.has(c, contract))
	check(c)
}

func TestDeclinedExtensionChangesNothing(t *testing.T) {
	inVersions(t, testDeclinedExtensionChangesNothing, wire.Version1, wire.Version2)
}

func testDeclinedExtensionChangesNothing(t *testing.T, version int) {
	n, a, b, c, contract := contractOfAAndB(t, version)
	before := n.agree(contract, a, b)
	for _, end := range []func(common.Address) common.Hash{
		func(e common.Address) common.Hash { return n.vote(c, 2, e, statedb.ExtensionVote(false)) },
		func(e common.Address) common.Hash { return n.vote(a, 0, e, statedb.ExtensionVote(false)) }, // has approved before
		func(e common.Address) common.Hash { return n.vote(a, 0, e, statedb.ExtensionCancel()) },
	} {
		extension := n.ask(a, 0, contract, "C", 2)
		n.commit(a, b, c)
		all, _ := c.Contract(extension)
		for reason, try := range map[string]struct {
			x    *Node
			from int
			data []byte
		}{
			"has approved already":             {a, 0, statedb.ExtensionVote(true)},
			"votes for the new party":          {c, 1, statedb.ExtensionVote(true)},
			"which asked for the extension":    {b, 1, statedb.ExtensionCancel()},
			"an extension takes votes, doVote": {b, 1, box},
		} {
			_, err := try.x.deliverNow(t.Context(), &wire.Transaction{From: n.account(try.from), To: &extension, Data: try.data}, "", all)
			if err == nil || !strings.Contains(err.Error(), reason) {
				t.Errorf("%s: %v", reason, err)
			}
		}
		ended := end(extension)
		late := n.vote(b, 1, extension, statedb.ExtensionVote(true)) // sent before B knows
		n.commit(a, b, c)
		for _, x := range []*Node{a, b, c} {
			if n.receipt(x, ended).Status != 1 || n.receipt(x, late).Reason != "the extension has ended" {
				t.Errorf("%+v %+v", n.receipt(x, ended), n.receipt(x, late))
			}
		}
	}
	if after := n.agree(contract, a, b); before != after {
		t.Error("the contract has changed")
	}
	n.set(b, 1, contract, 1, 1, "A")
	n.commit(a, b, c)
	if parties, _ := a.Contract(contract); len(parties) != 2 || n.value(a, contract, 1) != common.BytesToHash(word(1)) {
		t.Error(parties)
	}
}

// Two parties ask in the same block. The first request counts; the other new party can only dismiss its own.
func TestConcurrentExtensionsInVersion1(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B", "C", "D")
	n.managers["C"].version, n.managers["D"].version = wire.Version1, wire.Version1
	a, b, c, d := n.running("A"), n.running("B"), n.running("C"), n.running("D")
	_, contract := n.private(a, 0, nil, box, "B")
	n.commit(a, b, c, d)
	first := n.ask(a, 0, contract, "C", 2)
	second := n.ask(b, 1, contract, "D", 3)
	n.commit(a, b, c, d)
	winner, loser, x, account, other, voter := first, second, c, 2, b, 1
	if _, isKnown := a.Contract(first); !isKnown {
		winner, loser, x, account, other, voter = second, first, d, 3, a, 0
	}
	if _, isKnown := a.Contract(loser); isKnown {
		t.Error("both requests are open")
	}
	n.vote(other, voter, winner, statedb.ExtensionVote(true))
	n.vote(x, account, winner, statedb.ExtensionVote(true))
	n.commit(a, b, c, d)
	n.until("the new party has the contract", n.has(x, contract))
	n.agree(contract, a, b, x)
	time.Sleep(50 * time.Millisecond) // for digests of the other request
	for _, each := range []*Node{a, b, c, d} {
		if stopped := each.Status().Stopped; len(stopped) > 0 {
			t.Error(stopped)
		}
	}
}

// The state that a new party gets must be the one that all parties have stated.
func TestForgedStateIsRejected(t *testing.T) {
	inVersions(t, testForgedStateIsRejected, wire.Version1, wire.Version2)
}

func testForgedStateIsRejected(t *testing.T, version int) {
	n, a, b, c, contract := contractOfAAndB(t, version)
	n.set(a, 0, contract, 1, 1, "B")
	extension := n.ask(a, 0, contract, "C", 2)
	n.commit(a, b, c)
	n.Lock()
	n.managers["A"].forge = func(text []byte) []byte {
		return bytes.ReplaceAll(text, append(word(1), 1), append(word(1), 2)) // a slot with its value
	}
	n.Unlock()
	n.vote(b, 1, extension, statedb.ExtensionVote(true))
	n.vote(c, 2, extension, statedb.ExtensionVote(true))
	n.commit(a, b, c)
	n.until("the state has arrived", func() bool {
		found, err := c.Manager.Payloads(t.Context(), [][]byte{
			tm.NameOf("A", (&statedb.Handover{Address: extension}).Label(0)), tm.NameOf("B", (&statedb.Handover{Address: extension}).Label(0)),
		})
		return err == nil && found[0] != nil && found[1] != nil
	})
	n.commit(c)
	n.commit(c) // C has read the arrivals
	n.until("C notices", func() bool { return len(c.Status().Stopped) > 0 })
	if _, isPrivate := c.Contract(contract); isPrivate {
		t.Error("C has taken a state that nobody stated")
	}
}
