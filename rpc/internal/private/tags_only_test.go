package private

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// inNewNetwork starts a node with empty stores in a network that earlier releases cannot follow.
func (n *network) inNewNetwork(party string) *Node {
	x := n.node(party, n.TempDir())
	x.ExcludesEarlier = func() bool { return true }
	n.start(x)
	return x
}

// newKeyInOldNetwork returns a network from before the tags. D claims an earlier release, so A still takes payloads without tags. C
// has joined with a new key, and does not.
func newKeyInOldNetwork(t *testing.T) (n *network, a, c, d *Node) {
	n = newNetwork(t, "A", "C", "D")
	a, d = n.running("A"), n.running("D")
	n.private(a, 0, nil, box, "D")
	n.commit(a, d)
	n.upgrade().edit("D", func(m *fakeManager) { m.version = wire.Version3 }, a, d)
	return n, a, n.withNewKey("C", "C", true), d
}

// withNewKey starts a party whose file of a new key names some key.
func (n *network) withNewKey(party, named string, excludesEarlier bool) *Node {
	x := n.node(party, n.TempDir())
	x.ExcludesEarlier, x.NewKeyFile = func() bool { return excludesEarlier }, filepath.Join(n.TempDir(), "unused")
	if err := os.WriteFile(x.NewKeyFile, []byte(named), 0o600); err != nil {
		n.Fatal(err)
	}
	n.start(x)
	n.commit(x)
	return x
}

func TestPayloadsWithoutTagsEndForGoodAndEarlierOnesStillCount(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	c.createBoxes()
	a, d, contract := c.nodes["A"], c.nodes["D"], c.contracts[2]
	c.set(a, 0, contract, 0, 5, "B")
	message, _ := c.force(c.nodes["C"], 0, wire.Transaction{To: &common.Address{1}, Message: true, Parties: []string{"A", "C"}})
	var late common.Hash
	c.edit("D", func(m *fakeManager) { m.isCutOff = true }) // its digest would name the contract
	c.withholding("D", honestParties, func() { late, _ = c.force(d, 1, wire.Transaction{Data: box, Parties: []string{"A", "D", "Z"}}) })
	c.commit(c.all()...)
	if a.Status().TagsOnly {
		t.Fatal("no member has upgraded")
	}
	c.upgrade(c.all()...).awaitTagsOnly(a)

	blocks := a.Blocks(t.Context())
	c.edit("C", func(m *fakeManager) { m.version = wire.Version3 }, a)
	c.deliver("D", "A")
	c.untilFree(a)
	for len(blocks) > 0 {
		if block := <-blocks; block.Removed {
			t.Error("block", block.Number, "was undone")
		}
	}
	a = c.rebuild("A")
	c.untilFree(a)
	c.wantReceipt(message, "", a)
	c.wantValue(contract, 0, 5, a)
	if receipt, err := a.servedReceipt(late); receipt != nil || err != nil {
		t.Error(receipt, err)
	}
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", []string{"C"})
	c.wantError(err, "upgrade C")
}

func TestNewNetworkTakesNoPayloadsWithoutTagsWhateverAMemberClaims(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "D")
	n.managers["A"].version = wire.LatestVersion
	a := n.inNewNetwork("A")
	n.commit(a)
	n.awaitTagsOnly(a)
}

func TestOldBlockDoesNotEndThePayloadsWithoutTags(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A").upgrade()
	n.commit()
	a := n.node("A", t.TempDir())
	a.UntaggedNeeded = time.Now().Add(-time.Hour)
	a.Manager.Refresh(t.Context(), nil)
	defer a.Close()
	for _, age := range []time.Duration{2 * time.Hour, 0} {
		next := &statedb.Fetched{Header: &types.Header{Number: common.Big1, Time: uint64(time.Now().Add(-age).Unix())}}
		if err := a.EndUntagged(next); err != nil || a.Journal.IsTagsOnly.Load() != (age == 0) {
			t.Error(age, err)
		}
	}
}

