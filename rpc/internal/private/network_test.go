package private

import (
	"context"
	"crypto/ecdsa"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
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
)

func init() {
	partSize, handAgain = 64, 50*time.Millisecond
	mostUnknown, hearAgain = 5, 50*time.Millisecond
}

// network is a real chain with the transaction managers of some parties.
type network struct {
	*testing.T
	chain  *simulated.Backend
	geth   string // its socket
	config *params.ChainConfig
	keys   []*ecdsa.PrivateKey
	nonces map[common.Address]uint64

	sync.Mutex
	managers map[string]*fakeManager
}

func newNetwork(t *testing.T, parties ...string) *network {
	config := *params.AllDevChainProtocolChanges
	config.BogotaTime = nil
	n := &network{T: t, geth: filepath.Join(t.TempDir(), "geth.ipc"), config: &config,
		nonces: map[common.Address]uint64{}, managers: map[string]*fakeManager{}}
	alloc := types.GenesisAlloc{}
	for i := range 4 {
		key, _ := crypto.ToECDSA(common.LeftPadBytes([]byte{byte(i + 1)}, 32))
		n.keys = append(n.keys, key)
		alloc[crypto.PubkeyToAddress(key.PublicKey)] = types.Account{Balance: new(big.Int).Lsh(common.Big1, 90)}
	}
	n.chain = simulated.NewBackend(alloc, func(node *node.Config, eth *ethconfig.Config) {
		node.Name, node.Version, node.IPCPath = "geth", fmt.Sprintf("%d.%d.%d-stable", version.Major, version.Minor, version.Patch), n.geth
		eth.Genesis.Config = n.config
		eth.Genesis.GasLimit, eth.Miner.GasCeil = 10_000_000, 10_000_000
		eth.NoPruning, eth.StateScheme = true, rawdb.HashScheme // or an executor that is late finds no state
	})
	t.Cleanup(func() { n.chain.Close() })
	for _, party := range parties {
		n.managers[party] = n.manager(party)
	}
	return n
}

func (n *network) account(i int) common.Address { return crypto.PubkeyToAddress(n.keys[i].PublicKey) }

