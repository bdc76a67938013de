package private

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"flag"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
	"github.com/ethereum/go-ethereum/ethclient/simulated"
	"github.com/ethereum/go-ethereum/node"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/version"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestMain(m *testing.M) {
	statedb.PartSize, statedb.HandoverRetry = 64, 50*time.Millisecond
	statedb.MaxUndoneKeys, statedb.AttachmentPartBytes = 5, 100
	changes.KeeperPoll, changes.TurnLength, changes.FirstRetry, ledger.UntaggedQuiet = 20*time.Millisecond, 200*time.Millisecond, 50*time.Millisecond, 50*time.Millisecond
	changes.RepeatInterval = 100 * time.Millisecond
	ledger.MaxUnknownContracts, ledger.RereadDelay = 5, 50*time.Millisecond
	rpctest.RunMany(m)
}

// network is a real chain with the transaction managers of some parties.
type network struct {
	*testing.T
	chain  *simulated.Backend
	geth   string // its socket
	config *params.ChainConfig
	keys   []*ecdsa.PrivateKey
	nonces map[common.Address]uint64

	mining    sync.Mutex
	published uint64    // nonce of the account that sends the records
	delayed   *[][]byte // gets the records instead of the chain; see delaying

	takesRepeats bool                     // see publishOnce
	firstRecords map[string]*types.Header // the blocks with the nodes' openings and checkpoints
	keptChanges  map[common.Address]bool  // see keptChange

	recoveryWait   atomic.Int64  // of all nodes, as a time.Duration
	comparisonWait time.Duration // of the nodes that start later; they never stop waiting by default
	hasOldMember   bool          // see old_member_test.go

	memory         memory
	isLife         bool // the test gives the memory its answers itself
	expectsChanges bool // of answers

	sync.Mutex
	managers map[string]*fakeManager
	numbers  map[string]int // of all payloads, in the order in which they were sent
}

// allAmsterdam runs the tests under the rules of Amsterdam: go test ./internal/private -amsterdam
var allAmsterdam = flag.Bool("amsterdam", false, "start every chain with the Amsterdam fork")

// newNetwork returns a network whose parties declare version 3, and so use no tags; see upgrade.
func newNetwork(t *testing.T, parties ...string) *network {
	if *allAmsterdam {
		return newForkingNetwork(t, new(uint64), parties...)
	}
	return newForkingNetwork(t, nil, parties...)
}

// newForkingNetwork returns a network with Amsterdam from that time on, or never.
func newForkingNetwork(t *testing.T, amsterdam *uint64, parties ...string) *network {
	config := *params.AllDevChainProtocolChanges
	config.AmsterdamTime, config.BogotaTime = amsterdam, nil
	n := &network{T: t, geth: rpctest.SocketPath(t, "geth.ipc"), config: &config,
		nonces: map[common.Address]uint64{}, managers: map[string]*fakeManager{},
		firstRecords: map[string]*types.Header{}, keptChanges: map[common.Address]bool{}}
	n.memory = memory{answers: map[fact]remembered{}, names: map[*Node]string{}}
	n.numbers = map[string]int{}
	n.setRecoveryWait(rpctest.Patience)
	alloc := types.GenesisAlloc{}
	for i := range 5 {
		key, _ := crypto.ToECDSA(common.LeftPadBytes([]byte{byte(i + 1)}, 32))
		n.keys = append(n.keys, key)
		alloc[crypto.PubkeyToAddress(key.PublicKey)] = types.Account{Balance: new(big.Int).Lsh(common.Big1, 90)}
	}
	n.chain = simulated.NewBackend(alloc, func(node *node.Config, eth *ethconfig.Config) {
		node.Name, node.Version, node.IPCPath = "geth", fmt.Sprintf("%d.%d.%d-stable", version.Major, version.Minor, version.Patch), n.geth
		node.AllowUnprotectedTxs = true
		eth.Genesis.Config = n.config
		eth.Genesis.GasLimit, eth.Miner.GasCeil = 10_000_000, 10_000_000
		eth.NoPruning, eth.StateScheme = true, rawdb.HashScheme // or an executor that is late finds no state
		eth.Miner.Recommit = rpctest.Patience                   // after this time, the miner leaves the other transactions out of its block
	})
	t.Cleanup(func() { n.chain.Close() })
	for _, party := range parties {
		n.managers[party] = n.manager(party)
	}
	return n
}

// withRepeats lets the second opening or checkpoint of a group into the chain, for the generated tests.
func (n *network) withRepeats() *network {
	n.takesRepeats, n.isLife = true, true
	return n
}

// setRecoveryWait sets the time for which requests wait for a node that is behind. It is short only where they are to be refused.
func (n *network) setRecoveryWait(wait time.Duration) { n.recoveryWait.Store(int64(wait)) }

// upgrade makes all parties declare the latest version.
func (n *network) upgrade(executors ...*Node) *network {
	for party := range n.managers {
		n.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, executors...)
	}
	return n
}

