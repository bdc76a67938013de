package private

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// setComparison sets the progress that a party's transaction manager reports for its comparison with another party.
func (n *network) setComparison(party, other, progress string) {
	n.Lock()
	defer n.Unlock()
	n.managers[party].comparisons = map[string]string{other: progress}
}

// missedWrite returns A's executor, a contract of A and B, and a write to it that B has not received. B does not run.
func missedWrite(n *network) (*Node, common.Address) {
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box, "B")
	n.commit(a)
	n.Lock()
	n.managers["A"].withheld = []string{"B"}
	n.Unlock()
	n.set(a, 0, contract, 1, 2, "B")
	n.commit(a)
	return a, contract
}

func TestNodeThatIsBehindRefusesReadsAndSendsNoDigests(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, contract := missedWrite(n)
	n.setComparison("B", "A", tm.Comparing)
	b := n.running("B")
	n.set(a, 0, contract, 3, 4, "B")
	n.deliverLatest("A", "B")
	block := n.commit(a)
	n.until("B is behind A", func() bool { return b.Block() == block && slices.Equal(b.Status().Behind, []string{"A"}) })
	if !b.IsSyncing() || b.KnowsAllContracts() {
		t.Error("B has run all blocks, but it cannot know all its contracts without A's payloads")
	}
	n.setRecoveryWait(200 * time.Millisecond)
	if _, err := b.servedStorage(contract, common.Hash{}, block); err == nil || !strings.Contains(err.Error(), "is behind") {
		t.Error(err)
	}
	n.setRecoveryWait(rpctest.Patience)
	if stopped := a.Status().Stopped; len(stopped) > 0 {
		t.Errorf("B has stopped the contract on A: %v", stopped)
	}
	n.deliver("A", "B")
	n.setComparison("B", "A", "done")
	n.wait(b, block)
	if got := n.value(b, contract, 1); got != common.BytesToHash(word(2)) {
		t.Error(got)
	}
}

// deliverLatest gives a party the latest payload of another party.
func (n *network) deliverLatest(from, to string) {
	n.Lock()
	defer n.Unlock()
	hash := n.managers[from].arrivals[len(n.managers[from].arrivals)-1]
	n.managers[to].take(hash, n.managers[from].payloads[string(hash)])
}

func TestPartyThatHasLeftNeitherStopsAContractNorKeepsTheNodeBehind(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	_, contract := missedWrite(n)
	n.setComparison("B", "A", tm.ComparisonFailed)
	b := n.running("B")
	n.until("B reports A and the difference", func() bool {
		status := b.Status()
		return len(status.Stopped) == 1 && len(status.Behind) == 0 && slices.Equal(status.NotCompared, []ledger.NotCompared{{Party: "A", MayLack: true}})
	})
	n.Lock()
	n.managers["A"].hasLeft = true
	n.Unlock()
	n.until("B is current", func() bool { status := b.Status(); return len(status.Stopped)+len(status.NotCompared) == 0 })
	if got := n.value(b, contract, 1); got != (common.Hash{}) {
		t.Error(got)
	}
}

func TestDifferentDigestStartsAComparisonOfPayloads(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	missedWrite(n)
	n.running("B")
	n.until("B asks for a comparison with A", func() bool {
		n.Lock()
		defer n.Unlock()
		return slices.Contains(n.managers["B"].suspects, "A")
	})
}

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

func TestOnlyMarkersThatMayBeFromAnAbsentPartyMakeItsContractsUnreadable(t *testing.T) {
	t.Parallel()
	const ofA, ofC, markersOfC, ofNobody = 0, 1, 2, 3
	for sender, isReadable := range map[int]bool{ofA: false, ofC: true, markersOfC: true, ofNobody: false} {
		n := newNetwork(t, "A", "B", "C")
		accountA, accountC := n.account(ofA), n.account(ofC)
		n.managers["A"].account, n.managers["C"].account = &accountA, &accountC
		links := fmt.Sprintf(`[{"marker": "%v", "owner": "%v"}]`, n.account(markersOfC), accountC)
		a, c, directory := n.running("A"), n.running("C"), t.TempDir()
		os.WriteFile(filepath.Join(directory, "links"), []byte(links), 0o600)
		_, withA := n.private(a, ofA, nil, box, "B")
		_, withC := n.private(c, ofC, nil, box, "B")
		n.public(sender, &wire.MarkerAddress, make([]byte, tm.HashBytes))
		block := n.commit(a, c)

		startAndRead := func(comparison string, isReadable bool) {
			n.setComparison("B", "A", comparison)
			b := n.node("B", directory)
			b.Agreement.MarkerAccounts = filepath.Join(directory, "links")
			ctx, stop := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- b.Run(ctx) }()
			defer func() { stop(); <-done; b.Close() }()
			n.wait(b, block)
			n.value(b, withC, 1)
			if _, err := b.servedStorage(withA, common.Hash{}, block); (err == nil) != isReadable || (b.Judge(b.Block(), ledger.Scope{AllGroups: true}) == nil) != isReadable {
				t.Errorf("account %d, comparison %s: %v", sender, comparison, err)
			}
		}
		startAndRead(tm.ComparisonFailed, isReadable)
		startAndRead(tm.ComparisonFailed, isReadable) // a restart does not forget the marker
		startAndRead("done", true)
		startAndRead(tm.ComparisonFailed, true)
	}
}

// D shares no group with A or B. After a restart of B's node, it never ends the comparison of payloads.
func TestOutsiderCannotKeepANodeSyncing(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 42, "B")
	c.commit(c.all()...)
	c.awaitTagsOnly(c.nodes["B"])
	c.stops["B"]()
	c.setComparison("B", "D", tm.Comparing)
	c.comparisonWait = time.Millisecond
	c.startWith("B", c.stores["B"])
	c.wantValue(contract, 0, 42, c.nodes["B"])
	if late := c.nodes["B"].Status().NotCompared; len(late) != 1 || late[0].Party != "D" {
		t.Error("the status does not name the member:", late)
	}
}
