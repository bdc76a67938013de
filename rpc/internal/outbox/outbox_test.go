package outbox

import (
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
	"github.com/ethereum/go-ethereum/ethclient/simulated"
	"github.com/ethereum/go-ethereum/node"
	"github.com/ethereum/go-ethereum/params"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestMain(m *testing.M) {
	reviewInterval, lateAfter, examineAfter, refusedFor = 10*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond, 50*time.Millisecond
	offerPause, slowPause = 20*time.Millisecond, 50*time.Millisecond
	maxFullWait, maxShareWait = rpctest.Patience, time.Hour
	rpctest.RunMany(m)
}

var (
	aliceKey, _ = crypto.HexToECDSA(strings.Repeat("a", 64))
	bobKey, _   = crypto.HexToECDSA(strings.Repeat("b", 64))
	alice       = crypto.PubkeyToAddress(aliceKey.PublicKey)
	bob         = crypto.PubkeyToAddress(bobKey.PublicKey)
)

// testNode is an outbox in front of a real geth, which makes a block only on request.
type testNode struct {
	*testing.T
	*Outbox
	chain    *simulated.Backend
	client   *geth.Client
	settings Settings
	table    *methods.Table
	stop     func()
}

func newNode(t *testing.T, settings Settings, changes ...func(*ethconfig.Config)) *testNode {
	socket := rpctest.SocketPath(t, "geth.ipc")
	config := *params.AllDevChainProtocolChanges
	config.AmsterdamTime, config.BogotaTime = nil, nil
	rich := types.Account{Balance: new(big.Int).Lsh(common.Big1, 90)}
	chain := simulated.NewBackend(types.GenesisAlloc{alice: rich, bob: rich}, func(node *node.Config, eth *ethconfig.Config) {
		node.IPCPath = socket
		eth.Genesis.Config, eth.Genesis.GasLimit, eth.Miner.GasCeil, eth.TxPool.NoLocals = &config, 10_000_000, 10_000_000, true
		for _, change := range changes {
			change(eth)
		}
	})
	t.Cleanup(func() { chain.Close() })
	settings.Directory, settings.SyncTimeout, settings.MaxSyncTimeout = filepath.Join(t.TempDir(), "transactions"), rpctest.Patience, rpctest.Patience
	n := &testNode{T: t, chain: chain, client: geth.NewClient(socket), settings: settings, stop: func() {}}
	n.until("geth has indexed its blocks", func() bool {
		chain.Commit()
		return n.callGeth("eth_getTransactionByHash", common.Hash{}) == nil
	})
	n.restart()
	t.Cleanup(func() { n.stop() })
	return n
}

// restart replaces the outbox by one that knows only what is on the disk.
func (n *testNode) restart() {
	n.stop()
	box, err := Open(n.client, n.settings)
	if err != nil {
		n.Fatal(err)
	}
	n.Outbox, n.table = box, methods.NewTable(n.client, false)
	box.Register(n.table)
	n.stop = box.Start(n.Context(), func() bool { return true })
}

// crash empties geth's pool, and restarts the outbox.
func (n *testNode) crash() {
	n.stop()
	n.callGeth("debug_clearTxpool")
	n.restart()
}

func (n *testNode) callGeth(method string, params ...any) error {
	return n.client.Call(n.Context(), new(json.RawMessage), method, params...)
}

func (n *testNode) call(method string, params ...any) gjson.Result {
	req, _ := jsonrpc.NewRequest(method, params...)
	return gjson.ParseBytes(n.table.Answer(n.Context(), req, []string{"eth", "quorumkit"}))
}

func (n *testNode) send(tx *types.Transaction) {
	n.Helper()
	if response := n.call("eth_sendRawTransaction", rawOf(tx)); response.Get("result").Str != tx.Hash().Hex() {
		n.Fatal(response)
	}
}

func (n *testNode) until(what string, isSo func() bool) {
	n.Helper()
	if !rpctest.Eventually(isSo) {
		n.Fatal("timeout:", what)
	}
}

func (n *testNode) untilItFollowsBlocks() {
	n.until("the subscription to blocks", func() bool {
		n.mu.Lock()
		block := n.nextBlock
		n.mu.Unlock()
		n.chain.Commit()
		select {
		case <-block:
			return true
		case <-time.After(100 * time.Millisecond):
			return false
		}
	})
}

func (n *testNode) statusOf(tx *types.Transaction) gjson.Result {
	return n.call("quorumkit_transactionStatus", tx.Hash()).Get("result")
}

func (n *testNode) want(tx *types.Transaction, state, text string) {
	n.Helper()
	n.until(fmt.Sprint(state, " with ", text), func() bool {
		status := n.statusOf(tx)
		return status.Get("state").Str == state && strings.Contains(status.Raw, text)
	})
}

func (n *testNode) inGeth(tx *types.Transaction) bool {
	found, _ := n.lookUp(n.Context(), []common.Hash{tx.Hash()})
	return found[0] != nil
}

// mine makes blocks until the transactions are in one.
func (n *testNode) mine(txs ...*types.Transaction) {
	n.Helper()
	for _, tx := range txs {
		n.until("a block", func() bool {
			isIncluded := n.statusOf(tx).Get("state").Str == "included"
			if !isIncluded {
				n.chain.Commit()
			}
			return isIncluded
		})
	}
}

func transfer(key *ecdsa.PrivateKey, nonce uint64, changes ...func(*types.DynamicFeeTx)) *types.Transaction {
	tx := &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonce, To: &bob, Gas: 21000, GasFeeCap: big.NewInt(1e10), GasTipCap: big.NewInt(1e9)}
	for _, change := range changes {
		change(tx)
	}
	return types.MustSignNewTx(key, types.LatestSignerForChainID(tx.ChainID), tx)
}

