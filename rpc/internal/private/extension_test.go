package private

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// ask has a party ask to extend a contract, and returns the extension's address.
func (n *network) ask(x *Node, account int, contract common.Address, party string, recipient int) common.Address {
	n.Helper()
	_, extension := n.private(x, account, nil, wire.ExtensionRequest(contract, party, n.account(recipient)))
	return extension
}

func (n *network) vote(x *Node, account int, extension common.Address, data []byte) common.Hash {
	n.Helper()
	parties, _ := x.Contract(extension)
	tx, _ := n.private(x, account, &extension, data, parties...)
	return tx
}

// agree checks that executors have the same state of a contract, and returns its digest.
func (n *network) agree(contract common.Address, executors ...*Node) common.Hash {
	n.Helper()
	expected := n.digests(executors[0])[contract]
	for _, x := range executors {
		if digest := n.digests(x)[contract]; digest != expected || digest == (common.Hash{}) {
			n.Errorf("the digest is %v instead of %v", digest, expected)
		}
	}
	return expected
}

func (n *network) has(x *Node, contract common.Address) func() bool {
	return func() bool {
		// The contract comes first: all its payloads have arrived by then, and each can have its block run again.
		_, isPrivate := x.Contract(contract)
		return isPrivate && n.isComplete(x)
	}
}

func TestExtensionNeedsAllApprovals(t *testing.T) {
	t.Parallel()
	inBothVersions(t, testExtensionNeedsAllApprovals)
}

func testExtensionNeedsAllApprovals(t *testing.T, version int) {
	n := newNetwork(t, "A", "B", "C")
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
	t.Parallel()
	inBothVersions(t, testDeclinedExtensionChangesNothing)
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
	n := newNetwork(t, "A", "B", "C", "D")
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
	t.Parallel()
	inBothVersions(t, testForgedStateIsRejected)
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