// deliverNow delivers a transaction that has its nonce, and returns the data of its marker.
func (x *Node) deliverNow(ctx context.Context, t *wire.Transaction, from string, to []string) ([]byte, error) {
	t.HasNonce = true
	markerFor, err := x.Prepare(ctx, t, from, to)
	if err != nil {
		return nil, err
	}
	return markerFor(ctx, t.Nonce)
}

// enter passes the gate, which waits only for a node that is syncing.
func (x *Node) enter(block uint64, scope ledger.Scope) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), x.Ledger.RecoveryWait())
	defer cancel()
	x.Await(ctx, func() bool { err = x.Judge(block, scope); return ledger.ReasonOf(err) != ledger.ReasonSyncing })
	if err == ledger.ErrPublic {
		return nil
	}
	return err
}

// servedStorage reads a slot through the gate.
func (x *Node) servedStorage(a common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	if err := x.enter(block, ledger.Scope{Addresses: []common.Address{a}}); err != nil {
		return common.Hash{}, err
	}
	return x.Storage(a, slot, block)
}

// servedReceipt reads a receipt through the gate.
func (x *Node) servedReceipt(tx common.Hash) (*wire.Receipt, error) {
	var public *types.Receipt
	var err error
	// geth indexes a block's transactions a moment after the block, and returns an error until then.
	if !rpctest.Eventually(func() bool { err = x.Chain.Geth.Call(&public, "eth_getTransactionReceipt", tx); return err == nil }) {
		return nil, err
	}
	if public == nil {
		return nil, nil
	}
	block := public.BlockNumber.Uint64()
	if err := x.enter(block, ledger.Scope{Transaction: &tx}); err != nil {
		return nil, err
	}
	return x.Receipt(tx, block)
}

// contractOfAAndB starts the parties A, B and C, and has A create a contract with B. C runs the given payload version.
func contractOfAAndB(t *testing.T, versionOfC int) (n *network, a, b, c *Node, contract common.Address) {
	t.Helper()
	n = newNetwork(t, "A", "B", "C")
	n.managers["C"].version = versionOfC
	a, b, c = n.running("A"), n.running("B"), n.running("C")
	_, contract = n.private(a, 0, nil, box, "B")
	n.commit(a, b, c)
	return n, a, b, c, contract
}

func (n *network) account(i int) common.Address { return crypto.PubkeyToAddress(n.keys[i].PublicKey) }

// sign signs a public transaction with the account's next nonce.
func (n *network) sign(i int, to *common.Address, data []byte) *types.Transaction {
	from, gas := n.account(i), uint64(1_000_000)
	if *allAmsterdam {
		gas *= 3
	}
	tx := types.MustSignNewTx(n.keys[i], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: n.config.ChainID, Nonce: n.nonces[from], To: to, Data: data, Gas: gas,
		GasFeeCap: big.NewInt(1e11), GasTipCap: big.NewInt(1e9),
	})
	n.nonces[from]++
	return tx
}

func (n *network) publish(tx *types.Transaction) {
	n.Helper()
	if err := n.chain.Client().SendTransaction(context.Background(), tx); err != nil {
		n.Fatal(err)
	}
}

func (n *network) public(i int, to *common.Address, data []byte) *types.Transaction {
	n.Helper()
	tx := n.sign(i, to, data)
	n.publish(tx)
	return tx
}

// private delivers a transaction at a node and publishes its marker.
func (n *network) private(x *Node, i int, to *common.Address, data []byte, parties ...string) (common.Hash, common.Address) {
	n.Helper()
	t := &wire.Transaction{From: n.account(i), Nonce: n.nonces[n.account(i)], To: to, Data: data, Gas: 5_000_000}
	hash, err := x.deliverNow(context.Background(), t, "", parties)
	if err != nil {
		n.Fatal(err)
	}
	return n.public(i, &wire.MarkerAddress, hash).Hash(), crypto.CreateAddress(t.From, t.Nonce)
}

// force sends a transaction of the given version without the sender's checks.
func (n *network) force(x *Node, i int, t wire.Transaction) (common.Hash, common.Address) {
	n.Helper()
	t.From, t.Nonce, t.Gas, t.Version = n.account(i), n.nonces[n.account(i)], 5_000_000, cmp.Or(t.Version, wire.Version3)
	identity, err := x.Manager.Identity(n.Context())
	if err != nil {
		n.Fatal(err)
	}
	text, _ := t.Encode()
	hash, err := x.Manager.Send(n.Context(), text, identity.Keys[0], wire.Without(t.Parties, identity.Keys[0]), false)
	if err != nil {
		n.Fatal(err)
	}
	return n.public(i, &wire.MarkerAddress, hash).Hash(), crypto.CreateAddress(t.From, t.Nonce)
}

// edit changes a party's transaction manager, and has the executors notice it.
func (n *network) edit(party string, change func(*fakeManager), executors ...*Node) {
	n.Helper()
	n.Lock()
	change(n.managers[party])
	n.managers[party].news.Broadcast()
	n.Unlock()
	for _, x := range executors {
		if _, err := x.Manager.Refresh(n.Context(), nil); err != nil {
			n.Fatal(err)
		}
	}
}

