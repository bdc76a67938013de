package private

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// Payloads without tags can be missing unnoticed, so only the digests show a difference.

func TestVersion1KeepsItsRules(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B", "C")
	n.managers["B"].version = wire.Version1
	a, b := n.running("A"), n.running("B")
	_, shared := n.private(a, 0, nil, box, abc...)
	_, deal := n.private(a, 0, nil, forwarder(vm.CALL, shared), "B")
	n.commit(a, b)
	n.set(a, 0, shared, 1, 42, abc...)
	read, _ := n.force(a, 0, wire.Transaction{To: &deal, Data: word(1), Parties: ab, Version: wire.Version1})
	n.commit(a, b)
	n.wantReceipt(read, "", a, b)
	n.wantValue(deal, successSlot, 1, a, b)
	n.wantValue(deal, returnSlot, 0, a, b)

	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &deal, Data: word(1), Gas: 1e6}, "", ab)
	n.wantError(err, shared.String(), "needs this release")
	_, err = a.deliverNow(t.Context(), &wire.Transaction{Data: box, Mandatory: []string{"B"}}, "", ab)
	n.wantError(err, "upgrade B")
	_, err = a.PlanChange(t.Context(), wire.ChangeRequest{Contracts: []common.Address{deal}, Add: []string{"C"}})
	n.wantError(err, "upgrade B")
}

// B misses a payload at first. Its state differs, so the contract stops at both; once B has the payload, all is well.
func TestLatePayloadHealsContract(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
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

// B is named as a party of a contract, and does not get it.
func TestWithheldContractIsNoticed(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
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
	n := newOldNetwork(t, "A", "B")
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

func TestReceiptCacheIsClearedByRerun(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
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

func TestUndoingBlocksSendsOnlyTheDigestsThatTheyChanged(t *testing.T) {
	t.Parallel()
	n, a, b, _, _ := contractOfAAndB(t, wire.Version3)
	_, later := n.private(a, 0, nil, box, "B")
	_, reveal := n.forgePayload("B", wire.Transaction{Version: wire.Version2, To: &later, Parties: ab})
	n.commit(a, b)
	before := n.awaitSent(a, "A")
	reveal([]string{"A"})
	n.until("the block is undone", func() bool {
		return a.Backlog().Rewinds > 0
	})
	if got := n.awaitSent(a, "A") - before; got != 1 || !a.IsPrivate(later) {
		t.Errorf("%d digests were sent again", got)
	}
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

// deliverLatest gives a party the latest payload of another party.
func (n *network) deliverLatest(from, to string) {
	n.Lock()
	defer n.Unlock()
	hash := n.managers[from].arrivals[len(n.managers[from].arrivals)-1]
	n.managers[to].take(hash, n.managers[from].payloads[string(hash)])
}

func TestNodeThatIsBehindRefusesReadsAndSendsNoDigests(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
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

func TestPartyThatHasLeftNeitherStopsAContractNorKeepsTheNodeBehind(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B")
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
	n := newOldNetwork(t, "A", "B")
	missedWrite(n)
	n.running("B")
	n.until("B asks for a comparison with A", func() bool {
		n.Lock()
		defer n.Unlock()
		return slices.Contains(n.managers["B"].suspects, "A")
	})
}

func TestOnlyMarkersThatMayBeFromAnAbsentPartyMakeItsContractsUnreadable(t *testing.T) {
	t.Parallel()
	const ofA, ofC, markersOfC, ofNobody = 0, 1, 2, 3
	for sender, isReadable := range map[int]bool{ofA: false, ofC: true, markersOfC: true, ofNobody: false} {
		n := newOldNetwork(t, "A", "B", "C")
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

// refuseNoKey makes a fake refuse whole requests that name the party "x", as the real manager does.
func (n *network) refuseNoKey(party string) {
	m, socket := n.managers[party], rpctest.SocketPath(n.T, "strict.ipc")
	inner, proxy := m.socket, httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "tm"})
	proxy.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", inner) }}
	proxy.ErrorHandler = func(to http.ResponseWriter, _ *http.Request, _ error) { to.WriteHeader(http.StatusBadGateway) }
	listener, err := net.Listen("unix", socket)
	n.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(to http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		if request.Body = io.NopCloser(bytes.NewReader(body)); bytes.Contains(body, []byte(`"x"`)) {
			http.Error(to, "not a TM public key: 'x' is not base64", http.StatusBadRequest)
			return
		}
		proxy.ServeHTTP(to, request)
	})}
	go server.Serve(listener)
	n.Cleanup(func() { server.Close() })
	m.socket = socket
}

func TestPartyThatIsNoKeyDisturbsNoFinalGroup(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "A", "B", "C") // C does not upgrade
	n.managers["A"].version, n.managers["B"].version = wire.LatestVersion, wire.LatestVersion
	n.refuseNoKey("B")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	n.commit(a, b, c)
	create := func() (hasDigest func() bool) {
		_, contract := n.private(a, 0, nil, box, "B")
		n.commit(a, b)
		return func() bool {
			n.Lock()
			defer n.Unlock()
			return slices.ContainsFunc(n.managers["A"].digests, func(d tm.Digest) bool { return d.Party == "B" && d.Contract == contract })
		}
	}
	n.until("A has B's digest", create())
	if _, isFinal := b.GroupFacts([]string{"A", "B"}); !isFinal {
		t.Fatal("the group is not final")
	}
	n.force(c, 2, wire.Transaction{Data: box, Parties: []string{"B", "C", "x"}})
	n.commit(a, b)
	n.edit("C", func(m *fakeManager) { m.hasLeft = true }, a, b)
	n.until("B sends the digests of its final group", create())
	if _, err := b.Changes.Contracts(t.Context(), changes.Page{}); err != nil {
		t.Errorf("B cannot list its contracts: %v", err)
	}
}

func TestDigestNamesFewKeysOfNoMember(t *testing.T) {
	t.Parallel()
	n := newOldNetwork(t, "B", "C")
	b, c := n.running("B"), n.running("C")
	parties := []string{"B", "C"}
	for i := range 5000 {
		parties = append(parties, base64.StdEncoding.EncodeToString(common.BigToHash(big.NewInt(int64(i))).Bytes()))
	}
	n.force(c, 2, wire.Transaction{Data: box, Parties: wire.Union(parties)})
	n.commit(b)
	n.until("B has sent a digest", func() bool {
		n.Lock()
		defer n.Unlock()
		return len(n.managers["B"].sent) > 0
	})
	n.edit("B", func(m *fakeManager) {
		if named := m.sent[0].Parties; len(named) > 200 || !slices.Contains(named, "C") {
			t.Error(len(named))
		}
	})
}

func (c *consortium) writeFormat1(party string, r *wire.Receipt) {
	x := c.node(party, c.stores[party])
	defer x.Close()
	c.must(x.writeFormat1(r, c.nodes[party].Chain.Genesis.Load()))
}

func TestJournalOfFormat1StillGuardsItsBlocks(t *testing.T) {
	t.Parallel()
	for value, alarms := range map[uint64]int{80: 0, 81: 1} {
		t.Run(fmt.Sprint(value), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, "A"), 0)
			a := c.nodes["A"]
			_, contract := c.private(a, 0, nil, box)
			c.commit(a)
			tx := c.set(a, 0, contract, 0, 80)
			c.commit(a)
			receipt := c.receipt(a, tx)
			c.stops["A"]()
			c.writeFormat1("A", receipt)
			c.startWith("A", c.stores["A"])
			if found := c.damageWrite("A", tx, write(0, value)).Status().Incidents; len(found) != alarms {
				t.Error(found)
			}
		})
	}
}
