package queue

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

const firstNonce = 1 << 52

var (
	alice, bob = Account{7, common.Address{1}}, Account{7, common.Address{2}}
	errAway    = errors.New("a party is away; nothing was sent")
)

type marker struct {
	hash    common.Hash
	tx      Tx
	parties int
}

// node is a queue with a model of the outbox and the executor. A marker uses its transaction's nonce only if that is the next
// one, and if the group's parties have not changed since it was sent.
type node struct {
	*testing.T
	*Queue
	settings Settings

	lock     sync.Mutex
	pool     []marker
	unrun    [][]marker // blocks that the executor has yet to run
	block    uint64
	moved    chan struct{}
	used     map[common.Address]uint64
	ran      map[common.Hash]bool
	parties  int
	sent     int
	gasLimit uint64 // each transaction needs 1
	sendErr  error
	groupErr error
	onSend   func() // may be nil
}

func withNode(t *testing.T, test func(n *node)) {
	synctest.Test(t, func(t *testing.T) {
		n := &node{
			T: t, settings: Settings{Directory: t.TempDir(), Lifetime: time.Hour}, block: 1, moved: make(chan struct{}),
			used: map[common.Address]uint64{}, ran: map[common.Hash]bool{}, gasLimit: 1e9,
		}
		n.start()
		defer func() { n.Close() }()
		test(n)
	})
}

func (n *node) locked() (unlock func()) {
	n.lock.Lock()
	return n.lock.Unlock
}

func (n *node) set(change func()) {
	defer n.locked()()
	change()
}

func (n *node) start() {
	q, err := Open(n, n.settings)
	if err != nil {
		n.Fatal(err)
	}
	for _, m := range n.pool {
		q.Resume(m.tx.Hash, m.hash)
	}
	n.Queue = q
	q.Start(func() bool { return true })
}

// crash restarts the queue with the file as it is at this moment.
func (n *node) crash() {
	n.mu.Lock()
	text, _ := os.ReadFile(n.store.Path)
	n.mu.Unlock()
	n.Close()
	os.WriteFile(n.store.Path, text, 0o600)
	n.start()
}

func (n *node) Moved() <-chan struct{} { defer n.locked()(); return n.moved }

func (n *node) HasRun(hash common.Hash) bool { defer n.locked()(); return n.ran[hash] }

func (n *node) WhyNothing(context.Context, common.Hash) string { return "its marker has done nothing" }

func (n *node) Head(context.Context) (uint64, error) {
	defer n.locked()()
	return n.block + uint64(len(n.unrun)), nil
}

func (n *node) IsOnItsWay(hash common.Hash) bool {
	defer n.locked()()
	return slices.ContainsFunc(n.pool, func(m marker) bool { return m.hash == hash })
}

func (n *node) Nonces(_ context.Context, _ Tx, accounts []common.Address) (_ uint64, nonces []uint64, _ error) {
	defer n.locked()()
	for _, account := range accounts {
		nonces = append(nonces, firstNonce+n.used[account])
	}
	return n.block, nonces, n.groupErr
}

func (n *node) Send(_ context.Context, r Round) (outcomes []Outcome) {
	if time.Sleep(10 * time.Millisecond); n.onSend != nil {
		n.onSend()
	}
	for i, tx := range r.Txs {
		if !r.Reserve(i, 1, n.gasLimit) {
			return append(outcomes, Outcome{Err: ErrLater})
		}
		if outcomes = append(outcomes, n.sendOne(tx, r)); outcomes[i].Err != nil {
			break
		}
	}
	return outcomes
}

