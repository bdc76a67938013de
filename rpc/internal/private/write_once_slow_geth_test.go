package private

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm/program"
)

// Write once: a block or a payload arrives between a handler's check and the request to geth that gives the answer.

// askWhilePayloadReturns has A lose a payload, and returns its reply to a request. B gives the payload back while the request waits for
// geth's nth answer to a method, or at the gate.
func (c *consortium) askWhilePayloadReturns(lose func() *Node, path, method, params, slowMethod string, nth int32) reply {
	var asked atomic.Int32
	slow := c.newSlowGeth(func(request string) bool { return strings.Contains(request, slowMethod) && asked.Add(1) == nth })
	return slow.ask(c.portWith(lose(), PortOptions{Geth: slow.client, Patience: 2 * time.Second}).at(path), method, params, func() {
		c.deliver("B", "A")
		c.untilFree(c.nodes["A"])
	})
}

// A and B add D, and remove it again, each time with the chain id. A then loses an earlier payload, and rebuilds. It arrives while
// a request for a nonce from D's time is under way at the group's URL, and geth is slow.
func TestOldNonceWhenTheChainIDLeavesAndReturnsDuringAWait(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	lose := c.toLose(func() { c.relay(b, signed, ab) })
	c.change(c.nodes, "A", adding("D", contract))
	block := c.commit(c.all()...)
	c.change(c.nodes, "A", removing("D", contract))
	params, nonce := fmt.Sprintf(`["%v",{"blockHash":"%v"}]`, c.account(user), c.blockAt(block).Hash()), hexutil.EncodeUint64(g.FirstNonce+1)
	c.portOf(a).at(g.Path()).ask("eth_getTransactionCount", "%s", params).want("", nonce)
	// The second request for the header comes just before the group's gate.
	c.askWhilePayloadReturns(lose, g.Path(), "eth_getTransactionCount", params, "eth_getHeaderByHash", 2).want("", nonce)
}

// A and B add D, and the chain id moves. A then loses an earlier payload, and rebuilds. It arrives while a call without a recipient
// is under way at the group's URL, and geth is slow.
func TestCallRunsWithThePartiesOfALateChange(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	lose := c.toLose(func() { c.private(b, 0, &contract, write(0, 4), "A") })
	c.change(c.nodes, "A", adding("D", contract))
	params, id := fmt.Sprintf(`[{"data":"0x465f5260205ff3"},"%#x"]`, c.commit(c.all()...)), common.BigToHash(g.ChainID).Hex() // returns CHAINID
	c.portOf(a).at(g.Path()).ask("eth_call", "%s", params).want("", id)
	c.askWhilePayloadReturns(lose, g.Path(), "eth_call", params, "eth_getTransactionCount", 1).want("", id)
}

// askAsBlockArrives adds a block just before geth gets the first request with the method and a text, and returns A's reply. changes
// has pairs of texts to replace in geth's requests.
func (c *consortium) askAsBlockArrives(path, method, params, text string, changes ...string) reply {
	slow := c.newSlowGeth(func(request string) bool { return strings.Contains(request, method) && strings.Contains(request, text) }, changes...)
	port := c.portWith(c.nodes["A"], PortOptions{Geth: slow.client, Patience: 2 * time.Second})
	return slow.ask(port.at(path), method, params, func() { c.commit(c.all()...) })
}

// An application has seen a block at another node, and asks A about it just as it arrives there. Nobody cheats.
func TestStateAtABlockThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	for method, format := range map[string]string{"eth_getCode": `["%v","%#x"]`, "eth_call": `[{"to":"%v","data":"0x00"},"%#x"]`} {
		for _, url := range []string{"plain", "group"} {
			t.Run(method+" "+url, func(t *testing.T) {
				t.Parallel()
				c, a := startPair(t)
				c.private(a, 0, nil, box, "B")
				next := c.commit(c.all()...) + 1
				_, contract := c.private(c.nodes["B"], 0, nil, box, "A")
				path, params := map[string]string{"plain": "/", "group": c.groupAt(a, ab).Path()}[url], fmt.Sprintf(format, contract, next)
				want := map[string]string{"eth_getCode": hexutil.Encode(program.New().Op(boxCode...).Bytes()), "eth_call": common.Hash{}.Hex()}[method]
				c.askAsBlockArrives(path, method, params, fmt.Sprintf(`"%#x"]`, next)).want("", "error: header not found")
				c.portOf(a).at(path).ask(method, "%s", params).want("", want)
			})
		}
	}
}

