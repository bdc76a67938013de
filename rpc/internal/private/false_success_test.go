package private

import (
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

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
	for path, params := range map[string]string{"/": `["pending"]`, c.groupAt(a, ab).Path(): `[{"BlockNumber":"pending"}]`} {
		port, answer := OpenPort(t, a, c.geth, path), make(chan gjson.Result, 1)
		go func() { answer <- port("eth_getBlockReceipts", params) }()
		answers = append(answers, answer)
	}
	time.Sleep(300 * time.Millisecond)
	c.chain.Rollback()
	c.commit(c.all()...)
	plain, group := (<-answers[0]).Get(field).Str, (<-answers[1]).Get(field).Str
	c.publish(marker)
	c.commit(c.all()...)
	if status := c.statusAt(c.lenientPort(a), call); plain != "" || group != "" || status != "0x0" {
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
	port := c.lenientPort(a)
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
	if first := c.lenientPort(c.nodes["A"])("quorumkit_privateGroups", params); first.Get("result.0.sent").Int() != 1 {
		t.Fatal("the scene is wrong:", first.Raw)
	}
	c.stops["B"]()
	c.setComparison("A", "B", tm.ComparisonFailed)
	a = c.restore("A")
	c.wait(a, last)
	if now := c.lenientPort(a)("quorumkit_privateGroups", params).Get("result.0.sent"); now.Exists() && now.Int() != 1 {
		t.Errorf("the account had sent 1 transaction, and has sent %s while the group is paused", now.Raw)
	}
}

func TestTraceOfAFailureIsNoSuccess(t *testing.T) {
	t.Parallel()
	t.Run("a contract calls an address without code", func(t *testing.T) {
		t.Parallel()
		c, a := tagsOnlyPair(t)
		caller := program.New().Call(nil, common.Address{9, 9}, 0, 0, 0, 0, 0).Op(vm.POP).Sstore(0, 4).Bytes()
		_, contract := c.private(a, 0, nil, program.New().ReturnViaCodeCopy(caller).Bytes(), "B")
		c.commit(c.all()...)
		call, _ := c.private(a, 0, &contract, []byte{1}, "B")
		c.commit(c.all()...)
		port := c.lenientPort(a)
		if status := c.statusAt(port, call); status != "0x0" {
			t.Fatal("the scene is wrong:", status)
		}
		if trace := port("debug_traceTransaction", fmt.Sprintf(`["%v"]`, call)); trace.Get("result.failed").Raw == "false" {
			t.Error("the receipt has status 0, and the trace has failed: false")
		}
		if trace := port("debug_traceTransaction", fmt.Sprintf(`["%v",{"tracer":"callTracer"}]`, call)).Get("result"); trace.Exists() && !trace.Get("error").Exists() {
			t.Error("the receipt has status 0, and callTracer shows no error:", trace.Raw)
		}
		if trace := port("debug_traceTransaction", fmt.Sprintf(`["%v",{"tracer":"flatCallTracer"}]`, call)); !trace.Get("result.0.error").Exists() {
			t.Error("flatCallTracer shows no error:", trace.Raw)
		}
		if trace := port("debug_traceCall", fmt.Sprintf(`[{"to":"%v","data":"0x01"},"latest"]`, contract)); trace.Get("result.failed").Raw != "true" {
			t.Error("debug_traceCall shows no failure:", trace.Raw)
		}
	})
	t.Run("the block of a call that has failed without running", func(t *testing.T) {
		t.Parallel()
		c, a := tagsOnlyPair(t)
		c.private(a, 0, nil, box, "B")
		c.commit(c.all()...)
		// The creation before it fails, so the call finds no contract.
		_, contract := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, "B")
		g := c.groupAt(a, ab)
		sent := &wire.Transaction{Version: wire.Version4, From: c.account(0), To: &contract, Data: []byte{1}, Gas: 1e6, Parties: ab}
		text, _ := sent.Encode()
		name, err := a.Manager.Send(t.Context(), text, "A", []string{"B"}, true)
		if err != nil {
			t.Fatal(err)
		}
		key := a.Ledger.Registry.Standing(wire.PartiesHash(ab)).Key
		call := c.public(0, &wire.MarkerAddress, key.Tagged(name, wire.MarkerInput(name, sent.From, c.nonces[sent.From]))).Hash()
		block := c.commit(c.all()...)
		// The test's geth has no tracer, so its receipts stand in for the markers' traces.
		port := OpenPort(t, a, c.gethReplacing(`"debug_traceBlockByNumber"`, `"eth_getBlockReceipts"`, ",null]", "]"), g.Path())
		if status := c.statusAt(port, call); status != "0x0" {
			t.Fatal("the scene is wrong:", status)
		}
		trace := port("debug_traceBlockByNumber", fmt.Sprintf(`["0x%x"]`, block)).Get(fmt.Sprintf(`result.#(txHash=="%v")`, call))
		if trace.Get("result.failed").Raw == "false" {
			t.Error("the receipt has status 0, and the block's trace has", trace.Raw)
		}
	})
}