func (n *node) sendOne(tx Tx, r Round) Outcome {
	defer n.locked()()
	if bytes.HasPrefix(tx.Raw, []byte("unfit")) {
		return Outcome{Err: Never{errors.New("no such contract; nothing was sent")}}
	} else if n.sendErr != nil {
		return Outcome{Err: n.sendErr}
	}
	n.sent++
	m := marker{crypto.Keccak256Hash(fmt.Append(nil, n.sent)), tx, n.parties}
	if !r.IsReplacement() {
		n.pool = append(n.pool, m)
	} else if at := slices.IndexFunc(n.pool, func(m marker) bool { return m.hash == r.Replaces }); at >= 0 {
		n.pool[at] = m
	} else {
		return Outcome{Err: errors.New("its marker is in a block")}
	}
	return Outcome{Marker: m.hash}
}

// propose makes a block of at most some markers, which does not run yet.
func (n *node) propose(size int) {
	defer n.locked()()
	size = min(size, len(n.pool))
	n.unrun, n.pool = append(n.unrun, slices.Clone(n.pool[:size])), n.pool[size:]
}

func (n *node) execute() {
	defer n.locked()()
	for _, m := range slices.Concat(n.unrun...) {
		if m.parties == n.parties && m.tx.Nonce == firstNonce+n.used[m.tx.From] {
			n.used[m.tx.From]++
			n.ran[m.tx.Hash] = true
		}
	}
	close(n.moved)
	n.block, n.unrun, n.moved = n.block+uint64(len(n.unrun)), nil, make(chan struct{})
}

func (n *node) mine(blocks int) {
	for range blocks {
		n.propose(1000)
		n.execute()
		time.Sleep(time.Second)
	}
}

func (n *node) next(account Account) Next {
	defer n.locked()()
	return Next{n.block, firstNonce + n.used[account.From]}
}

func (n *node) pending(account Account) uint64 {
	return n.PendingNonce(account, n.next(account)) - firstNonce
}

func signed(account Account, nonce uint64, data string) Tx {
	return Tx{Account: account, Hash: crypto.Keccak256Hash(fmt.Append(nil, account, nonce, data)), Nonce: firstNonce + nonce, Gas: 1, Raw: []byte(data)}
}

func (n *node) send(txs ...Tx) (errs []error) {
	var requests []*Request
	for _, tx := range txs {
		requests = append(requests, &Request{Tx: tx, Next: n.next(tx.Account)})
	}
	n.Add(n.Context(), requests)
	for _, r := range requests {
		errs = append(errs, r.Err)
	}
	return errs
}

func (n *node) accept(txs ...Tx) {
	n.Helper()
	if err := errors.Join(n.send(txs...)...); err != nil {
		n.Fatal(err)
	}
}

func (n *node) wantRefusal(tx Tx, text string) {
	n.Helper()
	if err := n.send(tx)[0]; err == nil || !strings.Contains(err.Error(), text) {
		n.Fatalf("the answer is %v, and not %q", err, text)
	}
}

func (n *node) stateOf(tx Tx) string {
	switch s, isKnown := n.Find(tx.Hash); {
	case n.HasRun(tx.Hash):
		return "included"
	case !isKnown:
		return "unknown"
	case s.Dropped != "":
		return "dropped: " + s.Dropped
	case s.WaitsFor != nil:
		return fmt.Sprint("waiting for ", *s.WaitsFor-firstNonce)
	default:
		return "pending: " + s.Delay
	}
}

func (n *node) want(state string, txs ...Tx) {
	n.Helper()
	synctest.Wait()
	for _, tx := range txs {
		if got := n.stateOf(tx); !strings.HasPrefix(got, state) {
			n.Fatalf("the transaction %d is %q, and not %q", tx.Nonce-firstNonce, got, state)
		}
	}
}

func series(account Account, first, end uint64) (txs []Tx) {
	for nonce := first; nonce < end; nonce++ {
		txs = append(txs, signed(account, nonce, "pay"))
	}
	return txs
}

