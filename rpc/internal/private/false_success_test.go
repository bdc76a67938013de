package private

import (
	"fmt"
	"math/big"
	"os"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// OpenURLsWith is OpenURLs with an outbox of the test's. It is set by gate_test.go.
var OpenURLsWith func(t *testing.T, x *Node, client *geth.Client, box *outbox.Outbox) func(path string) Port

// A's marker for a signed transaction is dropped. The application sends the same transaction at B, where it runs.
func TestSettledTransactionIsNotDroppedAgain(t *testing.T) {
	t.Parallel()
	for _, accident := range []string{"private-state", "chain", "restore"} {
		t.Run(accident, func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			c.commit(c.all()...)
			c.backUp("A")
			a = c.nodes["A"]
			c.commit(c.all()...)
			g, client, directory := c.groupAt(a, ab), geth.NewClient(c.geth), t.TempDir()
			raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
			open := func() *outbox.Outbox {
				box, err := outbox.Open(client, outbox.Settings{Directory: directory})
				if err != nil {
					t.Fatal(err)
				}
				return box
			}

			// As privateURL.relay does. Another transaction of the marker's account then takes its nonce.
			box, nonce := open(), c.nonces[c.account(2)]
			data, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(2), Nonce: nonce, Signed: raw}, "", ab)
			if err != nil {
				t.Fatal(err)
			}
			marker, to := c.sign(2, &wire.MarkerAddress, data), c.account(1)
			rival := types.MustSignNewTx(c.keys[2], types.LatestSigner(c.config), &types.DynamicFeeTx{
				ChainID: c.config.ChainID, Nonce: nonce, To: &to, Gas: 100_000, GasFeeCap: big.NewInt(2e11), GasTipCap: big.NewInt(2e9),
			})
			alias := &outbox.Alias{Hash: hash, ChainID: g.ChainID.Uint64(), From: c.account(3), Nonce: g.FirstNonce}
			for _, draft := range []*outbox.Draft{{Signed: marker, Alias: alias}, {Signed: rival}} {
				if _, err := box.Send(t.Context(), draft); err != nil {
					t.Fatal(err)
				}
			}
			behind := c.blockAt(c.commit(c.all()...))
			params, paths := fmt.Sprintf(`["%v"]`, hash), []string{"/", g.Path()}
			port := OpenURLsWith(t, a, client, box)("/")
			c.until("A has dropped its marker", func() bool {
				return port("quorumkit_transactionStatus", params).Get("result.state").Str == "dropped"
			})
			box.Start(t.Context(), func() bool { return false })() // a clean stop writes the file

			c.relay(c.nodes["B"], raw, ab)
			last := c.commit(c.all()...)
			port = OpenURLsWith(t, a, client, open())("/")
			if status, state := c.statusAt(port, hash), port("quorumkit_transactionStatus", params); status != "0x1" || state.Get("result.state").Str != "included" {
				t.Fatal("the scene is wrong:", status, state.Raw)
			}

			switch accident {
			case "private-state":
				c.stops["A"]()
				if err := os.RemoveAll(c.stores["A"]); err != nil {
					t.Fatal(err)
				}
				a = c.node("A", c.stores["A"]) // the rebuild has not got to the block yet
				defer a.Close()
			case "chain":
				a = c.beginRepair(behind)
			case "restore": // of the payloads and the state, while B is away
				c.stops["B"]()
				c.setComparison("A", "B", tm.ComparisonFailed)
				a, paths = c.restore("A"), paths[1:]
				c.wait(a, last)
			}
			urls := OpenURLsWith(t, a, client, open())
			for _, path := range paths {
				if other := urls(path)("quorumkit_transactionStatus", fmt.Sprintf(`["%v"]`, common.Hash{1})); !other.Get("error.data.reason").Exists() {
					t.Fatal("the scene is wrong:", other.Raw)
				}
				if now := urls(path)("quorumkit_transactionStatus", params).Get("result.state"); now.Exists() && now.Str != "included" {
					t.Errorf("at %s the state was included, and is %s", path, now.Str)
				}
				for _, method := range []string{"eth_getTransactionReceipt", "eth_getTransactionByHash"} {
					if now := urls(path)(method, params); now.Get("result").Raw == "null" {
						t.Errorf("at %s %s is null, and not refused", path, method)
					}
				}
			}
		})
	}
}