// The same without a slow geth: the request waits at the gate for D's pause, and B's creation in the next block is late.
func TestStateAtABlockThatArrivesDuringAPause(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	c.private(a, 0, nil, box, "B")
	_, other := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	c.withholding("D", []string{"A"}, func() { c.set(d, 0, other, 0, 1, "A") })
	next := c.commit(c.all()...) + 1
	var contract common.Address
	c.withholding("B", []string{"A"}, func() { _, contract = c.private(b, 0, nil, box, "A") })
	params := fmt.Sprintf(`["%v","%#x"]`, contract, next)
	end := c.portWith(a, PortOptions{Patience: 2 * time.Second}).begin("eth_getCode", "%s", params)
	c.commit(c.all()...)
	c.deliver("D", "A")
	end().want("", "refused: held", "error: header not found")
	c.portOf(a).ask("eth_getCode", "%s", params).want("", "refused: held")
	c.deliver("B", "A")
	c.untilFree(a)
	c.portOf(a).ask("eth_getCode", "%s", params).want("", hexutil.Encode(program.New().Op(boxCode...).Bytes()))
}

// A client polls for the trace of a call that reverts. The test's geth has no tracer; a real one traces the marker as a success.
func TestTraceOfABlockThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	for method, want := range map[string]string{"debug_traceTransaction": "error: transaction not found", "debug_traceBlockByNumber": "error: header not found"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			c, a := startPair(t)
			_, contract := c.private(a, 0, nil, reverting, "B")
			next := c.commit(c.all()...) + 1
			call, _ := c.private(a, 0, &contract, []byte{1}, "B")
			params := fmt.Sprintf(`["%v"]`, call)
			if method == "debug_traceBlockByNumber" {
				params = fmt.Sprintf(`["%#x"]`, next)
			}
			// In the tracer's place geth gives the marker's receipts, which show that it has the block, and what it knows of it.
			instead := []string{"debug_traceTransaction", "eth_getTransactionReceipt", "debug_traceBlockByNumber", "eth_getBlockReceipts"}
			c.askAsBlockArrives(c.groupAt(a, ab).Path(), method, params, "", instead...).want("", want)
			c.portOf(a).receipt(call).want("status", "0x0")
		})
	}
}

// A's marker does nothing, as the transaction's nonce is too high. Its block arrives while the application polls for the state.
func TestTransactionThatDidNotRunIsNotIncluded(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	o, g := c.newOutbox(), c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 4))
	marker := o.markerOf(g, raw)
	marker.Alias.Nonce++
	o.send(marker)
	slow := c.newSlowGeth(func(request string) bool {
		return strings.Contains(request, "eth_getTransactionByHash") && strings.Contains(request, marker.Signed.Hash().Hex())
	})
	port := lastingOutbox{c, slow.client, o.directory}.port(a).at(g.Path())
	slow.ask(port, "quorumkit_transactionStatus", fmt.Sprintf(`["%v"]`, hash), func() { c.commit(c.all()...) }).want("state", "pending")
	c.wantValue(contract, 0, 0, a)
	port = c.portWith(a, PortOptions{Outbox: o.open(), Sends: true}).at(g.Path())
	c.until("the transaction is dropped", func() bool { return port.status(hash).result().Get("state").Str == "dropped" })
}

func TestMethodForPublicStateRefusesAContractThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	c.private(a, 0, nil, box, "B")
	next := c.commit(c.all()...) + 1
	_, contract := c.private(c.nodes["B"], 0, nil, box, "A")
	params := fmt.Sprintf(`[{"blockStateCalls":[{"calls":[{"to":"%v"}]}]},"%#x"]`, contract, next)
	c.askAsBlockArrives("/", "eth_simulateV1", params, "").want("", "error: ...is a private contract...")
}