// Alice asks for the pending nonce. Bob counts by himself, sends in any order, and repeats what is refused.
func TestEveryHashRunsWhateverHappensToTheMarkers(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withNode(t, func(n *node) {
				random := rand.New(rand.NewPCG(seed, 0))
				var accepted, refused, unsent []Tx
				var count uint64
				sendForBob := func() {
					random.Shuffle(len(unsent), func(i, j int) { unsent[i], unsent[j] = unsent[j], unsent[i] })
					size := min(len(unsent), 1+random.IntN(8))
					batch := slices.Clone(unsent[:size])
					unsent = unsent[size:]
					for i, err := range n.send(batch...) {
						if err == nil {
							accepted = append(accepted, batch[i])
						} else if unsent = append(unsent, batch[i]); err != errAway {
							n.Fatal(err)
						}
					}
				}
				for step := range 300 {
					switch choice := random.IntN(40); {
					case choice < 10:
						next := n.next(alice)
						if random.IntN(4) == 0 { // a block runs while her request is answered
							n.mine(1)
						}
						tx := signed(alice, n.PendingNonce(alice, next)-firstNonce, fmt.Sprint(step))
						if err := n.send(tx)[0]; err == nil {
							accepted = append(accepted, tx)
						} else if refused = append(refused, tx); err != errAway {
							n.Fatal(err)
						}
					case choice < 18:
						unsent, count = append(unsent, series(bob, count, count+3)...), count+3
						sendForBob()
					case choice < 24:
						n.propose(random.IntN(30))
					case choice < 29:
						n.execute()
					case choice < 34:
						time.Sleep(time.Duration(random.IntN(600)) * time.Millisecond)
					case choice < 35:
						n.set(func() { n.parties++ })
					case choice < 36:
						n.set(func() { n.pool = slices.DeleteFunc(n.pool, func(marker) bool { return random.IntN(4) == 0 }) })
					case choice < 39:
						n.set(func() { n.sendErr = []error{nil, nil, errAway}[random.IntN(3)] })
					default:
						n.crash()
					}
				}
				n.set(func() { n.sendErr = nil })
				for len(unsent) > 0 {
					sendForBob()
				}
				n.mine(20)
				n.want("included", accepted...)
				n.want("unknown", refused...)
				time.Sleep(2 * emptyLaneTime)
				n.mu.Lock()
				defer n.mu.Unlock()
				if left := len(n.items) + len(n.lanes) + len(n.gas) + n.bytes + n.dropped.Len(); left > 0 {
					n.Error("the queue is not empty:", n.items, n.lanes, n.gas, n.bytes, n.dropped.Len())
				}
			})
		})
	}
}

func TestTransactionThatIsAheadGetsItsHashAtOnceAndOneMarker(t *testing.T) {
	withNode(t, func(n *node) {
		start, all := time.Now(), series(alice, 0, 500)
		if n.accept(all[10:]...); time.Since(start) > 0 || n.pending(alice) != 0 {
			t.Fatal(time.Since(start), n.pending(alice))
		}
		n.want("waiting for 0", all[10:]...)
		n.accept(all[:10]...)
		time.Sleep(time.Second)
		n.crash()
		time.Sleep(time.Minute)
		n.propose(1000)
		time.Sleep(time.Minute) // the executor is behind
		n.mine(1)
		if n.want("included", all...); n.sent != len(all) {
			t.Error("markers:", n.sent)
		}
	})
}

func TestTransactionThatCanNeverRunFreesItsNonce(t *testing.T) {
	withNode(t, func(n *node) {
		n.wantRefusal(signed(alice, 0, "unfit"), "no such contract; nothing was sent")
		unfit, later := signed(alice, 1, "unfit"), signed(alice, 2, "pay")
		n.accept(unfit, later)
		var rounds atomic.Int32
		n.onSend = func() { rounds.Add(1) }
		n.accept(signed(alice, 0, "create"))
		time.Sleep(time.Minute)
		if n.want("pending", unfit); rounds.Load() != 1 { // the first one may create its contract
			t.Error("rounds without a block:", rounds.Load())
		}
		n.mine(2)
		n.wantRefusal(unfit, "no such contract") // a wallet repeats it
		synctest.Wait()
		n.crash()
		if n.want("waiting for 1", later); n.pending(alice) != 1 || n.stateOf(unfit) != "dropped: no such contract" {
			t.Fatal(n.pending(alice), n.stateOf(unfit))
		}
		n.accept(signed(alice, 1, "pay"))
		n.mine(1)
		n.want("included", later)
	})
}