func payingMore(tx *types.DynamicFeeTx) {
	tx.GasFeeCap, tx.GasTipCap = big.NewInt(2e10), big.NewInt(2e9)
}

// burningGas makes a transaction use more than half of a block.
func burningGas(tx *types.DynamicFeeTx) { tx.To, tx.Data, tx.Gas = nil, []byte{0xfe}, 6_000_000 }

func rawOf(tx *types.Transaction) hexutil.Bytes {
	raw, _ := tx.MarshalBinary()
	return raw
}

func TestAcceptedTransactionsAndCopiesSurviveACrash(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	own, waiting, peers := transfer(aliceKey, 0), transfer(aliceKey, 2), transfer(bobKey, 0)
	n.send(own)
	n.send(waiting)
	if text, _ := os.ReadFile(n.file.Path); !strings.Contains(string(text), rawOf(waiting).String()) {
		t.Error("the answer came before the file had the transaction")
	}
	n.until("the copy", func() bool { // the subscription may not have begun
		n.callGeth("debug_clearTxpool")
		n.callGeth("eth_sendRawTransaction", rawOf(peers))
		time.Sleep(20 * time.Millisecond)
		return n.Has(peers.Hash())
	})
	n.crash()
	n.want(waiting, "waiting", `"waitsForNonce":"0x1"`)
	if stuck := n.call("quorumkit_outbox", 0).Get("result.stuck.#.hash").Raw; stuck != fmt.Sprintf(`["%v"]`, own.Hash()) {
		t.Error(stuck)
	}
	n.send(transfer(aliceKey, 1))
	n.mine(own, peers, waiting)
	n.until("an empty outbox", func() bool { return n.count() == 0 })
	n.want(transfer(aliceKey, 9), "unknown", "")
}

