package private

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// The checker has two parts, which all scenarios and lives share:
//
//   - A port gives a test the result or the refusal that the test names. Anything else fails the test.
//   - The memory keeps what each node has served about fixed blocks, and fails the test if the node later serves something else. It gets
//     the ports' results, and after each block the receipts and states of all final groups.

// A memory keeps the answers that nodes have given.
type memory struct {
	lock    sync.Mutex
	answers map[fact]remembered
	changed []string         // the differences, for a test that expects some
	names   map[*Node]string // a node keeps its name through restarts and new keys

	watched []watchedTransaction // all that may be private
	upTo    uint64               // the last block whose transactions are in watched
}

// anyParty stands for the node in a question that all parties must answer alike.
const anyParty = "a party"

// A fact is a question to a node.
type fact struct{ node, question string }

type remembered struct {
	text string
	head uint64 // the latest block when the node first gave this answer
}

type watchedTransaction struct {
	hash  common.Hash
	block uint64
}

// remember fails the test if a node has given another answer to the question before.
func (n *network) remember(node string, answer any, question ...any) {
	n.Helper()
	m, key, text := &n.memory, fact{node, fmt.Sprintln(question...)}, fmt.Sprintf("%+v", answer)
	m.lock.Lock()
	defer m.lock.Unlock()
	before, wasAsked := m.answers[key]
	if !wasAsked {
		before.head = n.head()
	} else if before.text != text {
		same := 0
		for same < min(len(before.text), len(text)) && before.text[same] == text[same] {
			same++
		}
		from := max(0, same-100) // a block is too long to compare by eye
		m.changed = append(m.changed, fmt.Sprintf("%s %swas %.400s\n is %.400s", node, key.question, before.text[from:], text[from:]))
		if !n.expectsChanges {
			n.Error("an answer has changed:", m.changed[len(m.changed)-1])
		}
	}
	m.answers[key] = remembered{text, before.head}
}

// forget drops a node's answers, after a step by which its operator accepts other results.
func (m *memory) forget(node string) {
	m.lock.Lock()
	defer m.lock.Unlock()
	maps.DeleteFunc(m.answers, func(key fact, _ remembered) bool { return key.node == node })
}

// forgetAfter drops the answers that were first given after a block, as they may rest on blocks that the chain has lost.
func (m *memory) forgetAfter(block uint64) {
	m.lock.Lock()
	defer m.lock.Unlock()
	maps.DeleteFunc(m.answers, func(_ fact, answer remembered) bool { return answer.head > block })
	m.watched = slices.DeleteFunc(slices.Clone(m.watched), func(tx watchedTransaction) bool { return tx.block > block })
	m.upTo = min(m.upTo, block)
}

func (m *memory) nameOf(x *Node) string {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.names[x]
}

// watch asks some nodes about all transactions up to a block.
func (n *network) watch(nodes []*Node, block uint64) {
	n.Helper()
	m := &n.memory
	for ; m.upTo < block; m.upTo++ {
		for _, tx := range n.blockAt(m.upTo + 1).Transactions() {
			if d, _ := decisionOf(tx.Data()); d.Kind == 0 && len(tx.Data()) >= tm.HashBytes {
				m.watched = append(m.watched, watchedTransaction{tx.Hash(), m.upTo + 1})
			}
		}
	}
	for _, x := range nodes {
		n.watchNode(x)
	}
}

func (n *network) watchNode(x *Node) {
	n.Helper()
	node := n.memory.nameOf(x)
	for _, tx := range n.memory.watched {
		receipt, refusal := n.receiptThroughGate(x, tx.hash, tx.block)
		if refusal != nil || (receipt == nil || !isOfFinalGroup(x, receipt)) && !n.hasAnswered(node, tx.hash) {
			continue
		}
		text, _ := json.Marshal(receipt)
		if n.remember(node, string(text), tx.hash); receipt == nil {
			continue
		}
		for _, contract := range receipt.Contracts() {
			if parties, digest, _ := n.servedDigest(x, contract, tx.block); digest != nil {
				n.remember(node, fmt.Sprintf("%x", digest), contract, tx.block, parties) // a digest covers the parties
			}
		}
	}
}

func (n *network) hasAnswered(node string, question ...any) bool {
	n.memory.lock.Lock()
	defer n.memory.lock.Unlock()
	_, has := n.memory.answers[fact{node, fmt.Sprintln(question...)}]
	return has
}