func TestTraceOfLatestShowsNoMarkerOfTheGroup(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	b := c.nodes["B"]
	_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
	c.commit(c.all()...)
	c.commit(c.all()...)
	path := c.groupAt(a, ab).Path()
	c.stops["A"]()
	a = c.node("A", c.stores["A"]) // it restarts, so that the request waits at the gate for a moment
	// The test's geth has no tracer, so it answers with the header of the block that it would trace.
	socket := c.gethReplacing(`"debug_traceBlockByNumber"`, `"eth_getBlockByNumber"`, ",null]", ",false]", `["latest"]`, `["latest",false]`)
	port, answer := OpenPort(t, a, socket, path), make(chan gjson.Result, 1)
	go func() { answer <- port("debug_traceBlockByNumber", `["latest"]`) }()
	time.Sleep(200 * time.Millisecond)
	c.private(b, 0, &reverting, []byte{1}, "A")
	last := c.commit(b)
	c.start(a)
	if got := <-answer; got.Get("result.number").Str == hexutil.EncodeUint64(last) {
		t.Errorf("block %d has a failed call of the group, and geth traces it alone, as a marker that succeeds", last)
	}
}

// The proposer of the next block lacks the marker, which gets into the block after.
func TestPendingReceiptsShowNoSuccessOfAFailingCall(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
	c.commit(c.all()...)
	call, _ := c.private(a, 0, &reverting, []byte{1}, "B")
	marker, _, _ := c.chain.Client().TransactionByHash(t.Context(), call)
	field, public := fmt.Sprintf(`result.#(transactionHash=="%v").status`, call), OpenPort(t, a, c.geth, "/public")
	c.until("the pending block has the marker", func() bool { return public("eth_getBlockReceipts", `["pending"]`).Get(field).Exists() })
	var answers []chan gjson.Result
	for _, path := range []string{"/", c.groupAt(a, ab).Path()} {
		port, answer := OpenPort(t, a, c.geth, path), make(chan gjson.Result, 1)
		go func() { answer <- port("eth_getBlockReceipts", `["pending"]`) }()
		answers = append(answers, answer)
	}
	time.Sleep(300 * time.Millisecond)
	c.chain.Rollback()
	c.commit(c.all()...)
	plain, group := (<-answers[0]).Get(field).Str, (<-answers[1]).Get(field).Str
	c.publish(marker)
	c.commit(c.all()...)
	if status := c.statusAt(c.portOf(a), call); plain != "" || group != "" || status != "0x0" {
		t.Errorf("the pending block shows %q and %q, and the receipt %q", plain, group, status)
	}
}

func TestTraceOfAVoidedCallIsNoSuccess(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	marker := c.withheldWrite(c.contracts[1])
	c.commit(c.all()...)
	c.edit("D", hasLeft, a, b)
	c.void(a, b)
	c.untilFree(a, b)
	port := c.portOf(a)
	if status := c.statusAt(port, marker); status != "0x0" {
		t.Fatal("the scene is wrong:", status)
	}
	if trace := port("debug_traceTransaction", fmt.Sprintf(`["%v"]`, marker)); trace.Get("result.failed").Raw == "false" {
		t.Error("the receipt has status 0, and the trace is", trace.Get("result").Raw)
	}
}

func TestCountOfSignedTransactionsDoesNotGoBack(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.backUp("A")
	c.commit(c.all()...)
	c.signedCounter(c.nodes["B"], ab)
	last, params := c.commit(c.all()...), fmt.Sprintf(`["%v"]`, c.account(3))
	if first := c.portOf(c.nodes["A"])("quorumkit_privateGroups", params); first.Get("result.0.sent").Int() != 1 {
		t.Fatal("the scene is wrong:", first.Raw)
	}
	c.stops["B"]()
	c.setComparison("A", "B", tm.ComparisonFailed)
	a = c.restore("A")
	c.wait(a, last)
	if now := c.portOf(a)("quorumkit_privateGroups", params).Get("result.0.sent"); now.Exists() && now.Int() != 1 {
		t.Errorf("the account had sent 1 transaction, and has sent %s while the group is paused", now.Raw)
	}
}
