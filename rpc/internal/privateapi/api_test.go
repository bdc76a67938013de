package privateapi

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/gorilla/websocket"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/server"
	"quorumkit.invalid/rpc/internal/tm"
)

const secret = "5ec2e7"

var (
	alice    = common.HexToAddress("0xa11ce00000000000000000000000000000000000")
	contract = common.HexToAddress("0xc000000000000000000000000000000000000001")
	public   = common.HexToAddress("0xb000000000000000000000000000000000000001")
	observer = common.HexToAddress("0x0b5e000000000000000000000000000000000001") // a node's account that has sent nothing
	markerTx = common.HexToHash("0x01")
	keys     = []string{key(1), key(2), key(3)}
)

func key(number byte) string {
	return base64.StdEncoding.EncodeToString(slices.Repeat([]byte{number}, keyLength))
}

// fakeExecutor knows one private contract. It has run the blocks up to `block`.
type fakeExecutor struct {
	fakeParties
	sync.Mutex
	block     uint64
	syncing   bool
	behind    []string
	stopped   []ledger.Stopped
	movedTo   []string // the group's parties after a change
	born      uint64   // the block that created the contract
	used      uint64   // nonces of each account
	delivered []wire.Transaction
	from      string
	signed    *types.Transaction
	refused   map[uint64]error // by nonce: payloads that the transaction manager does not take, once
	calls     []wire.Transaction
	at        uint64
	result    wire.Result
	needs     uint64 // gas of a call
	receipt   *wire.Receipt
	logs      []*types.Log
	blocks    chan statedb.Block

	extensions []changes.Extension
	creation   *common.Hash
	decides    bool // every transaction counts as a proposal or a vote
}

func (x *fakeExecutor) Status() private.Status {
	if x.syncing {
		return private.Status{Progress: ledger.Progress{Block: x.Block(), Syncing: true}}
	}
	return private.Status{Progress: ledger.Progress{Block: x.Block(), Contracts: 1, Stopped: x.stopped, Recovery: ledger.Recovery{Behind: x.behind}}}
}

// Judge has a few of the real rules. gate_test.go in the package private takes all methods through the real ones.
func (x *fakeExecutor) Judge(block uint64, scope ledger.Scope) error {
	isPrivate := func(a common.Address) bool { _, is := x.Contract(a); return is }
	switch {
	case x.syncing || block > x.Block() || len(without(scope.Parties, x.behind)) < len(scope.Parties):
		const text = "private transactions have run up to block %d of %d: try again in a moment"
		return &ledger.Refusal{Reason: ledger.ReasonSyncing, Text: fmt.Sprintf(text, x.Block(), block)}
	case len(x.stopped) > 0 && slices.Equal(scope.Parties, keys):
		return &ledger.Refusal{Reason: ledger.ReasonStopped, Text: "stopped"}
	case len(scope.Addresses) > 0 && !slices.ContainsFunc(scope.Addresses, isPrivate):
		return ledger.ErrPublic
	}
	return nil
}

func (x *fakeExecutor) Moved() <-chan struct{} {
	moved := make(chan struct{})
	time.AfterFunc(time.Millisecond, func() { close(moved) })
	return moved
}

func (x *fakeExecutor) Announced(context.Context, common.Hash) (*wire.Transaction, error) {
	return nil, nil
}

func (x *fakeExecutor) HolderAfter(g *statedb.Group, _ uint64) (*statedb.Group, error) { return g, nil }

func (x *fakeExecutor) IsNoParty() bool { return false }
func (x *fakeExecutor) FinalGroupOf(common.Address, uint64) (common.Hash, error) {
	return common.Hash{}, nil
}

func (x *fakeExecutor) ChainOf(g *statedb.Group) (statedb.GroupChain, error) {
	return statedb.GroupChain{ID: g.ChainID.Uint64()}, nil
}

func (x *fakeExecutor) PastChain(id uint64) (statedb.GroupChain, error) {
	return statedb.GroupChain{ID: id}, nil
}

func (x *fakeExecutor) KnowsAllContracts() bool { return !x.syncing && x.Block() >= 9 }

func (x *fakeExecutor) Reached() uint64 { return x.Block() }

func (x *fakeExecutor) WatchCatchUp() func() bool { return func() bool { return false } }

func (x *fakeExecutor) TenuresOf(uint64) ([]statedb.Tenure, error) { return nil, nil }