// throughGate reads from a node's ledger if the gate consents before and after, and no block was undone between. It returns the refusal.
func (n *network) throughGate(x *Node, block uint64, scope ledger.Scope, read func() error) error {
	n.Helper()
	for {
		rewinds := x.Backlog().Rewinds
		err := x.Agreement.Judge(block, scope)
		if err == nil {
			err = read()
			err = cmp.Or(x.Agreement.Judge(block, scope), err)
		}
		if x.Backlog().Rewinds != rewinds {
			continue
		} else if err != nil && err != ledger.ErrPublic && ledger.ReasonOf(err) == "" {
			n.Errorf("block %d on %s: %v", block, n.memory.nameOf(x), err)
		}
		return err
	}
}

// receiptThroughGate returns the receipt that a node serves for a transaction, or the gate's refusal.
func (n *network) receiptThroughGate(x *Node, tx common.Hash, block uint64) (receipt *wire.Receipt, refusal error) {
	refusal = n.throughGate(x, block, ledger.Scope{Transaction: &tx}, func() (err error) {
		receipt, err = x.Receipt(tx, block)
		return err
	})
	return receipt, refusal
}

// servedDigest returns the parties and the digest that a contract has on a node after a block, or the gate's refusal. It returns
// nothing for a time in which the node did not have the contract.
func (n *network) servedDigest(x *Node, contract common.Address, block uint64) (parties []string, digest []byte, refusal error) {
	refusal = n.throughGate(x, block, ledger.Scope{Addresses: []common.Address{contract}, ReadsState: true}, func() error {
		state, done, err := x.At(block)
		if err != nil {
			return err
		}
		defer done()
		found, err := state.Account(contract)
		if parties, digest = nil, nil; found != nil {
			parties, err = state.Parties(found.Parties)
			digest = storedDigest(state, contract)
		}
		return err
	})
	if refusal == nil {
		return parties, digest, nil
	} else if refusal == ledger.ErrPublic || ledger.ReasonOf(refusal) == ledger.ReasonNoHistory {
		refusal = nil
	}
	return nil, nil, refusal
}

// ServeAPI returns the methods of a node, by the path of their URL. api_test.go sets it, as this package cannot import privateapi.
var ServeAPI func(t *testing.T, x *Node, client *geth.Client, options PortOptions) func(path string) *methods.Table

// PortOptions has the rare settings of a port.
type PortOptions struct {
	Geth     *geth.Client   // by default a client of the test's geth
	Outbox   *outbox.Outbox // by default an empty one
	Sends    bool           // the outbox and the queue run
	Patience time.Duration  // of the gate; by default it refuses at once
}

// A port asks a node at one of its URLs.
type port struct {
	n        *network
	x        *Node
	path     string
	tableAt  func(path string) *methods.Table
	isSudden bool
}

// portOf returns the plain URL of a node.
func (n *network) portOf(x *Node) port {
	if _, isOpen := n.ports[x]; !isOpen {
		n.ports[x] = n.portWith(x, PortOptions{})
	}
	return n.ports[x]
}

// patientPortOf returns a port whose requests wait at the gate for as long as it takes.
func (n *network) patientPortOf(x *Node) port {
	return n.portWith(x, PortOptions{Patience: rpctest.Patience})
}

func (n *network) portWith(x *Node, options PortOptions) port {
	return port{n, x, "/", ServeAPI(n.T, x, cmp.Or(options.Geth, geth.NewClient(n.geth)), options), false}
}

// at returns another URL of the same node.
func (p port) at(path string) port {
	p.path = path
	return p
}

// atOnce returns a port that does not wait until its node has run the latest block.
func (p port) atOnce() port {
	p.isSudden = true
	return p
}

// request is the only way from the tests to a port.
func (p port) request(ctx context.Context, method, params string) reply {
	req, _ := jsonrpc.NewRequest(method)
	req.Params = []byte(params)
	return reply{p, method, params, gjson.ParseBytes(p.tableAt(p.path).Answer(ctx, req, []string{"eth", "debug"}))}
}

// stillIndexing is geth's error for a moment after a block.
const stillIndexing = "error: transaction indexing is in progress"

