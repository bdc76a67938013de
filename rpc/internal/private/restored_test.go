package private

import (
	"os"
	"path/filepath"
	"testing"

	"quorumkit.invalid/rpc/internal/private/ledger"
)

func TestRestoredNodeUndoesBlocksAfterTheBackupsChain(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	store := t.TempDir()
	a := n.node("A", store)
	stop := n.start(a)
	_, contract := n.private(a, 0, nil, box)
	n.commit(a)
	n.set(a, 0, contract, 1, 2)
	number := n.commit(a)
	last := a.Head.Hash
	n.set(a, 0, contract, 1, 3)
	n.commit(a)
	stop()
	if err := n.chain.Fork(last); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(store, ledger.RestoredFile)
	if err := os.WriteFile(path, []byte(last.Hex()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	a = n.node("A", store)
	defer n.start(a)()
	n.until("the file is gone", func() bool { _, err := os.Stat(path); return err != nil })
	if a.Block() != number {
		t.Errorf("at block %d, not %d", a.Block(), number)
	}
	n.wantValue(contract, 1, 2, a)
}
