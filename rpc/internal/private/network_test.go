package private

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"flag"
	"fmt"
	"math/big"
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
	hasOldMember   bool          // see life_cheats_old_member_test.go

	format         int // the payload version that the members declare at first
	ports          map[*Node]port
	memory         memory
	isLife         bool // the test gives the memory its answers itself
	expectsChanges bool // of answers

	sync.Mutex
	managers map[string]*fakeManager
	numbers  map[string]int // of all payloads, in the order in which they were sent
}

// allAmsterdam runs the tests under the rules of Amsterdam: go test ./internal/private -amsterdam
var allAmsterdam = flag.Bool("amsterdam", false, "start every chain with the Amsterdam fork")

// newNetwork returns a network with today's payload format.
func newNetwork(t *testing.T, parties ...string) *network {
	return newNetworkOfVersion(t, wire.LatestVersion, parties...)
}

// newForkingNetwork returns a network with Amsterdam from that time on, or never.
func newForkingNetwork(t *testing.T, amsterdam *uint64, format int, parties ...string) *network {
	config := *params.AllDevChainProtocolChanges
	config.AmsterdamTime, config.BogotaTime = amsterdam, nil
	n := &network{T: t, geth: rpctest.SocketPath(t, "geth.ipc"), config: &config, format: format, ports: map[*Node]port{},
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

// contractOfAAndB starts the parties A, B and C, and has A create a contract with B. C declares a payload version. If that is an old one, A and B declare version 3.
func contractOfAAndB(t *testing.T, versionOfC int) (n *network, a, b, c *Node, contract common.Address) {
	t.Helper()
	n = newNetworkOfVersion(t, max(versionOfC, wire.Version3), "A", "B", "C")
	n.managers["C"].version = versionOfC
	a, b, c = n.running("A"), n.running("B"), n.running("C")
	_, contract = n.private(a, 0, nil, box, "B")
	n.commit(a, b, c)
	return n, a, b, c, contract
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

// node opens the executor of a party.
func (n *network) node(party, store string) *Node {
	n.Helper()
	return n.nodeAt(n.geth, party, store)
}

func (n *network) nodeAt(gethSocket, party, store string) *Node {
	n.Helper()
	x, err := Open(ledger.Settings{Geth: gethSocket, Manager: n.managers[party].socket, Store: store, Publish: n.publishOnce})
	n.must(err)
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
	n.must(err)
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
	n.must(err)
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
	if !n.isLife { // a life also asks nodes in that moment
		n.until("the freed steps have run", func() bool { return !x.IsResuming() })
	}
}

// until waits for a condition that becomes true soon.
func (n *network) until(what string, isSo func() bool) {
	n.Helper()
	if !rpctest.Eventually(isSo) {
		n.Fatal("not in time: " + what)
	}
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

// newOldNetwork returns a network whose members declare version 3, and so use no tags until they upgrade.
func newOldNetwork(t *testing.T, parties ...string) *network {
	return newNetworkOfVersion(t, wire.Version3, parties...)
}

func newNetworkOfVersion(t *testing.T, version int, parties ...string) *network {
	if *allAmsterdam {
		return newForkingNetwork(t, new(uint64), version, parties...)
	}
	return newForkingNetwork(t, nil, version, parties...)
}

// inBothFormats runs a test with today's payloads, and with those of the last release without tags.
func inBothFormats(t *testing.T, test func(t *testing.T, version int)) {
	inVersions(t, test, wire.LatestVersion, wire.Version3)
}

func inVersions(t *testing.T, test func(t *testing.T, version int), all ...int) {
	t.Parallel()
	for _, version := range all {
		t.Run(fmt.Sprint("version=", version), func(t *testing.T) {
			t.Parallel()
			test(t, version)
		})
	}
}

// withholding runs a function while a party's payloads do not reach some others.
func (n *network) withholding(party string, from []string, do func()) {
	n.edit(party, func(m *fakeManager) { m.withheld = from })
	defer n.edit(party, func(m *fakeManager) { m.withheld = nil })
	do()
}

// deliver gives a party the payloads that another one has withheld.
func (n *network) deliver(from, to string) {
	n.Lock()
	defer n.Unlock()
	n.managers[from].offerTo(n.managers[to])
}

// setComparison sets the progress that a party's transaction manager reports for its comparison with another party.
func (n *network) setComparison(party, other, progress string) {
	n.Lock()
	defer n.Unlock()
	n.managers[party].comparisons = map[string]string{other: progress}
}

func (n *network) untilFinal(executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		n.until("all groups are final", func() bool { return len(x.NotFinal()) == 0 })
	}
	n.commit(executors...)
}

func (n *network) awaitTagsOnly(executors ...*Node) {
	for _, x := range executors {
		n.until("the node takes only tagged payloads", func() bool { return x.Journal.IsTagsOnly.Load() || n.commit(x) == 0 })
	}
}

func (n *network) untilFree(executors ...*Node) {
	n.Helper()
	n.commit(executors...)
	defer func() {
		if n.Failed() {
			for _, x := range executors {
				n.Logf("status of %v: %+v", x.Manager.LastIdentity().Keys, x.Status())
			}
		}
	}()
	for _, x := range executors {
		n.until("no group is held", func() bool { return len(x.CurrentHolds()) == 0 && n.isComplete(x) })
	}
}

// isComplete tells whether a node has read all that arrived, has run all blocks, and agrees with the others.
func (n *network) isComplete(x *Node) bool {
	cursor, err := x.Store.Cursor() // before the status: an arrival can undo blocks
	status := x.Status()
	if err != nil || cursor == nil || status.Block != status.Head || len(n.stoppedContracts(x, status)) > 0 {
		return false
	}
	keys := x.Manager.LastIdentity().Keys
	n.Lock()
	defer n.Unlock()
	return len(keys) > 0 && int(*cursor) == len(n.managers[keys[0]].arrivals)
}

// inNewNetwork starts a node with empty stores in a network that earlier releases cannot follow.
func (n *network) inNewNetwork(party string) *Node {
	x := n.node(party, n.TempDir())
	x.ExcludesEarlier = func() bool { return true }
	n.start(x)
	return x
}

func (n *network) nodes(parties ...string) map[string]*Node {
	nodes := map[string]*Node{}
	for _, party := range parties {
		nodes[party] = n.running(party)
	}
	return nodes
}

func (n *network) endIfFailed() {
	if n.Failed() {
		n.FailNow()
	}
}

// publicReceipt returns the receipt that the chain has for a transaction.
func (n *network) publicReceipt(tx common.Hash) (receipt *types.Receipt) {
	n.Helper()
	n.until("the chain has the transaction", func() bool {
		receipt, _ = n.chain.Client().TransactionReceipt(n.Context(), tx)
		return receipt != nil
	})
	return receipt
}

// nextCreation returns the address of the next contract that an account creates.
func (n *network) nextCreation(i int) common.Address {
	return crypto.CreateAddress(n.account(i), n.nonces[n.account(i)])
}

func hasLeft(m *fakeManager) { m.hasLeft = true }

func isAllowed(m *fakeManager) { m.hasLeft = false }