// ask sends a request. Any node may add a block at any time, so it asks again while the node or geth is busy with one.
func (p port) ask(method, format string, values ...any) (r reply) {
	p.n.Helper()
	nulls := 0 // a receipt is null for a block that has not run
	rpctest.Eventually(func() bool {
		if !p.isSudden {
			p.n.wait(p.x, p.n.head())
		}
		if r = p.request(context.Background(), method, fmt.Sprintf(format, values...)); r.text("") == "null" {
			nulls++
		}
		isBehind := r.text("") == refused(ledger.ReasonSyncing) || r.text("") == "null" && nulls < 2
		return (p.isSudden || !isBehind) && r.text("") != stillIndexing
	})
	return r.noted()
}

// begin sends a request to a port with patience, and returns once it waits at the gate or has its answer.
func (p port) begin(method, format string, values ...any) (end func() reply) {
	p.n.Helper()
	before, replies := gateOf(p.x).refusals.Load(), make(chan reply, 1)
	go func() { replies <- p.request(p.n.Context(), method, fmt.Sprintf(format, values...)) }()
	p.n.until("the request has reached the gate", func() bool { return gateOf(p.x).refusals.Load() > before || len(replies) > 0 })
	return func() reply { return (<-replies).noted() }
}

// gateCounts tells a test that a request has reached a node's gate.
type gateCounts struct{ questions, refusals atomic.Int64 }

var gates sync.Map // by a weak pointer to the node, which can then be freed with its stores

func gateOf(x *Node) *gateCounts {
	counts, _ := gates.LoadOrStore(weak.Make(x), new(gateCounts))
	return counts.(*gateCounts)
}

// Judge exists only in the tests, where it takes the place of the embedded method.
func (x *Node) Judge(block uint64, scope ledger.Scope) error {
	err := x.Agreement.Judge(block, scope)
	if gateOf(x).questions.Add(1); ledger.ReasonOf(err) != "" {
		gateOf(x).refusals.Add(1)
	}
	return err
}

// A reply gives a test its result only together with a check.
type reply struct {
	port           port
	method, params string
	whole          gjson.Result
}

func refused(reason string) string { return "refused: " + reason }

// text returns a field of the result, "null", "refused: REASON" or "error: MESSAGE". The field "" is the whole result.
func (r reply) text(field string) string {
	switch result, reason := r.whole.Get("result"), r.whole.Get("error.data.reason").Str; {
	case reason != "":
		return refused(reason)
	case !result.Exists():
		return "error: " + r.whole.Get("error.message").Str
	case result.Type == gjson.Null:
		return "null"
	case field != "":
		return result.Get(field).String()
	default:
		return result.String()
	}
}

func (r reply) hasResult() bool { return r.whole.Get("result").Type != gjson.Null }

// want checks a field of the result, or the refusal. The rare question with several right answers names them all.
func (r reply) want(field string, texts ...string) {
	r.port.n.Helper()
	if !slices.ContainsFunc(texts, func(text string) bool { return matches(text, r.text(field)) }) {
		r.port.n.Errorf("%s: want %s %q, got %.600s", r, field, texts, r.whole.Raw)
	}
}

// result ends the test unless the reply has a result.
func (r reply) result() gjson.Result {
	r.port.n.Helper()
	if !r.hasResult() {
		r.port.n.Fatalf("%s: want a result, got %.600s", r, r.whole.Raw)
	}
	return r.whole.Get("result")
}

func (r reply) String() string {
	return fmt.Sprintf("%s %.300s at %s of %s", r.method, r.params, r.port.path, r.port.n.memory.nameOf(r.port.x))
}

// matches reports whether a text is the wanted one, in which "..." stands for any part.
func matches(wanted, text string) bool {
	if !strings.Contains(wanted, "...") {
		return wanted == text
	}
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(wanted), `\.\.\.`, ".*") + "$").MatchString(text)
}

var movingBlock = regexp.MustCompile(`latest|pending|safe|finalized`)

var lastingMethods = strings.Fields(`eth_getTransactionReceipt eth_getBlockReceipts eth_getLogs eth_call eth_getStorageAt eth_getCode
	eth_getTransactionCount debug_traceTransaction`)