func TestHandoverWithoutTagsCanArriveLateOnANodeThatRebuilds(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ab...), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box)
	c.commit(a, b)
	c.change(c.nodes, "A", adding("B", contract))
	tx := c.set(a, 0, contract, 1, 11, "B")
	written := c.commit(a, b)
	c.upgrade(a, b).awaitTagsOnly(a, b)
	late := map[string]*tm.Payload{}
	c.edit("B", func(m *fakeManager) {
		for name, payload := range m.payloads {
			if !json.Valid(payload.Payload) { // the handover
				late[name] = payload
				delete(m.payloads, name)
			}
		}
	})
	b = c.rebuild("B")
	c.commit(b)
	c.edit("B", func(m *fakeManager) {
		for name, payload := range late {
			m.take([]byte(name), payload)
		}
	})
	c.until("the write has run", func() bool { r, _ := b.Receipt(tx, written); return r != nil && r.Status == 1 })
	c.commit(b)
	c.wantReceipt(tx, "", b)
}

// D claims an earlier release, and so could keep C taking payloads without tags for ever.
func TestNodeWithANewKeyNeverTakesPayloadsWithoutTags(t *testing.T) {
	t.Parallel()
	for _, scene := range []struct {
		name, newKey                string
		excludesEarlier, isTagsOnly bool
	}{
		{"a new key", "C", true, true},
		{"the file names another key", "Z", true, false},
		{"members may run earlier releases", "C", false, false},
	} {
		t.Run(scene.name, func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, allParties...).upgrade()
			a, d := n.inNewNetwork("A"), n.inNewNetwork("D")
			n.awaitTagsOnly(a, d)
			n.private(a, 0, nil, box, "D")
			n.edit("D", func(m *fakeManager) { m.version = wire.Version3 })
			_, planted := n.force(d, 1, wire.Transaction{Data: box, Parties: []string{"C", "D"}})
			n.commit(a, d)
			n.commit(a, d)

			c := n.withNewKey("C", scene.newKey, scene.excludesEarlier)
			if parties, _ := c.Contract(planted); c.Status().TagsOnly != scene.isTagsOnly || (parties == nil) != scene.isTagsOnly {
				t.Errorf("tagsOnly is %v, and the contract without a tag has the parties %v", c.Status().TagsOnly, parties)
			}
			if _, err := os.Stat(c.NewKeyFile); err == nil {
				t.Error("the key still counts as new, and would after a loss of the node's data")
			}
		})
	}
}

// Nobody cheats, and the network has never had a payload without a tag. C joins while D is down.
func TestNodeThatJoinsANewNetworkAnswersWhileAMemberIsAway(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, allParties...).upgrade()
	a, b := n.inNewNetwork("A"), n.inNewNetwork("B")
	n.awaitTagsOnly(a, b)
	marker, _ := n.private(a, 0, nil, box, "B")
	block := n.commit(a, b)
	n.commit(a, b)
	n.setComparison("C", "D", tm.ComparisonFailed)
	c := n.inNewNetwork("C")
	n.commit(c)
	port, unused := n.lenientPort(c), common.Address{9, 9, 9}
	raw, _ := n.sign(3, &unused, write(0, 7)).MarshalBinary()
	for method, params := range map[string]string{
		"eth_getLogs":               `[{"fromBlock":"0x1"}]`,
		"eth_getBlockReceipts":      fmt.Sprintf(`["0x%x"]`, block),
		"eth_getTransactionReceipt": fmt.Sprintf(`["%v"]`, marker),
		"eth_getCode":               fmt.Sprintf(`["%v","latest"]`, unused),
		"eth_getBalance":            fmt.Sprintf(`["%v","latest"]`, unused),
		"eth_sendRawTransaction":    fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw)),
	} {
		if answer := port(method, params); answer.Get("error").Exists() {
			t.Error(method, "is refused:", answer.Get("error.message").Str)
		}
	}
}