// sign signs a public transaction with the account's next nonce.
func (n *network) sign(i int, to *common.Address, data []byte) *types.Transaction {
	from := n.account(i)
	tx := types.MustSignNewTx(n.keys[i], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: n.config.ChainID, Nonce: n.nonces[from], To: to, Data: data, Gas: 1_000_000,
		GasFeeCap: big.NewInt(1e12), GasTipCap: big.NewInt(1e9),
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

// private seals a transaction at a node and publishes its marker.
func (n *network) private(x *Executor, i int, to *common.Address, data []byte, parties ...string) (common.Hash, common.Address) {
	n.Helper()
	t := &Transaction{From: n.account(i), Nonce: n.nonces[n.account(i)], To: to, Data: data, Gas: 5_000_000}
	hash, err := x.Seal(context.Background(), t, "", parties)
	if err != nil {
		n.Fatal(err)
	}
	return n.public(i, &MarkerAddress, hash).Hash(), crypto.CreateAddress(t.From, t.Nonce)
}

// node opens the executor of a party.
func (n *network) node(party, store string) *Executor {
	n.Helper()
	x, err := Open(Settings{Geth: n.geth, Manager: n.managers[party].socket, Store: store})
	if err != nil {
		n.Fatal(err)
	}
	return x
}

// start has an executor follow the chain until the test ends, or until the function is called.
func (n *network) start(x *Executor) (stop func()) {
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
	return stop
}

func (n *network) running(party string) *Executor {
	n.Helper()
	x := n.node(party, n.TempDir())
	n.start(x)
	return x
}

// commit adds a block, and waits until the executors have run it.
func (n *network) commit(executors ...*Executor) uint64 {
	n.Helper()
	n.chain.Commit()
	block, err := n.chain.Client().BlockNumber(context.Background())
	if err != nil {
		n.Fatal(err)
	}
	for _, x := range executors {
		n.wait(x, block)
	}
	return block
}

func (n *network) wait(x *Executor, block uint64) {
	n.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := x.Wait(ctx, block); err != nil {
		n.Fatalf("block %d: %v; %+v", block, err, x.Status())
	}
}

func (n *network) receipt(x *Executor, tx common.Hash) *Receipt {
	n.Helper()
	receipt, err := x.Receipt(tx)
	if err != nil || receipt == nil {
		n.Fatalf("receipt %v, error %v", receipt, err)
	}
	return receipt
}

// until waits for a condition that becomes true soon.
func (n *network) until(what string, isSo func() bool) {
	n.Helper()
	for end := time.Now().Add(30 * time.Second); !isSo(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			n.Fatal("not in time: " + what)
		}
	}
}

// fakeManager is a transaction manager that gives payloads to the others in the same process.
type fakeManager struct {
	network  *network
	party    string
	socket   string
	payloads map[string]*sealed
	arrivals [][]byte
	digests  []digest
	failure  string // what each request for payloads ends in
	always   []string
	withheld []string            // parties that get nothing from this one
	forge    func([]byte) []byte // changes what this one hands over
	asked    int
}

func (n *network) manager(party string) *fakeManager {
	m := &fakeManager{network: n, party: party, socket: filepath.Join(n.TempDir(), "tm.ipc"), payloads: map[string]*sealed{}}
	listener, err := net.Listen("unix", m.socket)
	if err != nil {
		n.Fatal(err)
	}
	routes := http.NewServeMux()
	route := func(path string, answer func(*http.Request) (any, error)) {
		routes.HandleFunc(path, func(to http.ResponseWriter, request *http.Request) {
			n.Lock()
			found, err := answer(request)
			n.Unlock()
			if err != nil {
				http.Error(to, err.Error(), http.StatusInternalServerError)
				return
			}
			json.NewEncoder(to).Encode(found)
		})
	}
	route("/parties", func(*http.Request) (any, error) {
		return map[string]any{"keys": []string{party}, "always": m.always}, nil
	})
	route("/sendmany", m.send)
	route("/sendsignedtx", m.sendSigned)
	route("/sendlabelled", m.sendLabelled)
	route("/receivemany", m.receive)
	route("/arrivals", m.arrived)
	route("POST /digests", m.tell)
	route("GET /digests", m.told)
	server := &http.Server{Handler: routes}
	go server.Serve(listener)
	n.Cleanup(func() { server.Close() })
	return m
}

func (m *fakeManager) send(request *http.Request) (any, error) {
	var sent struct {
		Payloads [][]byte
		From     string
		To       []string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	var hashes [][]byte
	for _, payload := range sent.Payloads {
		hash := sha512.Sum512(payload)
		for _, party := range append(sent.To, sent.From) {
			if party == m.party || !slices.Contains(m.withheld, party) {
				m.network.managers[party].take(hash[:], &sealed{Payload: payload, Sender: sent.From})
			}
		}
		hashes = append(hashes, hash[:])
	}
	return map[string]any{"keys": hashes}, nil
}

func (m *fakeManager) sendSigned(request *http.Request) (any, error) {
	var sent struct {
		Hash, Transaction []byte
		To                []string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	stored, parties := m.payloads[string(sent.Hash)], partiesOf(append(sent.To, m.party)...)
	for _, party := range parties {
		name := append(slices.Clone(sent.Hash), sent.Transaction...)
		m.network.managers[party].take(name, &sealed{Payload: stored.Payload, Sender: m.party, Parties: parties})
	}
	return map[string]any{}, nil
}

func (m *fakeManager) sendLabelled(request *http.Request) (any, error) {
	var sent struct {
		Payload, Label []byte
		From, To       string
	}
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	if slices.Contains(m.withheld, sent.To) {
		return nil, errors.New(sent.To + " is away")
	}
	if m.forge != nil {
		sent.Payload = m.forge(sent.Payload)
	}
	for _, party := range []string{sent.To, sent.From} {
		name := nameOf(sent.From, common.BytesToHash(sent.Label))
		m.network.managers[party].take(name, &sealed{Payload: sent.Payload, Sender: sent.From})
	}
	return map[string]any{}, nil
}

func (m *fakeManager) take(hash []byte, payload *sealed) {
	m.payloads[string(hash)] = payload
	m.arrivals = append(m.arrivals, hash[:hashBytes])
}

func (m *fakeManager) receive(request *http.Request) (any, error) {
	if m.failure != "" {
		return nil, errors.New(m.failure)
	}
	var wanted struct{ Keys [][]byte }
	if err := json.NewDecoder(request.Body).Decode(&wanted); err != nil {
		return nil, err
	}
	m.asked += len(wanted.Keys)
	found := []*sealed{}
	for _, key := range wanted.Keys[:min(7, len(wanted.Keys))] { // as if the rest made the answer too long
		found = append(found, m.payloads[string(key)])
	}
	return map[string]any{"payloads": found}, nil
}

func (m *fakeManager) arrived(request *http.Request) (any, error) {
	after := len(m.arrivals)
	if text := request.URL.Query().Get("after"); text != "" {
		after, _ = strconv.Atoi(text)
	}
	return map[string]any{"cursor": len(m.arrivals), "keys": m.arrivals[after:]}, nil
}

func (m *fakeManager) tell(request *http.Request) (any, error) {
	var sent struct{ Digests []digest }
	if err := json.NewDecoder(request.Body).Decode(&sent); err != nil {
		return nil, err
	}
	for _, each := range sent.Digests {
		for _, party := range each.Parties {
			if other := m.network.managers[party]; other != m {
				other.digests = append(other.digests, digest{each.Contract, each.Block, each.Digest, nil, m.party})
			}
		}
	}
	return map[string]any{}, nil
}

func (m *fakeManager) told(request *http.Request) (any, error) {
	after, err := strconv.Atoi(request.URL.Query().Get("after"))
	if err != nil || after > len(m.digests) {
		return nil, fmt.Errorf("after %s", request.URL.Query().Get("after"))
	}
	if after == len(m.digests) {
		m.network.Unlock()
		time.Sleep(20 * time.Millisecond)
		m.network.Lock()
	}
	return map[string]any{"cursor": len(m.digests), "digests": m.digests[after:]}, nil
}