// noted gives the memory a result that must last. A URL that names parties is left out, as it follows them to another chain id.
func (r reply) noted() reply {
	r.port.n.Helper()
	isOpenEnded := movingBlock.MatchString(r.params) ||
		r.method == "eth_getLogs" && !strings.Contains(r.params, "toBlock")
	namesParties := strings.HasPrefix(r.port.path, "/private/") && !strings.HasPrefix(r.port.path, statedb.GroupPrefix)
	if r.hasResult() && slices.Contains(lastingMethods, r.method) && !isOpenEnded && !namesParties && !r.port.n.isLife {
		r.port.n.remember(r.port.n.memory.nameOf(r.port.x), r.result().Raw, r.port.path, r.method, r.params)
	}
	return r
}

// receipt asks for the receipt of a transaction.
func (p port) receipt(tx common.Hash) reply {
	p.n.Helper()
	return p.ask("eth_getTransactionReceipt", `["%v"]`, tx)
}

func isOfFinalGroup(x *Node, receipt *wire.Receipt) bool {
	return x.Ledger.Registry.Standing(receipt.Group).IsFinalAfter(receipt.Block - 1)
}

// status asks for the state of a transaction that was sent.
func (p port) status(tx common.Hash) reply {
	p.n.Helper()
	return p.ask("quorumkit_transactionStatus", `["%v"]`, tx)
}

// statusInList is the field of a transaction's status among the receipts of its block.
func statusInList(tx common.Hash) string { return fmt.Sprintf(`#(transactionHash=="%v").status`, tx) }

func logsOfBlock(block uint64) string {
	return fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#[1]x"}]`, block)
}

func (n *network) wantText(got, want string) {
	n.Helper()
	if !matches(want, got) {
		n.Errorf("got %q, want %q", got, want)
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

func (n *network) value(x *Node, contract common.Address, slot uint64) common.Hash {
	n.Helper()
	value, err := x.servedStorage(contract, common.BytesToHash(word(slot)), x.Status().Block)
	if err != nil {
		n.Error(err)
	}
	return value
}

func (n *network) wantHeld(contract common.Address, executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		if _, err := x.servedStorage(contract, common.Hash{}, x.Block()); ledger.ReasonOf(err) != ledger.ReasonHeld {
			n.Errorf("got %v, want a hold", err)
		}
	}
}

func (n *network) wantContract(x *Node, address common.Address, state string, parties ...string) {
	n.Helper()
	contracts, err := x.Contracts(n.Context(), changes.Page{})
	i := slices.IndexFunc(contracts, func(c changes.ContractInfo) bool { return c.Address == address })
	if err != nil || i < 0 || contracts[i].State != state || !slices.Equal(contracts[i].Parties, parties) {
		n.Errorf("got %+v and %v, want %v to be %s with %v", contracts, err, address, state, parties)
	}
}

func (n *network) wantNoIncident(nodes ...*Node) {
	n.Helper()
	for _, x := range nodes {
		for _, incident := range x.Status().Incidents {
			n.Errorf("%s reports: %s", n.memory.nameOf(x), incident.Text)
		}
	}
}

// agree checks that executors have the same state of a contract, and returns its digest.
func (n *network) agree(contract common.Address, executors ...*Node) common.Hash {
	n.Helper()
	expected := n.digests(executors[0])[contract]
	for _, x := range executors {
		if digest := n.digests(x)[contract]; digest != expected || digest == (common.Hash{}) {
			n.Errorf("the digest is %v instead of %v", digest, expected)
		}
	}
	return expected
}

// digests returns the digests of all contracts of a node, each added up anew, too.
func (n *network) digests(x *Node) map[common.Address]common.Hash {
	n.Helper()
	found := map[common.Address]common.Hash{}
	now, done := x.Inspect()
	defer done()
	block := now.State.Block
	for contract := range now.Contracts {
		value := storedDigest(storedState(x.Store, block), contract)
		total, err := x.sumOfStoredValues(contract, block)
		n.must(err)
		if found[contract] = common.BytesToHash(value); total.Digest(contract) != found[contract] {
			n.Errorf("the digest of %v is not that of its state", contract)
		}
	}
	return found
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

func (n *network) receipt(x *Node, tx common.Hash) *wire.Receipt {
	n.Helper()
	receipt, err := x.servedReceipt(tx)
	if err != nil || receipt == nil {
		marker, chainErr := n.chain.Client().TransactionReceipt(context.Background(), tx)
		n.Fatalf("receipt %v, error %v; on the chain: %+v, error %v", receipt, err, marker, chainErr)
	}
	return receipt
}
