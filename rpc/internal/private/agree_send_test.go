package private

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestStartSendsAllDigestsOnlyIfTheManagerMayLackSome(t *testing.T) {
	t.Parallel()
	n, store := newNetwork(t, "A", "B"), t.TempDir()
	manager := n.managers["A"]
	count := func(number *int) int {
		n.Lock()
		defer n.Unlock()
		return *number
	}
	// run starts A, which creates a contract, and checks the number of digests that it sends for older contracts.
	run := func(what string, want int) {
		t.Helper()
		before, a := count(&manager.posted), n.node("A", store)
		defer n.start(a)()
		n.commit(a)
		_, contract := n.private(a, 0, nil, box, "B")
		n.commit(a)
		n.until("the digests are sent", func() bool {
			n.Lock()
			defer n.Unlock()
			return n.managers["B"].has(contract) && manager.posted >= before+want+1
		})
		if got := n.awaitSent(a, "A") - before - 1; got != want {
			t.Errorf("%s: %d digests were sent again, want %d", what, got, want)
		}
	}
	run("first start", 0)
	run("after a clean stop", 0)

	manager.posted = 100
	run("with another store of the manager", 2)

	if err := n.node("A", store).Ledger.CloseStores(); err != nil {
		t.Fatal(err)
	}
	run("after a kill", 3)

	head, err := n.chain.Client().HeaderByNumber(t.Context(), nil)
	if err == nil {
		err = os.WriteFile(filepath.Join(store, ledger.RestoredFile), []byte(head.Hash().Hex()), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	run("after a restore", 4)
}

// awaitSent returns the number of digests that a node has sent, once the manager has answered all requests for them.
func (n *network) awaitSent(x *Node, party string) int {
	n.Helper()
	for range 3 { // rounds of sendDigests, so that it has also withdrawn the digests of an earlier run
		n.private(x, 0, nil, box) // no other party needs its digest
		n.commit(x)
		n.until("nothing is unsent", func() bool {
			backlog := x.Backlog()
			return backlog.Unsent == 0 && backlog.IsCurrent
		})
	}
	n.Lock()
	defer n.Unlock()
	return n.managers[party].posted
}

func TestAllDigestsAreSentAgainIfTheManagerAloneLosesItsStore(t *testing.T) {
	t.Parallel()
	n, a, b, _, contract := contractOfAAndB(t, 0)
	n.awaitSent(a, "A")
	n.Lock()
	n.managers["A"].posted = 100
	n.Unlock()
	n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	if got := n.awaitSent(a, "A") - 100; got != 3 {
		t.Errorf("%d digests were sent instead of the new one, and then that and the one of %v", got, contract)
	}
}

func TestUndoingBlocksSendsOnlyTheDigestsThatTheyChanged(t *testing.T) {
	t.Parallel()
	n, a, b, _, _ := contractOfAAndB(t, 0)
	_, later := n.private(a, 0, nil, box, "B")
	deliver := n.untagged("B", wire.Transaction{Version: wire.Version2, To: &later, Parties: ab})
	n.commit(a, b)
	before := n.awaitSent(a, "A")
	deliver()
	n.until("the block is undone", func() bool {
		return a.Backlog().Rewinds > 0
	})
	if got := n.awaitSent(a, "A") - before; got != 1 || !a.IsPrivate(later) {
		t.Errorf("%d digests were sent again", got)
	}
}

// has reports whether the manager has received a digest of the contract.
func (m *fakeManager) has(contract common.Address) bool {
	for _, each := range m.digests {
		if each.Contract == contract {
			return true
		}
	}
	return false
}

func TestContractsComeInPages(t *testing.T) {
	t.Parallel()
	n, a, _, _, _ := contractOfAAndB(t, 0)
	n.private(a, 0, nil, box, "B")
	n.private(a, 0, nil, box, "B")
	n.commit(a)
	all, _ := a.Contracts(t.Context(), changes.Page{})
	first, _ := a.Contracts(t.Context(), changes.Page{Limit: 2})
	rest, err := a.Contracts(t.Context(), changes.Page{After: &first[1].Address, Limit: 2})
	if err != nil || len(all) != 3 || len(first) != 2 || len(rest) != 1 || rest[0].Address != all[2].Address {
		t.Error(all, first, rest, err)
	}
}