func (x *fakeExecutor) Block() uint64 {
	x.Lock()
	defer x.Unlock()
	return x.block
}

func (x *fakeExecutor) run(block uint64) {
	x.Lock()
	defer x.Unlock()
	x.block = block
}

// Prepare delivers with the nonce, as for a group without tags.
func (x *fakeExecutor) Prepare(_ context.Context, t *wire.Transaction, from string, to []string) (private.MarkerFunc, error) {
	return func(_ context.Context, nonce uint64) ([]byte, error) {
		t.Nonce = nonce
		return x.deliver(t, from, to)
	}, nil
}

func (x *fakeExecutor) deliver(t *wire.Transaction, from string, to []string) ([]byte, error) {
	time.Sleep(time.Millisecond) // others are delivered meanwhile
	x.Lock()
	defer x.Unlock()
	if err := x.refused[t.Nonce]; err != nil {
		delete(x.refused, t.Nonce)
		return nil, err
	}
	t.Parties = to
	x.delivered, x.from = append(x.delivered, *t), from
	return payloadHash(t.Nonce), nil
}

func (x *fakeExecutor) PartiesOfNew(_ context.Context, _ string, to []string) ([]string, error) {
	return append([]string{keys[0]}, without(to, keys[:1])...), nil
}

func (x *fakeExecutor) DeliverStored(_ context.Context, tx *types.Transaction, _ *wire.Transaction, _ string, _ []string) error {
	x.signed = tx
	return nil
}

func (x *fakeExecutor) DecidesOnParties(*wire.Transaction) bool { return x.decides }

func (x *fakeExecutor) MaxGas(context.Context) (uint64, error) { return params.MaxTxGas, nil }

func (x *fakeExecutor) ChainConfig() *params.ChainConfig { return params.MergedTestChainConfig }
func (x *fakeExecutor) Describe(keys ...string) string {
	return strings.Join(x.Names(keys...), " and ")
}
func (x *fakeExecutor) WithNames(message string) string        { return message }
func (x *fakeExecutor) ErrorWithNames(err error) error         { return err }
func (x *fakeExecutor) CheckSignedFor([]string) error          { return nil }
func (x *fakeExecutor) Mandatory(common.Address) []string      { return nil }
func (x *fakeExecutor) Marker(common.Hash) (common.Hash, bool) { return common.Hash{}, false }

func (x *fakeExecutor) KeyOf(_ context.Context, nameOrKey string) (string, error) {
	if i := slices.Index(x.Names(keys...), nameOrKey); i >= 0 {
		return keys[i], nil
	}
	return nameOrKey, nil
}

func (x *fakeExecutor) Names(of ...string) (names []string) {
	for _, key := range of {
		names = append(names, fmt.Sprint("node", slices.Index(keys, key)+1))
	}
	return names
}

func (x *fakeExecutor) GroupNonce([]string, common.Address, uint64) (uint64, error) {
	return firstNonce + x.used, nil
}

// Groups returns the one group, which is that of the first two keys unless it has moved.
func (x *fakeExecutor) Groups(context.Context, uint64) ([]*statedb.Group, error) {
	g := &statedb.Group{Parties: keys[:2], ChainID: groupChainID, FirstNonce: firstNonce}
	if x.movedTo != nil {
		g.Parties = x.movedTo
	}
	return []*statedb.Group{g}, nil
}

func (x *fakeExecutor) GroupOf(parties []string, block uint64) (*statedb.Group, error) {
	if groups, _ := x.Groups(context.Background(), block); slices.Equal(groups[0].Parties, parties) {
		return groups[0], nil
	}
	return &statedb.Group{Parties: parties, ChainID: big.NewInt(1 << 50), FirstNonce: firstNonce}, nil
}

func (x *fakeExecutor) GroupWithChainID(ctx context.Context, chainID, block uint64) (*statedb.Group, error) {
	if groups, _ := x.Groups(ctx, block); chainID == groupChainID.Uint64() {
		return groups[0], nil
	}
	return nil, errors.New("no such group")
}

func (x *fakeExecutor) Members(context.Context) ([]tm.Member, error) {
	return []tm.Member{{Key: keys[2]}, {Key: keys[1], Account: &observer}}, nil
}

func (x *fakeExecutor) Stored(context.Context, []byte) ([]byte, error) {
	return common.FromHex(secret), nil
}

