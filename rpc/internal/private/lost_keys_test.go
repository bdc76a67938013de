package private

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

var emitting = creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0)

// afterFirstRotation gives A and C a contract, backs C up, and gives its node the key N. O and P are that node's further keys.
func afterFirstRotation(t *testing.T) (*consortium, common.Address) {
	n := newNetwork(t, "A", "B", "C", "N", "O", "P").upgrade()
	n.managers["C"].name, n.managers["N"].name = "node3", "node3"
	c := newConsortium(n, 0)
	c.takeAway("N")
	c.takeAway("O")
	c.takeAway("P")
	c.awaitTagsOnly(c.all()...)
	_, contract := c.private(c.nodes["A"], 0, nil, emitting, "C")
	c.commit(c.all()...)
	c.backUp("C")
	c.takeAway("C")
	c.retireC()
	c.change(c.nodes, "A", replacing("C", "N", contract))
	return c, contract
}

// serveCall has A call a contract, and notes a party's answers. The result checks that another node refuses them all as lost.
func (c *consortium) serveCall(key string, contract common.Address) func(string) {
	a, g, parties := c.nodes["A"], c.founded([]string{"A", "C"}), []string{"A", key}
	raw, signed := c.signWith(g.ChainID, c.nextNonce(a, parties), &contract, []byte{7})
	marker := c.relay(a, raw, parties)
	block := c.commit(c.all()...)
	urls := OpenURLs(c.T, c.nodes[key], c.geth, true)
	input := urls("/")("eth_getTransactionByHash", fmt.Sprintf(`["%v"]`, marker)).Get("result.input").Str
	var all [][3]string
	for _, path := range []string{"/", "/ordered", g.Path()} {
		for _, q := range [][2]string{
			{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, signed)},
			{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, marker)},
			{"quorumkit_transactionStatus", fmt.Sprintf(`["%v"]`, signed)},
			{"eth_getQuorumPayload", fmt.Sprintf(`["%v"]`, input)},
			{"eth_getLogs", logsOfBlock(block)},
			{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"%#x","toBlock":"%#[2]x"}]`, contract, block)},
			{"eth_getLogs", fmt.Sprintf(`[{"blockHash":"%v"}]`, c.blockAt(block).Hash())},
			{"eth_call", fmt.Sprintf(`[{"to":"%v"},"%#x"]`, contract, block)},
		} {
			if answer := urls(path)(q[0], q[1]); answer.Get("result").String() == "" {
				c.Fatalf("%s %v: want a result, got %s", path, q, answer.Raw)
			}
			all = append(all, [3]string{path, q[0], q[1]})
		}
	}
	return func(key string) {
		c.Helper()
		c.untilFree(c.nodes[key])
		urls := OpenURLs(c.T, c.nodes[key], c.geth, true)
		for _, q := range all {
			if q[0] != g.Path() || key != "C" { // C has left the group, and so has no such URL
				c.wantAtPort(urls(q[0]), "refused: "+ledger.ReasonNoHistory, "", q[1], "%s", q[2])
			}
		}
	}
}

// renewRestored gives a restored node a new key, and has A give it the contracts of the key that it has lost.
func (c *consortium) renewRestored(from, lost, key string, former []string, contracts ...common.Address) {
	c.takeAway(from)
	c.edit(lost, hasLeft, c.all()...)
	c.edit(key, func(m *fakeManager) { m.former, m.payloads = former, maps.Clone(c.managers[from].payloads) })
	c.startWith(key, c.stores[from])
	c.until("retired", func() bool { return c.nodes[key].Ledger.Registry.AreRetired(former) })
	c.change(c.nodes, "A", replacing(lost, key, contracts...))
	c.commit(c.all()...)
}

// The node serves a call with the key N, and is restored to C.
func TestRestoredNodeCallsNoLostHashUnknown(t *testing.T) {
	t.Parallel()
	c, contract := afterFirstRotation(t)
	_, newer := c.private(c.nodes["A"], 0, nil, emitting, "N")
	c.commit(c.all()...)
	check := c.serveCall("N", newer)
	c.takeAway("N")
	c.restore("C")
	c.deliver("A", "C")
	check("C")
	c.renewRestored("C", "N", "O", []string{"C"}, contract, newer)
	check("O")

	urls := OpenURLs(t, c.nodes["O"], c.geth, true)
	if answer := urls("/")("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, common.Hash{1})); !strings.Contains(answer.Raw, "/public") {
		t.Error("want a hint to /public, got", answer.Raw)
	}
	c.wantAtPort(urls("/public"), "null", "", "eth_getTransactionReceipt", `["%v"]`, common.Hash{1})
	waiting := c.public(1, nil, box).Hash()
	c.wantAtPort(urls("/"), "null", "", "eth_getTransactionReceipt", `["%v"]`, waiting)
	c.wantAtPort(urls("/"), "pending", ".state", "quorumkit_transactionStatus", `["%v"]`, waiting)
}

// The node is restored to C, serves a call with the key O, and is then restored to N.
func TestLaterBackupRefusesWhatAThirdKeyHasServed(t *testing.T) {
	t.Parallel()
	c, contract := afterFirstRotation(t)
	c.backUp("N")
	c.takeAway("N")
	c.restore("C")
	c.deliver("A", "C")
	c.untilFree(c.nodes["C"])
	c.renewRestored("C", "N", "O", []string{"C"}, contract)
	check := c.serveCall("O", contract)
	c.takeAway("O")
	publisher := c.account(4) // it sends all records here
	c.edit("N", func(m *fakeManager) { m.account = &publisher })
	c.commit(c.restore("N"))
	check("N")
	c.edit("P", func(m *fakeManager) { m.account = &publisher })
	c.renewRestored("N", "O", "P", []string{"N", "C"}, contract)
	check("P")
	c.private(c.nodes["A"], 0, &contract, []byte{1}, "P")
	c.wantAtPort(c.lenientPort(c.nodes["P"]), "1", ".#", "eth_getLogs", "%s", logsOfBlock(c.commit(c.all()...)))
}

// A thief of C replaces that retired key by its own, and sends the record from an account that is not the node's.
func TestThiefOfARetiredKeyCausesNoLoss(t *testing.T) {
	t.Parallel()
	c, contract := afterFirstRotation(t)
	a := c.nodes["A"]
	m := a.NewMotion(wire.Decision{Kind: wire.Retirement, Block: a.Block()}, []string{"C", "O"}, []string{"C"})
	if err := a.NameBlock(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	c.signedBy(m, "C", "O")
	c.private(a, 0, &contract, []byte{1}, "N")
	c.wantAtPort(c.lenientPort(c.nodes["N"]), "1", ".#", "eth_getLogs", "%s", logsOfBlock(c.commit(c.all()...)))
}

// After an ordinary rotation, the node is set up again with only its present key.
func TestNodeWithoutItsFormerKeyServesItsPresentContracts(t *testing.T) {
	t.Parallel()
	c, _ := afterFirstRotation(t)
	_, own := c.private(c.nodes["B"], 0, nil, emitting, "N")
	c.commit(c.all()...)
	c.takeAway("N")
	c.edit("N", func(m *fakeManager) { m.former = nil })
	c.startWith("N", c.TempDir())
	c.commit(c.all()...)
	c.untilFree(c.nodes["N"])
	c.wantAtPort(c.lenientPort(c.nodes["N"]), "0x365fa0", "", "eth_getCode", `["%v","latest"]`, own)
}

// The group's first waiting step is a call that waits for a handover. Behind it, A lacks the payload of a creation at the offered address.
func TestOfferIsNotApprovedWhileALaterStepLacksItsPayload(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{0x77}}, Add: []string{"A"}})
	c.edit("D", func(m *fakeManager) { m.isCutOff = true })
	c.sendWithholding("D", wire.Transaction{To: &common.Address{0x77}, Data: []byte{1}, Parties: ad})
	created := c.nextCreation(1)
	c.sendWithholding("D", wire.Transaction{Data: box, Parties: ad}, "A")
	c.commit(a, b, d)
	offer := c.nextCreation(1)
	p := &wire.Proposal{Contracts: []common.Address{created}, Before: []string{"B"}, Add: []string{"A"}, IsTagged: true}
	c.sendUnchecked(b, wire.Transaction{Data: p.Encode(), Parties: ab})
	c.commit(a, b, d)
	c.setRecoveryWait(20 * time.Millisecond)
	if cause := a.CurrentHolds()[wire.PartiesHash(ad)].Cause; cause != statedb.CauseGroup {
		t.Fatal("want the first step to wait for the handover, got", cause)
	}
	_, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), To: &offer, Data: statedb.ExtensionVote(true)}, "", nil)
	c.wantError(err, "cannot tell whether")
}

// B gives its contract back later than A does.
func TestLateReturnOfAContractBreaksNoFilter(t *testing.T) {
	t.Parallel()
	c, contract := afterFirstRotation(t)
	_, other := c.private(c.nodes["B"], 0, nil, emitting, "N")
	c.commit(c.all()...)
	c.takeAway("N")
	c.restore("C")
	c.deliver("A", "C")
	c.untilFree(c.nodes["C"])
	c.renewRestored("C", "N", "O", []string{"C"}, contract)
	port := c.lenientPort(c.nodes["O"])
	filter := port("eth_newFilter", `[{}]`).Get("result").Str
	c.private(c.nodes["A"], 0, &contract, []byte{1}, "O")
	block := c.commit(c.all()...)
	c.wantAtPort(port, "1", ".#", "eth_getLogs", "%s", logsOfBlock(block))
	c.wantAtPort(port, "1", ".#", "eth_getFilterChanges", `["%v"]`, filter)
	c.change(c.nodes, "B", replacing("N", "O", other))
	c.commit(c.all()...)
	c.wantAtPort(port, "1", ".#", "eth_getLogs", "%s", logsOfBlock(block))
	c.wantAtPort(port, "1", ".#", "eth_getBlockReceipts", `["%#x"]`, block)
	for range 2 {
		c.commit(c.all()...)
		c.wantAtPort(port, "0", ".#", "eth_getFilterChanges", `["%v"]`, filter)
	}
	c.wantAtPort(port, "refused: "+ledger.ReasonNoHistory, "", "eth_getCode", `["%v","%#x"]`, other, block)
}