// wantError checks that an error has all these texts.
func (n *network) wantError(err error, texts ...string) {
	n.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			n.Errorf("got error %v, want %q", err, text)
		}
	}
}

// wantReceipt checks that all executors have the same receipt, which failed with this reason or succeeded if that is empty.
func (n *network) wantReceipt(tx common.Hash, reason string, executors ...*Node) {
	n.Helper()
	first := n.receipt(executors[0], tx)
	if (first.Status == 1) != (reason == "") || !strings.Contains(first.Reason, reason) {
		n.Errorf("got status %d and reason %q, want reason %q", first.Status, first.Reason, reason)
	}
	for _, x := range executors[1:] {
		if other := n.receipt(x, tx); !reflect.DeepEqual(first, other) {
			n.Errorf("receipts differ: %+v and %+v", first, other)
		}
	}
}

func (n *network) wantValue(contract common.Address, slot, want uint64, executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		if got := n.value(x, contract, slot); got != common.BytesToHash(word(want)) {
			n.Errorf("slot %d is %v, want %d", slot, got, want)
		}
	}
}

// node opens the executor of a party.
func (n *network) node(party, store string) *Node {
	n.Helper()
	x, err := Open(ledger.Settings{Geth: n.geth, Manager: n.managers[party].socket, Store: store, Publish: n.publishOnce})
	if err != nil {
		n.Fatal(err)
	}
	x.Ledger.RecoveryWait = func() time.Duration { return time.Duration(n.recoveryWait.Load()) }
	x.Ledger.ComparisonWait = cmp.Or(n.comparisonWait, time.Hour)
	name := party
	n.edit(party, func(m *fakeManager) { name = cmp.Or(m.name, party) })
	n.memory.lock.Lock()
	defer n.memory.lock.Unlock()
	n.memory.names[x] = name
	return x
}

// start has an executor follow the chain until the test ends, or until the function is called.
func (n *network) start(x *Node) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := x.Run(ctx); err != nil {
			n.Error(err)
		}
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		<-done
		if err := x.Close(); err != nil {
			n.Error(err)
		}
	})
	n.Cleanup(stop)
	n.until("the executor has started", func() bool { // it refuses to send until then
		cursor, _ := x.Store.Cursor()
		return x.ChainConfig() != nil && x.Chain.Genesis.Load() != nil && cursor != nil
	})
	return stop
}

func (n *network) running(party string) *Node {
	n.Helper()
	x := n.node(party, n.TempDir())
	n.start(x)
	return x
}

// commit adds a block, and waits until the executors have run it.
func (n *network) commit(executors ...*Node) uint64 {
	n.Helper()
	n.mining.Lock()
	n.chain.Commit()
	block, err := n.chain.Client().BlockNumber(context.Background()) // before a record can add the next one
	n.mining.Unlock()
	if err != nil {
		n.Fatal(err)
	}
	for _, x := range executors {
		n.wait(x, block)
	}
	if !n.isLife && len(executors) > 0 {
		n.watch(executors, block)
	}
	return block
}

func (n *network) blockAt(number uint64) *types.Block {
	n.Helper()
	block, err := n.chain.Client().BlockByNumber(n.Context(), new(big.Int).SetUint64(number))
	if err != nil {
		n.Fatal(err)
	}
	return block
}

func (n *network) blocksFrom(first, last uint64) (all []*types.Block) {
	for number := first; number <= last; number++ {
		all = append(all, n.blockAt(number))
	}
	return all
}

func (n *network) wait(x *Node, block uint64) {
	n.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), rpctest.Patience)
	defer cancel()
	if err := x.Wait(ctx, block); err != nil {
		n.Fatalf("block %d: %v; %+v", block, err, x.Status())
	}
}

func (n *network) receipt(x *Node, tx common.Hash) *wire.Receipt {
	n.Helper()
	receipt, err := x.servedReceipt(tx)
	if err != nil || receipt == nil {
		marker, chainErr := n.chain.Client().TransactionReceipt(context.Background(), tx)
		n.Fatalf("receipt %v, error %v; on the chain: %+v, error %v", receipt, err, marker, chainErr)
	}
	return receipt
}

// until waits for a condition that becomes true soon.
func (n *network) until(what string, isSo func() bool) {
	n.Helper()
	if !rpctest.Eventually(isSo) {
		n.Fatal("not in time: " + what)
	}
}

// newNetworkOfVersion returns a network whose members all declare a payload version.
func newNetworkOfVersion(t *testing.T, version int, parties ...string) *network {
	n := newNetwork(t, parties...)
	for _, m := range n.managers {
		m.version = version
	}
	return n
}

func (n *network) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// head returns the number of the chain's latest block.
func (n *network) head() uint64 {
	block, err := n.chain.Client().BlockNumber(context.Background())
	if err != nil {
		n.Error(err)
	}
	return block
}

func (n *network) payloadCount() int {
	n.Lock()
	defer n.Unlock()
	return len(n.numbers)
}
