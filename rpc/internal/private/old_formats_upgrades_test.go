package private

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The end of the payloads without tags. See also testdata/old_formats.

// B has passed the opening with a release from before the tags, from a backup of the time before.
func TestNodeThatHasPassedTheOpeningGetsNoSecondSecret(t *testing.T) {
	t.Parallel()
	c := newConsortium(newOldNetwork(t, ab...), 0)
	a := c.nodes["A"]
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.backUp("B")
	c.upgrade(c.all()...).untilFinal(c.all()...)
	c.stops["B"]()
	block := c.commit(a)
	b := c.node("B", c.backups["B"].store)
	header, _ := evm.HeaderAt(t.Context(), a.Chain.Geth, block)
	b.forgeHead(block, header.Hash())
	b.Close()
	c.startWith("B", c.backups["B"].store)
	c.commit(c.all()...)
	c.until("B knows the way out", func() bool {
		return slices.ContainsFunc(c.nodes["B"].Status().NotFinal, func(n changes.NotFinal) bool { return strings.Contains(n.Text, "node repair") })
	})
	c.untilFree(c.rebuild("B"))
	c.untilFinal(c.all()...)
}

// newKeyInOldNetwork returns a network from before the tags. D claims an earlier release, so A still takes payloads without tags. C
// has joined with a new key, and does not.
func newKeyInOldNetwork(t *testing.T) (n *network, a, c, d *Node) {
	n = newOldNetwork(t, "A", "C", "D")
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
	n.must(os.WriteFile(x.NewKeyFile, []byte(named), 0o600))
	n.start(x)
	n.commit(x)
	return x
}

func TestNewNetworkTakesNoPayloadsWithoutTagsWhateverAMemberClaims(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "D")
	n.managers["A"].version = wire.LatestVersion
	a := n.inNewNetwork("A")
	n.commit(a)
	n.awaitTagsOnly(a)
}

func TestOldBlockDoesNotEndThePayloadsWithoutTags(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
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
	c := newConsortium(newOldNetwork(t, ab...), 0)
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
			n := newNetwork(t, allParties...)
			a, d := n.inNewNetwork("A"), n.inNewNetwork("D")
			n.awaitTagsOnly(a, d)
			n.private(a, 0, nil, box, "D")
			n.edit("D", func(m *fakeManager) { m.version = wire.Version3 })
			_, planted := n.force(d, 1, wire.Transaction{Data: box, Parties: []string{"C", "D"}, Version: wire.Version3})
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

// Nobody cheats. A node with a new key takes the place of a departed party in a group that is not final.
func TestNewKeyReplacesADepartedParty(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, abc...)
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
	n.portOf(a).receipt(failed).want("status", "0x0")
	n.portOf(c).receipt(failed).want("status", "0x0")
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", []string{"C", "D"})
	n.wantError(err, "upgrade D")
}

// D gives only A a contract of A, C and D, and then upgrades. C is about to end the payloads without tags, and A is not.
func TestNodeDeclaresTheEndOfPayloadsWithoutTagsBeforeItComes(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "C", "D")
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
	n.portOf(a).receipt(failed).want("status", "0x0")
	n.portOf(c).receipt(failed).want("status", "0x0")
}

// Nobody cheats. A fills a creation for C before the upgrade, and its application sends it afterwards. A still takes payloads
// without tags, as it has a group with a member that has left.
func TestRepairFixesAGroupThatAnOldFilledTransactionHasSplit(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, abc...)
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