func payloadHash(nonce uint64) []byte {
	return slices.Repeat([]byte{byte(nonce) + 1}, payloadHashLength)
}

func (x *fakeExecutor) Payload(_ context.Context, hash []byte) (*wire.Transaction, error) {
	for i := range x.delivered {
		if string(payloadHash(x.delivered[i].Nonce)) == string(hash) {
			return &x.delivered[i], nil
		}
	}
	return nil, nil
}

func (x *fakeExecutor) Contract(a common.Address) ([]string, bool) {
	isExtension := slices.ContainsFunc(x.extensions, func(e changes.Extension) bool { return e.Address == a })
	return keys, isExtension || a == contract && x.Block() >= x.born
}

func (x *fakeExecutor) Code(_ common.Address, block uint64) ([]byte, error) {
	x.at = block
	return []byte{0x60}, nil
}

func (x *fakeExecutor) Storage(_ common.Address, slot common.Hash, block uint64) (common.Hash, error) {
	x.at = block
	return slot, nil
}

func (x *fakeExecutor) Call(_ context.Context, t *wire.Transaction, block uint64) (*wire.Result, error) {
	x.calls, x.at = append(x.calls, *t), block
	if t.Gas < x.needs {
		return &wire.Result{Err: vm.ErrOutOfGas}, nil
	}
	return &x.result, nil
}

func (x *fakeExecutor) WithPending(context.Context, uint64, []*types.Transaction) (ledger.Readers, error) {
	return x, nil
}

func (x *fakeExecutor) Receipt(common.Hash, uint64) (*wire.Receipt, error) { return x.receipt, nil }

func (x *fakeExecutor) Results(block uint64) (statedb.Block, error) {
	if block > x.Block() {
		return statedb.Block{}, errors.New("the block has not run")
	}
	logs, err := x.Logs(context.Background(), ledger.LogQuery{From: block, To: block})
	return statedb.Block{Number: block, Logs: logs}, err
}

func (x *fakeExecutor) Creation(common.Address) (*common.Hash, error) { return x.creation, nil }

func (x *fakeExecutor) Logs(_ context.Context, q ledger.LogQuery) ([]*types.Log, error) {
	var found []*types.Log
	for _, tc := range x.logs {
		if q.From <= tc.BlockNumber && tc.BlockNumber <= q.To && (len(q.Addresses) == 0 || slices.Contains(q.Addresses, tc.Address)) {
			found = append(found, tc)
		}
	}
	return found, nil
}

func (x *fakeExecutor) Extensions() ([]changes.Extension, error) { return x.extensions, nil }

func (x *fakeExecutor) Blocks(context.Context) <-chan statedb.Block { return x.blocks }

// servingPrivate starts a node with private transactions, whose geth is at block 9.
func servingPrivate(t *testing.T) (*rpctest.FakeGeth, *fakeExecutor, *httptest.Server) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(method, params string) string {
		switch method {
		case "eth_blockNumber":
			return `"result":"0x9"`
		case "eth_accounts":
			return fmt.Sprintf(`"result":["%v"]`, alice)
		case "eth_getCode":
			if strings.Contains(params, strings.ToLower(public.Hex())) {
				return `"result":"0x61"`
			}
			return `"result":"0x"`
		case "eth_getTransactionCount":
			if !strings.Contains(params, lower(alice)) {
				return `"result":"0x0"`
			}
			return `"result":"0x5"`
		case "eth_fillTransaction", "eth_signTransaction":
			return rpctest.Completed(params)
		case "eth_sendRawTransaction":
			return fmt.Sprintf(`"result":"%v"`, markerTx)
		}
		return ""
	}
	x := &fakeExecutor{block: 9, refused: map[uint64]error{}, blocks: make(chan statedb.Block, 9)}
	return fake, x, serve(t, fake, x)
}

type fakeNode interface {
	executor
	ledger.Guarded
}

// serve starts a server with the private methods of an executor.
func serve(t *testing.T, fake *rpctest.FakeGeth, x fakeNode, changes ...func(*API)) *httptest.Server {
	return rpctest.Serve(t, configFor(t, fake, x, changes...))
}

// patience is short, as most requests that wait here are to be refused.
const patience = 20 * time.Millisecond