func TestAccountIsNotStuckWhileItsQueueMoves(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	// The simulated miner asks for a higher tip than the second transaction pays.
	first, second := transfer(aliceKey, 0), transfer(aliceKey, 1, func(tx *types.DynamicFeeTx) { tx.GasTipCap = big.NewInt(1) })
	n.untilItFollowsBlocks()
	n.send(first)
	n.send(second)
	n.want(first, "pending", "")
	n.update(second.Hash(), func(e *entry) { e.Accepted -= 3600 })
	n.mine(first)
	n.until("the news of the block", func() bool { return n.count() == 1 })
	stuck := func() int64 { return n.call("quorumkit_outbox", 60).Get("result.stuck.#").Int() }
	if stuck() != 0 {
		t.Error("stuck, although a block has just taken the transaction before it")
	}
	n.update(second.Hash(), func(e *entry) { e.movedAt = e.movedAt.Add(-time.Minute) })
	if stuck() != 1 {
		t.Error("not stuck after a minute at the head of the queue")
	}
}

func TestEachKindOfRecordIsReadAgain(t *testing.T) {
	settings := Settings{Directory: t.TempDir()}
	o, _ := Open(nil, settings)
	for nonce, change := range []func(*record){
		func(*record) {}, func(r *record) { r.WaitingSince = 7 }, func(r *record) { r.Accepted, r.Alias = 7, &Alias{ChainID: 9} },
	} {
		fields, _ := transfer(bobKey, uint64(nonce)).MarshalJSON()
		r, _ := copyOf(fmt.Appendf(nil, `{"from":"%v",%s`, bob, fields[1:]))
		change(&r)
		o.put(&entry{record: r})
	}
	o.tidy()
	again, _ := Open(nil, settings)
	for key, e := range o.slots {
		if found := again.slots[key]; found == nil || !reflect.DeepEqual(found.record, e.record) {
			t.Error(e.record, found)
		}
	}
	if len(again.slots) != 3 {
		t.Error(again.slots)
	}
}

// geth reports nothing about the transaction here, as under load, or if the node stops at once.
func TestLostTransactionKeepsItsNonce(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	n.stop()
	tx := transfer(aliceKey, 0)
	n.send(tx)
	n.callGeth("debug_clearTxpool")
	if count := n.call("eth_getTransactionCount", alice, "pending").Get("result").Str; count != "0x1" {
		t.Error("before a restart:", count)
	}
	earlier := Settings{Directory: t.TempDir()}
	withoutSender := fmt.Appendf(nil, `{"hash":"%v","nonce":0,"raw":"%v","accepted":1}`+"\n", tx.Hash(), rawOf(tx))
	os.WriteFile(filepath.Join(earlier.Directory, fileName), withoutSender, 0o600)
	for name, settings := range map[string]Settings{"a restart": n.settings, "an upgrade": earlier} {
		box, _ := Open(n.client, settings)
		if next, err := box.NextNonce(t.Context(), alice); next != 1 {
			t.Errorf("after %s: %d, %v", name, next, err)
		}
	}
}

func TestReplacedTransactionNeverReturns(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	for _, nonce := range []uint64{0, 2} { // geth reports only the replacement of one that can run
		old, replacement := transfer(aliceKey, nonce), transfer(aliceKey, nonce, payingMore)
		n.send(old)
		n.send(replacement)
		n.want(old, "dropped", `"replacedBy":"`+replacement.Hash().Hex())
		n.crash()
		n.until("the replacement is back", func() bool { return n.inGeth(replacement) })
		n.want(old, "dropped", "replaced")
	}
}

func TestNonceUsedElsewhereIsAReason(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	own, included := transfer(aliceKey, 0), transfer(bobKey, 0)
	n.send(own)
	n.send(included)
	n.stop()
	n.callGeth("eth_sendRawTransaction", rawOf(transfer(aliceKey, 0, payingMore)))
	for range 2 {
		n.chain.Commit()
	}
	n.restart()
	n.want(own, "dropped", "another transaction with the nonce 0")
	n.until("an empty outbox", func() bool { return n.count() == 0 })
	if n.want(included, "included", "blockNumber"); n.dropped.Len() != 1 {
		t.Error(n.dropped.Keys())
	}
}

