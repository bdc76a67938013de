package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// stageBox stages a box in two parts.
func (n *network) stageBox(x *Node, contract common.Address, value uint64, parties ...string) {
	n.Helper()
	slot := func(slot, value uint64) map[common.Hash]common.Hash {
		return map[common.Hash]common.Hash{common.BytesToHash(word(slot)): common.BytesToHash(word(value))}
	}
	runtime := box[len(box)-len(boxCode):]
	for _, part := range []changes.ImportPart{
		{Contract: contract, Account: &statedb.ImportAccount{Parties: parties, Code: runtime}, Storage: slot(1, value)},
		{Contract: contract, Storage: slot(value, 5)},
	} {
		if err := x.StageImport([]changes.ImportPart{part}); err != nil {
			n.Fatal(err)
		}
	}
}

func TestImportOpensWhenAllPartiesHaveTheSameState(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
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
}

func TestSinglePartyImports(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	nodes := n.nodes("A")
	n.commit(nodes["A"])
	n.stageBox(nodes["A"], common.Address{1}, 11, "A")
	n.change(nodes, "A", wire.ChangeRequest{Contracts: []common.Address{{1}}, Import: true})
	n.wantValue(common.Address{1}, 1, 11, nodes["A"])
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