func TestLoserOfANonceKeepsItsReason(t *testing.T) {
	withNode(t, func(n *node) {
		loser := signed(alice, 0, "here")
		n.sendOne(signed(alice, 0, "at another party"), Round{})
		n.accept(loser)
		n.mine(1)
		n.crash()
		n.want("dropped: another transaction with the nonce", loser)
		n.wantRefusal(loser, "nonce too low")
	})
}

func TestReplacement(t *testing.T) {
	withNode(t, func(n *node) {
		for _, nonce := range []uint64{1, 0} { // one waits, and one has a marker
			first, second := signed(alice, nonce, "pay"), signed(alice, nonce, "cancel")
			n.accept(first, second)
			n.crash()
			n.wantRefusal(first, "replacement transaction underpriced")
			n.wantRefusal(second, "already known")
			defer n.want("dropped: it was replaced by "+second.Hash.Hex(), first)
			defer n.want("included", second)
		}
		n.mine(2)
	})
}

func TestBlockedTransactionIsStuckAndNeverExpires(t *testing.T) {
	withNode(t, func(n *node) {
		blocked, gapped := signed(alice, 0, "pay"), signed(bob, 1, "pay")
		n.accept(blocked, gapped)
		n.set(func() { n.parties, n.sendErr = 1, errAway })
		n.mine(40)
		n.want("pending: a party is away", blocked)
		if count, stuck := n.Unsent(30); count != 2 || len(stuck) != 2 {
			t.Error(count, stuck)
		}
		n.Close()
		time.Sleep(2 * time.Hour)
		n.sendErr, n.groupErr = nil, errors.New("syncing")
		n.start()
		n.accept(signed(bob, 0, "much later"))
		n.set(func() { n.groupErr = nil })
		n.mine(3)
		n.want("included", blocked)
		n.want("dropped: it waited for 1h", gapped)
	})
}

func TestNodeThatHasLeftTheGroupDropsWhatHasNotRun(t *testing.T) {
	withNode(t, func(n *node) {
		all := series(alice, 0, 3)
		n.accept(all...)
		n.set(func() { n.groupErr = errors.New("paused") })
		n.propose(1)
		n.execute()
		n.want("pending: paused", all[1:]...)
		n.set(func() { n.parties, n.groupErr = 1, Never{errors.New("no party")} })
		time.Sleep(time.Minute)
		n.want("pending", all[1:]...) // their markers are on their way
		n.mine(1)
		n.want("dropped: no party", all[1:]...)
		if _, isKnown := n.Find(all[0].Hash); isKnown {
			t.Error("the queue still has the transaction that has run")
		}
	})
}

func TestWatchedTransactionCountsForThePendingNonce(t *testing.T) {
	withNode(t, func(n *node) {
		all := series(alice, 0, 2)
		for _, tx := range all {
			tx.Marker = n.sendOne(tx, Round{}).Marker
			n.Watch(tx)
		}
		if n.crash(); n.pending(alice) != 2 {
			t.Fatal(n.pending(alice))
		}
		n.propose(1)
		n.execute()
		n.set(func() { n.parties++ })
		n.mine(1)
		if n.want("dropped: its marker has done nothing", all[1]); n.pending(alice) != 1 {
			t.Error(n.pending(alice))
		}
	})
}

func TestGroupsTransactionsShareTheGasOfABlock(t *testing.T) {
	withNode(t, func(n *node) {
		n.gasLimit = 5
		all := append(series(alice, 0, 10), series(bob, 0, 10)...)
		n.accept(all...)
		n.crash()
		time.Sleep(time.Second)
		for range 4 {
			n.set(func() {
				if len(n.pool) != 5 {
					t.Error("markers:", len(n.pool))
				}
			})
			n.mine(1)
		}
		n.want("included", all...)
	})
}