func TestTransactionThatNoBlockTakesIsRefusedOrDropped(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	oversized, other := transfer(aliceKey, 0, burningGas), transfer(bobKey, 0)
	n.send(oversized)
	n.send(other)
	n.settings.FreeGas = true
	n.restart()
	n.want(oversized, "dropped", "uses 6000000 gas")
	n.until("geth has only the other", func() bool { return !n.inGeth(oversized) && n.inGeth(other) })
	if response := n.call("eth_sendRawTransaction", rawOf(oversized)); !strings.Contains(response.Raw, "nothing was sent") {
		t.Error(response)
	}
	generous := transfer(aliceKey, 0, func(tx *types.DynamicFeeTx) { tx.Gas = 6_000_000 })
	n.send(generous)
	n.mine(generous, other)
}

func TestUnpayableTransactionIsDropped(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	most := func(tx *types.DynamicFeeTx) { tx.Value = new(big.Int).Lsh(big.NewInt(3), 88) }
	second := transfer(aliceKey, 1, most)
	n.send(second)
	n.send(transfer(aliceKey, 0, most))
	n.mine(transfer(aliceKey, 0, most))
	n.want(second, "dropped", "insufficient funds")
}

func TestExpiredTransactionNeverRuns(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{Lifetime: time.Nanosecond})
	waiting := transfer(aliceKey, 1)
	n.send(waiting)
	n.until("it waits", func() bool { return len(n.snapshot(n.hasExpired)) == 1 })
	n.crash()
	n.send(transfer(aliceKey, 0))
	n.want(waiting, "dropped", "earlier nonce")
}

func TestJournalOfEarlierReleasesIsTakenOver(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	kept, notified, replaced, expired := transfer(aliceKey, 0), transfer(aliceKey, 1, payingMore), transfer(aliceKey, 1), transfer(bobKey, 1)
	line := func(tx *types.Transaction, from common.Address, more string) string {
		return fmt.Sprintf(`["%v","%v",%d,7,"%v"%s]`+"\n", tx.Hash(), from, tx.Nonce(), rawOf(tx), more)
	}
	fields, _ := notified.MarshalJSON()
	n.stop()
	for name, text := range map[string]string{
		"kept":   line(kept, alice, "") + line(expired, bob, ",1700000000.5"),
		"told.1": `{"id":1,"result":"0x1"}` + "\n" + fmt.Sprintf(`{"params":{"result":{"from":"%v",%s}}`, alice, fields[1:]) + "\n{\"par",
		"told.2": line(replaced, alice, ",1700000000.5") + line(notified, alice, ",1700000000.5"),
	} {
		os.WriteFile(filepath.Join(n.settings.Directory, name), []byte(text), 0o600)
	}
	n.restart()
	n.mine(kept, notified)
	n.want(expired, "dropped", "earlier nonce")
	if files, _ := os.ReadDir(n.settings.Directory); len(files) != 1 {
		t.Error(files)
	}
}

func TestNoHashWithoutStorage(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	n.stop()
	n.file.Close()
	for nonce, expected := range []string{"a crash would lose it", "cannot store transactions"} {
		if response := n.call("eth_sendRawTransaction", rawOf(transfer(aliceKey, uint64(nonce)))); !strings.Contains(response.Raw, expected) {
			t.Error(response)
		}
	}
	n.tidy()
	n.send(transfer(aliceKey, 1))
	n.crash()
	n.mine(transfer(aliceKey, 1))
}

func (n *testNode) batch(txs ...*types.Transaction) string {
	reqs := make([]*jsonrpc.Request, len(txs))
	for i, tx := range txs {
		reqs[i], _ = jsonrpc.NewRequest("eth_sendRawTransaction", rawOf(tx))
	}
	return string(n.table.AnswerBatch(n.Context(), reqs, []string{"eth"}, methods.BatchLimits{}))
}