// Nobody cheats. All members have upgraded, and a group is not final, as one of its parties has departed. B has lost its
// payloads and its private state, and A is still sending them, or is away.
func TestNodeThatHasLostAGroupWithoutTagsDoesNotGuess(t *testing.T) {
	t.Parallel()
	for _, comparison := range []string{tm.Comparing, tm.ComparisonFailed} {
		t.Run(comparison, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abc...), 0)
			a, b := c.nodes["A"], c.nodes["B"]
			_, contract := c.private(a, 0, nil, box, abc...)
			c.commit(c.all()...)
			c.set(a, 0, contract, 0, 42, abc...)
			failed, _ := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, abc...)
			c.commit(c.all()...)
			c.stops["C"]()
			c.edit("C", hasLeft, a, b)
			c.upgrade(a, b)
			c.commit(a, b)
			call := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"latest"]`, contract)
			if before := c.lenientPort(b)("eth_call", call); !strings.HasSuffix(before.Get("result").Str, "2a") || c.statusAt(c.lenientPort(b), failed) != "0x0" {
				t.Fatal("the scene is wrong:", before.Raw)
			}
			c.stops["B"]()
			c.setComparison("B", "A", comparison)
			c.edit("B", func(m *fakeManager) { m.payloads = map[string]*tm.Payload{} })
			b = c.rebuild("B")
			c.commit()
			port := c.lenientPort(b)
			if answer := port("eth_call", call); !answer.Get("error").Exists() {
				t.Error("the call has returned 42, and now returns", answer.Get("result").Raw)
			}
			status := port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, failed)).Get("result.status").Str
			c.wantOneStatus("B, B while it recovers", "0x0", status)
			raw, _ := c.sign(3, &contract, write(0, 7)).MarshalBinary()
			if answer := port("eth_sendRawTransaction", fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw))); !strings.Contains(answer.Get("error.message").Str, "private") {
				t.Error("data for the private contract is not refused:", answer.Raw)
			}
		})
	}
}

// Nobody cheats. B has ended the payloads without tags, and then repairs its payloads and its private state. The journal lasts.
// The other parties are away, or need more than a minute.
func TestTagsOnlyNodeDoesNotGuessDuringARepair(t *testing.T) {
	t.Parallel()
	for name, isRemoved := range map[string]bool{"the only creation has failed": false, "B has left the contract": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abc...), 0)
			a, b := c.nodes["A"], c.nodes["B"]
			var contract common.Address
			if isRemoved {
				_, contract = c.private(a, 0, nil, box, abc...)
				c.commit(c.all()...)
				c.set(a, 0, contract, 0, 42, abc...)
			}
			failed, _ := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, abc...)
			block := c.commit(c.all()...)
			if isRemoved {
				c.change(c.nodes, "A", removing("B", contract))
			}
			c.upgrade(c.all()...)
			c.awaitTagsOnly(b)
			call := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"0x%x"]`, contract, block)
			before := c.lenientPort(b)("eth_call", call).Get("result").Str
			if status := c.statusAt(c.lenientPort(b), failed); status != "0x0" {
				t.Fatal("the scene is wrong:", status)
			}
			c.stops["B"]()
			c.edit("B", func(m *fakeManager) {
				m.payloads, m.comparisons = map[string]*tm.Payload{}, map[string]string{"A": tm.ComparisonFailed, "C": tm.ComparisonFailed}
			})
			b = c.rebuild("B")
			c.commit(b)
			port := c.lenientPort(b)
			c.wantOneStatus("B, B during the repair", "0x0", port("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, failed)).Get("result.status").Str)
			if answer := port("eth_call", call); isRemoved && !answer.Get("error").Exists() && answer.Get("result").Str != before {
				t.Errorf("the call has returned %q, and now returns %s", before, answer.Get("result").Raw)
			}
		})
	}
}

