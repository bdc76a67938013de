package private

import (
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func (n *network) value(x *Node, contract common.Address, slot uint64) common.Hash {
	n.Helper()
	value, err := x.servedStorage(contract, common.BytesToHash(word(slot)), x.Status().Block)
	if err != nil {
		n.Error(err)
	}
	return value
}

func (n *network) set(x *Node, account int, contract common.Address, slot, value uint64, parties ...string) common.Hash {
	n.Helper()
	tx, _ := n.private(x, account, &contract, append(word(slot), word(value)...), parties...)
	return tx
}

func TestManagerFailureHoldsBackPrivateBlocks(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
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
}

func TestPausedManagerHoldsBackNoPublicBlock(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.running("A")
	n.commit(a)
	n.Lock() // the transaction manager answers nothing
	defer n.Unlock()
	for range 3 {
		n.public(0, nil, box)
		n.commit(a)
	}
}

// B misses a payload at first. Its state differs, so the contract stops at both; once B has the payload, all is well.
func TestLatePayloadHealsContract(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	_, contract := n.private(a, 0, nil, box, "B")
	_, other := n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	n.managers["A"].withheld = []string{"B"}
	late := n.set(a, 0, contract, 1, 2, "B")
	n.managers["A"].withheld = nil
	at := n.commit(a, b)
	n.set(a, 0, other, 3, 4, "B")
	n.commit(a, b)
	n.set(a, 0, contract, 5, 6, "B")
	n.commit(a, b)
	for party, x := range map[string]*Node{"B": a, "A": b} {
		n.until("the contract stops", func() bool { return len(x.Status().Stopped) == 1 })
		if found := x.Status().Stopped[0]; found.Contract != contract || found.Party != party || found.Block < at {
			t.Errorf("%+v", found)
		}
		_, err := x.servedStorage(contract, common.Hash{}, at)
		if err == nil || !strings.Contains(err.Error(), "differs from that of party "+party) {
			t.Error(err)
		}
		if _, err = x.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", []string{party}); err == nil {
			t.Error("it takes more transactions")
		}
		if err = x.Judge(at+1, ledger.Scope{Addresses: []common.Address{contract}}); err == nil {
			t.Error("the stopped contract's logs are returned")
		}
		if err = x.Judge(at+1, ledger.Scope{AllGroups: true}); err != nil {
			t.Error("the stopped contract hides all logs:", err)
		}
		if n.value(x, other, 3) != common.BytesToHash(word(4)) {
			t.Error("the other contract stops, too")
		}
	}
	n.deliver("A", "B")
	for _, x := range []*Node{a, b} {
		n.until("the contract goes on", func() bool { return len(x.Status().Stopped) == 0 && x.Status().Block == x.Status().Head })
		if n.value(x, contract, 1) != common.BytesToHash(word(2)) || n.value(x, contract, 5) != common.BytesToHash(word(6)) {
			t.Error("it lacks a value")
		}
	}
	if n.receipt(b, late).Block != at {
		t.Error("the late transaction has another block")
	}
}

// deliver gives a party the payloads that another one has withheld.
func (n *network) deliver(from, to string) {
	n.Lock()
	defer n.Unlock()
	n.managers[from].offerTo(n.managers[to])
}

// B is named as a party of a contract, and does not get it.
func TestWithheldContractIsNoticed(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	n.managers["A"].withheld = []string{"B"}
	_, contract := n.private(a, 0, nil, box, "B")
	block := n.commit(a, b)
	n.until("B notices it", func() bool { return len(b.Status().Stopped) == 1 })
	if found := b.Status().Stopped[0]; found != (ledger.Stopped{Contract: contract, Block: block, Party: "A"}) {
		t.Errorf("%+v", found)
	}
	if _, isPrivate := b.Contract(contract); isPrivate {
		t.Error("any member could make a public contract a private one")
	}
	if _, err := b.Logs(t.Context(), ledger.LogQuery{To: block, Addresses: []common.Address{contract}}); err != nil {
		t.Error("any member could block the logs of a public contract:", err)
	}
	n.deliver("A", "B")
	n.until("B has the contract", func() bool { _, isPrivate := b.Contract(contract); return isPrivate && len(b.Status().Stopped) == 0 })
}

// B hears of more contracts than it has room for before it has run their block. C names contracts that never come to be.
func TestWithheldContractIsNoticedAmongManyUnknown(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a := n.running("A")
	for range 2 * ledger.MaxUnknownContracts {
		n.private(a, 0, nil, box, "B")
	}
	n.commit(a)
	manager := n.managers["B"]
	waitForDigests := func(count int) {
		n.until("A has sent its digests", func() bool {
			n.Lock()
			defer n.Unlock()
			return len(manager.digests) >= count
		})
	}
	waitForDigests(2 * ledger.MaxUnknownContracts)
	n.managers["A"].withheld = []string{"B"}
	_, withheld := n.private(a, 0, nil, box, "B")
	block := n.commit(a)
	waitForDigests(2*ledger.MaxUnknownContracts + 1)
	n.Lock()
	for i := range ledger.MaxUnknownContracts {
		manager.digests = slices.Insert(manager.digests, 0, tm.Digest{Contract: common.Address{byte(i)}, Block: 1 << 60, Party: "C"})
	}
	manager.failure = "not yet"
	n.Unlock()
	b := n.running("B")
	n.until("B has no room", func() bool {
		return b.Backlog().Claims == 2*ledger.MaxUnknownContracts
	})
	n.Lock()
	manager.failure = ""
	n.Unlock()
	n.until("B notices it", func() bool {
		return slices.Equal(b.Status().Stopped, []ledger.Stopped{{Contract: withheld, Block: block, Party: "A"}})
	})
}

// A transaction that a fork of the chain has in another block runs again there.
func TestReorgRunsTransactionsAgain(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box)
	n.commit(a)
	parent := a.Head.Hash
	tx := n.set(a, 0, contract, 1, 2)
	n.commit(a)
	abandoned := n.receipt(a, tx).BlockHash
	blocks := a.Blocks(t.Context())
	if err := n.chain.Fork(parent); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		n.chain.Commit()
	}
	if removed := <-blocks; !removed.Removed || len(removed.Logs) != 1 || !removed.Logs[0].Removed {
		t.Errorf("%+v", removed)
	}
	if again := <-blocks; again.Removed || len(again.Logs) != 1 || again.Hash == abandoned || again.Hash != n.receipt(a, tx).BlockHash {
		t.Errorf("%+v", again)
	}
	if value := n.value(a, contract, 1); value != common.BytesToHash(word(2)) {
		t.Error(value)
	}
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

func TestReceiptCacheIsClearedByRerun(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	n.managers["A"].withheld = []string{"B"}
	late, _ := n.private(a, 0, nil, box, "B")
	n.managers["A"].withheld = nil
	first, _ := n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	if n.receipt(b, first) != n.receipt(b, first) {
		t.Error("each receipt costs as much as its whole block")
	}
	n.Lock()
	for hash, payload := range n.managers["A"].payloads {
		n.managers["B"].take([]byte(hash), payload)
	}
	n.Unlock()
	n.until("the late transaction has its receipt", func() bool {
		receipt, _ := b.servedReceipt(late)
		return receipt != nil
	})
}