func TestLongBatchIsSentInOrder(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	var txs []*types.Transaction
	for nonce := range uint64(3 * geth.MaxBatchSize) {
		txs = append(txs, transfer(aliceKey, nonce))
	}
	responses := gjson.Parse(n.batch(append(txs, txs[0])...)).Array()
	for i, tx := range txs {
		if responses[i].Get("result").Str != tx.Hash().Hex() {
			t.Fatal(i, responses[i])
		}
	}
	if last := responses[len(txs)]; last.Get("error.message").Str != "already known" {
		t.Error(last)
	}
	n.mine(txs[len(txs)-1])
}

func TestBatchWaitsForRoomWithoutOverfillingThePool(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{Pool: Limits{Pending: 16, Queued: 64}, FreeGas: true})
	var txs []*types.Transaction
	for nonce := range uint64(20) {
		txs = append(txs, transfer(aliceKey, nonce))
	}
	response := make(chan string)
	go func() { response <- n.batch(txs...) }()
	n.until("the pool is full", func() bool { return n.count() >= 14 })
	time.Sleep(2 * roomInterval)
	if count := n.count(); count > 14 {
		t.Error(count)
	}
	n.chain.Commit()
	if text := <-response; strings.Contains(text, "error") {
		t.Error(text)
	}
}

func TestSyncReturnsTheReceiptOrTheReason(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	response := make(chan string)
	sync := func(tx *types.Transaction, params ...any) {
		go func() { response <- n.call("eth_sendRawTransactionSync", append([]any{rawOf(tx)}, params...)...).Raw }()
		n.until("it is sent", func() bool { return n.Has(tx.Hash()) })
	}
	want := func(text string) {
		t.Helper()
		if got := <-response; !strings.Contains(got, text) {
			t.Error(got)
		}
	}
	sync(transfer(aliceKey, 0))
	n.mine(transfer(aliceKey, 0))
	want(`"status":"0x1"`)
	sync(transfer(aliceKey, 1))
	n.send(transfer(aliceKey, 1, payingMore))
	want("dropped: it was replaced")
	sync(transfer(aliceKey, 2), 1)
	want(`"code":4`)
}

func TestMissedTransactionsAreRelayed(t *testing.T) {
	t.Parallel()
	n := newNode(t, Settings{})
	first, second, received := transfer(aliceKey, 0), transfer(aliceKey, 1), transfer(bobKey, 0)
	for _, tx := range []*types.Transaction{first, second, transfer(aliceKey, 5)} {
		n.send(tx)
	}
	n.until("two can run", func() bool { return len(n.snapshot(func(e *entry) bool { return !e.relayAt.IsZero() })) == 2 })
	want := func(q relayQuery, askAgain bool, txs ...*types.Transaction) {
		t.Helper()
		expected := relayAnswer{[]hexutil.Bytes{}, askAgain}
		for _, tx := range txs {
			expected.Transactions = append(expected.Transactions, rawOf(tx))
		}
		text, _ := json.Marshal(expected)
		if got := n.call("quorumkit_transactionsToRelay", q).Get("result").Raw; got != string(text) {
			t.Errorf("%v: %s", q, got)
		}
	}
	want(relayQuery{"block", 60, 9, 0}, false) // they came after the block
	want(relayQuery{"full block", 0, 9, 0}, false)
	want(relayQuery{"request", 0, 1, 0}, true, first)
	n.call("quorumkit_takeRelayed", []hexutil.Bytes{rawOf(second), rawOf(received)})
	n.until("the received one can run", func() bool { return len(n.snapshot(func(e *entry) bool { return !e.relayAt.IsZero() })) == 3 })
	want(relayQuery{"pause", 0, 9, 0}, true, received) // another node has relayed the second
	want(relayQuery{"full block", 0, 9, 0}, false)
}