func configFor(t *testing.T, fake *rpctest.FakeGeth, x fakeNode, changes ...func(*API)) server.Config {
	client := geth.NewClient(fake.Path)
	table := methods.NewTable(client, true)
	box, err := outbox.Open(client, outbox.Settings{Directory: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	box.Register(table)
	api, err := newAPI(x, x, client, box, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.queue.Close)
	api.FreeGas, api.Patience = true, patience
	for _, change := range changes {
		change(api)
	}
	api.Register(table)
	config := rpctest.Config(table)
	config.Table = func(path string) *methods.Table { return TableAt(path, table, api) }
	return config
}

func transaction(more string) string {
	return fmt.Sprintf(`[{"from":"%v","data":"0x60%s"%s}]`, alice, secret, more)
}

var privately = fmt.Sprintf(`,"gas":"0x50000","gasPrice":"0x0","privateFor":["%s","%s"]`, keys[1], keys[2])

func TestPrivateRequestsOverWebSocket(t *testing.T) {
	_, x, port := servingPrivate(t)
	x.result.Return = []byte{42}
	conn, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(port.URL, "http"), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(rpctest.Patience))
	toContract := fmt.Sprintf(`{"jsonrpc":"2.0","id":3,"method":"eth_call","params":[{"to":"%v"}]}`, contract)
	for _, tc := range []struct{ message, response string }{
		{`{"jsonrpc":"2.0","id":1,"method":"eth_sendTransaction","params":` + transaction(privately) + "}", markerTx.Hex()},
		{toContract, `"id":3,"result":"0x2a"`},
		{"[" + rpctest.Request(2, "eth_a", "[]") + "," + toContract + "]", `"result":"eth_a"},{"jsonrpc":"2.0","id":3,"result":"0x2a"}]`},
	} {
		conn.WriteMessage(websocket.TextMessage, []byte(tc.message))
		if _, text, err := conn.ReadMessage(); err != nil || !strings.Contains(string(text), tc.response) {
			t.Errorf("%s: %s %v", tc.message, text, err)
		}
	}
}

// meetingExecutor delivers no payload before it has been given all that it expects.
type meetingExecutor struct {
	fakeExecutor
	expected atomic.Int32
	met      chan struct{}
}

func (x *meetingExecutor) Prepare(ctx context.Context, t *wire.Transaction, _ string, _ []string) (private.MarkerFunc, error) {
	if x.expected.Add(-1) == 0 {
		close(x.met)
	}
	select {
	case <-x.met:
	case <-ctx.Done():
	}
	return func(context.Context, uint64) ([]byte, error) { return payloadHash(t.Nonce), nil }, ctx.Err()
}

func TestBatchDeliversPayloadsConcurrently(t *testing.T) {
	fake := rpctest.StartGeth(t)
	fake.Results = func(_, params string) string { return `"result":` + params }
	x := &meetingExecutor{met: make(chan struct{})}
	x.expected.Store(3)
	port := serve(t, fake, x)
	batch := rpctest.Request(9, "eth_before", "[]")
	for i := range 3 {
		batch += "," + rpctest.Request(i, "eth_fillTransaction", transaction(fmt.Sprintf(`%s,"nonce":"0x%d"`, privately, i)))
	}
	_, text := rpctest.Post(t, port.URL, "["+batch+","+rpctest.Request(8, "eth_after", "[]")+"]")
	if gjson.Get(text, "#.id").Raw != "[9,0,1,2,8]" || gjson.Get(text, "#.result.0.nonce").Raw != `["0x0","0x1","0x2"]` {
		t.Error(text)
	}
	if got := fake.Methods(); got != "eth_before "+strings.Repeat("eth_fillTransaction ", 3)+"eth_after" {
		t.Error(got)
	}
}

func TestBatchKeepsTransactionOrder(t *testing.T) {
	fake, _, port := servingPrivate(t)
	var batch []string
	for i := range 20 {
		more := fmt.Sprintf(`,"nonce":"0x%x"`, 5+i)
		if i%5 > 1 {
			more += privately
		}
		batch = append(batch, rpctest.Request(i, "eth_sendTransaction", transaction(more)))
	}
	rpctest.Post(t, port.URL, "["+strings.Join(batch, ",")+"]")
	sent := fake.ParamsOf("eth_signTransaction")
	for i := range batch {
		if gjson.Get(sent[i], "0.nonce").Str != fmt.Sprintf("0x%x", 5+i) || strings.Contains(sent[i], secret) == (i%5 > 1) {
			t.Error(i, sent[i])
		}
	}
}