// Nobody cheats. B has only had a failed creation without a tag, and C has been away since it upgraded. B repairs its payloads and
// its private state while A is away too. The journal lasts.
func TestFailureWithoutATagLastsThroughARepair(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abc...), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	failed, _ := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, "B")
	c.commit(c.all()...)
	first := c.statusAt(c.lenientPort(b), failed)
	c.stops["B"]()
	c.upgrade(a)
	c.edit("B", func(m *fakeManager) {
		m.payloads, m.comparisons = map[string]*tm.Payload{}, map[string]string{"A": tm.ComparisonFailed, "C": tm.ComparisonFailed}
	})
	b = c.rebuild("B")
	c.commit(b)
	c.wantOneStatus("the failure, B, B during the repair", "0x0", first, c.statusAt(c.lenientPort(b), failed))
}

// Nobody cheats. A node with a new key takes the place of a departed party in a group that is not final.
func TestNewKeyReplacesADepartedParty(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abc...)
	a, b := n.running("A"), n.node("B", t.TempDir())
	stop := n.start(b)
	_, contract := n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	n.set(a, 0, contract, 0, 42, "B")
	n.commit(a, b)
	stop()
	n.edit("B", hasLeft, a)
	n.upgrade(a)
	c := n.withNewKey("C", "C", true)
	request := adding("C", contract)
	request.Remove = removing("B", contract).Remove
	n.change(map[string]*Node{"A": a, "C": c}, "A", request)
	n.wantValue(contract, 0, 42, a, c)
	tx := n.set(a, 0, contract, 0, 43, "C")
	n.commit(a, c)
	n.wantReceipt(tx, "", a, c)
	n.wantValue(contract, 0, 43, a, c)
}

// D gives A a reason to send a payload without a tag for the group of A and C.
func TestOutsiderCannotSplitAGroupWithANodeThatTakesOnlyTags(t *testing.T) {
	t.Parallel()
	n, a, c, d := newKeyInOldNetwork(t)
	n.force(d, 1, wire.Transaction{Data: box, Parties: []string{"A", "C", "D"}})
	n.commit(a, c, d)

	reader := program.New().Op(vm.ADDRESS, vm.EXTCODESIZE, vm.POP).ReturnViaCodeCopy([]byte{0}).Bytes()
	created, _ := n.private(a, 0, nil, reader, "C")
	failed, _ := n.private(a, 0, nil, []byte{byte(vm.ADDRESS), byte(vm.EXTCODESIZE), byte(vm.INVALID)}, "C")
	n.commit(a, c, d)
	n.wantReceipt(created, "", a, c)
	n.wantOneStatus("the failure, A, C", "0x0", n.statusAt(n.lenientPort(a), failed), n.statusAt(n.lenientPort(c), failed))
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", []string{"C", "D"})
	n.wantError(err, "upgrade D")
}

// D gives only A a contract of A, C and D, and then upgrades. C is about to end the payloads without tags, and A is not.
func TestNodeDeclaresTheEndOfPayloadsWithoutTagsBeforeItComes(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "C", "D")
	a, c, d := n.running("A"), n.running("C"), n.node("D", t.TempDir())
	stopD := n.start(d)
	n.edit("D", func(m *fakeManager) { m.isCutOff = true })
	n.withholding("D", []string{"C"}, func() { n.force(d, 1, wire.Transaction{Data: box, Parties: []string{"A", "C", "D"}}) })
	n.commit(a, c, d)
	stopD()
	n.upgrade(a, c)
	n.until("C declares the end", func() bool {
		identity, _ := a.Manager.Refresh(t.Context(), nil)
		return identity.Member("C").Version == wire.VersionTagsOnly
	})
	if c.Status().TagsOnly {
		t.Fatal("the scene is wrong: no block has ended them")
	}
	failed, _ := n.private(a, 0, nil, []byte{byte(vm.ADDRESS), byte(vm.EXTCODESIZE), byte(vm.INVALID)}, "C")
	n.commit(a, c)
	n.wantOneStatus("the failure, A, C", "0x0", n.statusAt(n.lenientPort(a), failed), n.statusAt(n.lenientPort(c), failed))
}