func TestGapsCannotKeepOtherTransactionsOut(t *testing.T) {
	withNode(t, func(n *node) {
		start := time.Now()
		n.wantRefusal(signed(alice, maxAhead, "pay"), "nonce too high")
		n.wantRefusal(Tx{Account: alice, Nonce: firstNonce + 1, Raw: make([]byte, maxBytes+1)}, "txpool is full")
		for i := range byte(4) {
			n.accept(series(Account{7, common.Address{9, i}}, 1, 1+maxItems/4)...)
		}
		if n.wantRefusal(signed(alice, 1, "pay"), "txpool is full"); time.Since(start) > 0 || n.sent > 0 {
			t.Error(time.Since(start), n.sent)
		}
		n.accept(series(alice, 0, 2)...)
	})
}

func TestFileIsEncryptedAndFollowsTheSeal(t *testing.T) {
	withNode(t, func(n *node) {
		tx, keyPath := signed(alice, 1, "a secret deal"), filepath.Join(n.settings.Directory, keyFileName)
		n.accept(tx)
		for _, path := range []string{n.store.Path, keyPath} {
			if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
				t.Fatal(info, err)
			}
		}
		text, _ := os.ReadFile(n.store.Path)
		if line, err := base64.StdEncoding.AppendDecode(nil, text); err != nil || len(line) == 0 || bytes.Contains(line, []byte("chainId")) {
			t.Fatalf("%q, %v", line, err)
		}
		os.WriteFile(n.store.Path, slices.Concat([]byte("damaged\n"), text, text[:30]), 0o600)
		for _, step := range [][2]string{{"sealed", "waiting"}, {"sealed", "waiting"}, {"a thief's guess", "unknown"}} {
			n.settings.Secret = []byte(step[0])
			n.crash()
			n.want(step[1], tx)
		}
		if _, err := os.Stat(keyPath); err == nil {
			t.Error("a sealed node has kept the key in the clear")
		}
	})
}

func TestNoHashWithoutStorage(t *testing.T) {
	withNode(t, func(n *node) {
		tx := signed(alice, 0, "pay")
		synctest.Wait()
		n.store.Close()
		n.wantRefusal(tx, "cannot store transactions")
		n.mine(2)
		n.want("unknown", tx)
		n.accept(tx)
	})
}

func TestObstacleRefusesAWholeBatch(t *testing.T) {
	withNode(t, func(n *node) {
		n.sendErr = errAway
		all := series(alice, 0, 2*maxRound)
		if errs := slices.Compact(n.send(all...)); len(errs) != 1 || errs[0] != errAway {
			t.Fatal(errs)
		}
		n.crash()
		n.want("unknown", all...)
	})
}

func TestTransactionThatTheFileWouldKeepIsNotRefused(t *testing.T) {
	withNode(t, func(n *node) {
		n.sendErr, n.onSend = errAway, sync.OnceFunc(func() { n.store.Close() })
		tx := signed(alice, 0, "pay")
		n.accept(tx)
		n.set(func() { n.sendErr = nil })
		n.mine(3)
		n.want("included", tx)
	})
}

func TestMarkersThatKeepDoingNothingAreReported(t *testing.T) {
	withNode(t, func(n *node) {
		tx := signed(alice, 0, "pay")
		n.accept(tx)
		for range maxLosses + 3 {
			n.set(func() { n.parties++ })
			n.mine(1)
		}
		if _, stuck := n.Unsent(1); len(stuck) != 1 || stuck[0].Delay != "6 of its markers have done nothing" {
			t.Error(stuck)
		}
	})
}

func TestPanicEndsOnlyItsRequest(t *testing.T) {
	withNode(t, func(n *node) {
		n.accept(signed(alice, 0, "pay"))
		n.onSend = func() { panic("a bug") }
		n.wantRefusal(signed(alice, 0, "cancel"), "crashed")
		n.wantRefusal(signed(alice, 1, "pay"), "crashed")
	})
}
