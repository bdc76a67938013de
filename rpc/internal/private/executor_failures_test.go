package private

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The executor and its transaction manager fail, restart and exchange digests.

func TestProblemEndsWithTheNextBlockThatRuns(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	x := n.node("A", t.TempDir())
	defer x.Close()
	n.commit()
	x.SetProblem(errors.New("state not available"))
	if err := errors.Join(x.Connect(t.Context()), x.Advance(t.Context())); err != nil {
		t.Fatal(err)
	}
	if status := x.Status(); status.Problem != "" || !status.Syncing {
		t.Errorf("%+v", status)
	}
}

func TestManagerFailureHoldsBackPrivateBlocks(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		_, contract := n.private(a, 0, nil, box)
		before := n.commit(a)
		n.Lock()
		n.managers["A"].failure = "the disk is full"
		n.Unlock()
		n.set(a, 0, contract, 1, 2)
		after := n.commit()
		n.until("the reason is reported", func() bool { return strings.Contains(a.Status().Problem, "the disk is full") })
		if status := a.Status(); status.Block != before || status.Head != after {
			t.Errorf("%+v", status)
		}
		if _, err := a.servedStorage(contract, common.Hash{}, after); err == nil {
			t.Error("it reads a block that has not run")
		}
		n.Lock()
		n.managers["A"].failure = ""
		n.Unlock()
		n.wait(a, after)
		if value := n.value(a, contract, 1); value != common.BytesToHash(word(2)) {
			t.Error(value)
		}
		n.until("no problem is left", func() bool { return a.Status().Problem == "" })
	})
}

func TestPausedManagerHoldsBackNoPublicBlock(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		n.commit(a)
		n.Lock() // the transaction manager answers nothing
		defer n.Unlock()
		for range 3 {
			n.public(0, nil, box)
			n.commit(a)
		}
	})
}

// A transaction that a fork of the chain has in another block runs again there.
func TestReorgRunsTransactionsAgain(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		a := n.running("A")
		_, contract := n.private(a, 0, nil, box)
		n.commit(a)
		parent := a.Head.Hash
		tx := n.set(a, 0, contract, 1, 2)
		n.commit(a)
		abandoned := n.receipt(a, tx).BlockHash
		blocks, logs := a.Blocks(t.Context()), 1
		if version == wire.LatestVersion {
			logs = 0 // subscribers read the logs of final groups through the gate
		}
		if err := n.chain.Fork(parent); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			n.chain.Commit()
		}
		if removed := <-blocks; !removed.Removed || len(removed.Logs) != logs || logs > 0 && !removed.Logs[0].Removed {
			t.Errorf("%+v", removed)
		}
		if again := <-blocks; again.Removed || len(again.Logs) != logs || again.Hash == abandoned || again.Hash != n.receipt(a, tx).BlockHash {
			t.Errorf("%+v", again)
		}
		if value := n.value(a, contract, 1); value != common.BytesToHash(word(2)) {
			t.Error(value)
		}
	})
}

func TestStatusKeepsFatalError(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.node("A", t.TempDir())
	defer a.Close()
	if err := a.Store.Bind(common.Hash{1}); err != nil {
		t.Fatal(err)
	}
	err := a.Run(t.Context())
	if err == nil || a.Status().Problem != err.Error() {
		t.Errorf("%v; %+v", err, a.Status())
	}
}

func TestStartSendsAllDigestsOnlyIfTheManagerMayLackSome(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n, store := newNetworkOfVersion(t, version, "A", "B"), t.TempDir()
		manager := n.managers["A"]
		n.running("B")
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
	})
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
	inBothFormats(t, func(t *testing.T, version int) {
		n, a, b, _, contract := contractOfAAndB(t, version)
		n.awaitSent(a, "A")
		n.Lock()
		n.managers["A"].posted = 100
		n.Unlock()
		n.private(a, 0, nil, box, "B")
		n.commit(a, b)
		if got := n.awaitSent(a, "A") - 100; got != 3 {
			t.Errorf("%d digests were sent instead of the new one, and then that and the one of %v", got, contract)
		}
	})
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
	inBothFormats(t, func(t *testing.T, version int) {
		n, a, _, _, _ := contractOfAAndB(t, version)
		n.private(a, 0, nil, box, "B")
		n.private(a, 0, nil, box, "B")
		n.commit(a)
		all, _ := a.Contracts(t.Context(), changes.Page{})
		first, _ := a.Contracts(t.Context(), changes.Page{Limit: 2})
		rest, err := a.Contracts(t.Context(), changes.Page{After: &first[1].Address, Limit: 2})
		if err != nil || len(all) != 3 || len(first) != 2 || len(rest) != 1 || rest[0].Address != all[2].Address {
			t.Error(all, first, rest, err)
		}
	})
}

func TestConcurrentPayloadsReachOnlyTheirOwnParties(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	manager := tm.NewClient(n.managers["A"].socket, func() int { return wire.Version3 })
	const tooLargeForABatch = 16 << 10
	var all sync.WaitGroup
	for i := range 300 {
		all.Go(func() {
			party, other := []string{"B", "C"}[i%2], []string{"C", "B"}[i%2]
			payload := fmt.Appendf(make([]byte, i/290*tooLargeForABatch), "payload %d", i)
			hash, err := manager.Send(t.Context(), payload, "A", []string{party}, false)
			n.Lock()
			defer n.Unlock()
			if got := n.managers[party].payloads[string(hash)]; err != nil || got == nil || !bytes.Equal(got.Payload, payload) {
				t.Errorf("%s lacks payload %d: %v", party, i, err)
			}
			if n.managers[other].payloads[string(hash)] != nil {
				t.Errorf("%s has payload %d", other, i)
			}
		})
	}
	all.Wait()
}