// Nobody cheats. A fills a creation for C before the upgrade, and its application sends it afterwards. A still takes payloads
// without tags, as it has a group with a member that has left.
func TestRepairFixesAGroupThatAnOldFilledTransactionHasSplit(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abc...)
	a, c := n.running("A"), n.node("C", t.TempDir())
	stop := n.start(c)
	n.private(a, 0, nil, box, "B")
	n.commit(a, c)
	n.edit("B", hasLeft, a, c)
	data, err := a.deliverNow(t.Context(), &wire.Transaction{From: n.account(1), Data: box, Gas: 5_000_000}, "", []string{"C"})
	if err != nil {
		t.Fatal(err)
	}
	n.upgrade(a, c).awaitTagsOnly(c)
	marker := n.public(1, &wire.MarkerAddress, data).Hash()
	n.commit(a, c)
	n.until("A reports the difference", func() bool {
		n.commit(a, c)
		return slices.ContainsFunc(a.Status().NotFinal, func(g changes.NotFinal) bool { return strings.Contains(g.Text, "differ") })
	})
	stop()
	c = n.running("C")
	n.untilFinal(c)
	n.wantReceipt(marker, "", a, c)
}

// C has a new key. D gives A a contract of A, C and D without a tag, and proposes to leave it. Nobody approves that.
func TestOutsidersProposalIsNoPastOfAGroup(t *testing.T) {
	t.Parallel()
	n, a, c, d := newKeyInOldNetwork(t)
	_, planted := n.force(d, 1, wire.Transaction{Data: box, Parties: acd})
	n.commit(a, c, d)
	p := &wire.Proposal{Contracts: []common.Address{planted}, Before: acd, Leave: []wire.Departure{{Party: "D"}}}
	proposal, _ := n.force(d, 1, wire.Transaction{Data: p.Encode(), Parties: acd})
	n.commit(a, c, d)
	n.wantReceipt(proposal, "", a)
	created, _ := n.private(c, 0, nil, box, "A")
	n.commit(a, c)
	n.wantReceipt(created, "", a, c)
}

// A is restored from before the checkpoint that it has with D, and D sends neither its last payload nor that state again.
func TestMissingCheckpointHidesNoReceiptOfAnotherGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	c.private(a, 0, nil, box, "D")
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(a, b, d)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b)
	}
	c.untilFinal(b)
	settled := c.set(a, 0, contract, 0, 80, "B")
	c.commit(a, b, d)
	if c.receipt(a, settled).Group != wire.PartiesHash(ab) {
		t.Fatal("the scene is wrong")
	}
	c.backUp("A")
	c.private(d, 1, nil, box, "A")
	c.commit(c.all()...)
	c.upgrade(c.all()...).untilFinal(c.all()...)

	c.edit("D", func(m *fakeManager) { m.withheld = ab })
	a = c.restore("A")
	c.commit(a, b)
	c.until("only the group with D is paused", func() bool {
		return len(a.CurrentHolds()) == 1 && a.CurrentHolds()[wire.PartiesHash(ad)].At != 0
	})
	c.wantValue(contract, 0, 80, a)
	if _, err := a.servedReceipt(settled); err != nil {
		t.Errorf("a receipt of A and B is refused: %v", err)
	}
}

// D shares no group with A, which takes only tagged payloads. It has put one name into many blocks, and offers that payload
// when A restarts.
func TestStrangersOldBlocksDoNotKeepARestartedNodeSyncing(t *testing.T) {
	t.Parallel()
	const blocks = 600
	n := newNetwork(t, abd...).upgrade()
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
