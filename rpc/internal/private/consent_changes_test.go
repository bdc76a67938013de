package private

import (
	"bytes"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Consent: changes of parties and imports. See also testdata/consent.

func TestSignedProposalIsCheckedLikeAnyOther(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n, a, _, _, contract := contractOfAAndB(t, version)
		n.edit("B", hasLeft, a)
		plan, err := a.PlanChange(t.Context(), removing("B", contract))
		if err != nil {
			t.Fatal(err)
		}
		n.edit("B", func(m *fakeManager) { m.hasLeft = false }, a)
		raw, _ := n.signFor(ab, n.founded(ab).FirstNonce, nil, plan.Data)
		_, err = a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Signed: raw}, "", ab)
		n.wantError(err, "without its approval")
		stored := types.MustSignNewTx(n.keys[0], types.HomesteadSigner{}, &types.LegacyTx{Data: make([]byte, 64), Gas: 1e6})
		n.wantError(a.DeliverStored(t.Context(), stored, &wire.Transaction{Data: plan.Data}, "", ab), "without its approval")

		unknown := n.account(1)
		_, err = a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), To: &unknown, Data: statedb.ExtensionVote(true), Message: true}, "", ab)
		n.wantError(err, "no party change")
		if !a.DecidesOnParties(&wire.Transaction{Data: plan.Data}) || a.DecidesOnParties(&wire.Transaction{To: &contract, Data: statedb.ExtensionVote(true)}) {
			t.Error("only proposals, and transactions to them, decide on parties")
		}
	})
}

func TestChangeWarnsOfLinkedContractsAndKeepsThePast(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		nodes := n.nodes("A", "B")
		a, b := nodes["A"], nodes["B"]
		_, implementation := n.private(a, 0, nil, box)
		_, proxy := n.private(a, 0, nil, forwarder(vm.DELEGATECALL, implementation))
		n.private(a, 0, nil, box)
		n.commit(a)
		n.set(a, 0, proxy, 1, 11)
		past := n.commit(a)
		for want, contracts := range map[string][]common.Address{
			"no longer call it": {proxy}, "no longer change it": {implementation}, "": {proxy, implementation},
		} {
			plan, err := a.PlanChange(t.Context(), adding("B", contracts...))
			if err != nil {
				t.Fatal(err)
			}
			w := plan.Warnings
			if want == "" && len(w) > 0 || want != "" && (len(w) != 1 || w[0].Contract != proxy || !strings.Contains(w[0].Message, want)) {
				t.Errorf("got %+v, want %q", w, want)
			}
		}
		n.change(nodes, "A", adding("B", proxy))
		if b.IsPrivate(implementation) {
			t.Error("B has got more than was asked")
		}
		result, err := a.Call(t.Context(), &wire.Transaction{To: &proxy, Data: word(1), Gas: 1e6}, past)
		if err != nil || !bytes.Equal(result.Return, word(11)) {
			t.Errorf("%+v %v", result, err)
		}
	})
}

func TestImportOpensWhenAllPartiesHaveTheSameState(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
		nodes := n.nodes("A", "B", "C")
		a, b, c := nodes["A"], nodes["B"], nodes["C"]
		first, second := common.Address{1}, common.Address{2}
		request := wire.ChangeRequest{Contracts: []common.Address{first, second}, Import: true}
		n.commit(a, b, c)
		for _, x := range []*Node{a, b} {
			n.stageBox(x, first, 11, ab...)
		}
		n.stageBox(a, second, 22, ab...)
		n.stageBox(b, second, 23, ab...)
		address, _ := n.propose(a, request)
		n.commit(a, b, c)
		_, err := b.deliverNow(t.Context(), &wire.Transaction{To: &address, Data: statedb.ExtensionVote(true)}, "", nil)
		n.wantError(err, "another state of "+second.String()+" than")

		n.stageBox(b, second, 22, ab...)
		n.vote(b, 1, address, statedb.ExtensionVote(true))
		n.commit(a, b, c)
		n.until("A has the contracts", n.has(a, second))
		n.until("B has the contracts", n.has(b, second))
		staged, _ := b.StagedStorageRoot(second)
		if root, err := b.StorageRoot(second, b.Block()); err != nil || root != staged {
			t.Error(root, staged, err)
		}
		n.set(b, 1, first, 2, 12, "A")
		n.commit(a, b, c)
		n.wantValue(first, 2, 12, a, b)
		n.wantValue(second, 1, 22, a, b)
		for _, x := range []*Node{a, b} {
			n.wantError(x.enter(x.Block(), ledger.Scope{BeforeImport: true}), "came from another chain")
		}
		if c.IsPrivate(first) {
			t.Error("C has the contract")
		}
		_, err = a.PlanChange(t.Context(), request)
		n.wantError(err, "already")

		if err := a.DiscardImport(); err != nil {
			t.Fatal(err)
		}
		_, err = a.StagedStorageRoot(first)
		n.wantError(err, "has not staged")
		n.change(nodes, "A", adding("C", first))
		rebuilt := n.running("B")
		n.commit(rebuilt, a, c)
		n.wantValue(first, 1, 11, rebuilt, c)
		n.agree(first, a, rebuilt, c)
	})
}

func TestStagedSlotsAreHashedOnce(t *testing.T) {
	t.Parallel()
	const slots = 3
	x := newNetwork(t, "A").node("A", t.TempDir())
	defer x.Close()
	part := changes.ImportPart{Contract: common.Address{1}, Account: &statedb.ImportAccount{Parties: []string{"A"}}, Storage: map[common.Hash]common.Hash{}}
	for slot := range uint64(slots) {
		part.Storage[common.BytesToHash(word(slot))] = common.Hash{1}
	}
	if err := x.StageImport([]changes.ImportPart{part}); err != nil {
		t.Fatal(err)
	}
	first, _ := x.NewImport([]common.Address{part.Contract})
	x.dropStagedSlots() // a second pass would notice this
	if second, err := x.NewImport(first.Contracts); err != nil || second.Imports[0] != first.Imports[0] {
		t.Error("the slots were read again", err)
	}
}
