package private

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/geth"
)

// A and B add D, and the chain id moves. A then loses an earlier payload, and rebuilds. It arrives while requests wait at the group's URL.
func TestRequestThatWaitsForAPauseSeesTheMovedGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, logging := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0), "B")
	_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	lose := c.toLose(func() { c.private(b, 0, &logging, []byte{1}, "A") })
	c.change(c.nodes, "A", adding("D", inOrder(logging, reverting)...))
	c.commit(c.all()...)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &logging, []byte{1})
	c.relay(b, signed, abd)
	failing, _ := c.private(b, 0, &reverting, []byte{1}, abd...)
	block := c.commit(c.all()...)
	questions := [][3]string{
		{"eth_getBlockReceipts", fmt.Sprintf(`["%#x"]`, block), fmt.Sprintf(`result.#(transactionHash=="%v").status`, failing)},
		{"eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#[1]x"}]`, block), "result.#"},
		{"eth_getTransactionCount", fmt.Sprintf(`["%v","latest"]`, c.account(3)), "result"},
	}
	var served []string
	for _, q := range questions {
		served = append(served, OpenPort(t, a, c.geth, g.Path())(q[0], q[1]).Get(q[2]).String())
	}
	if served[0] != "0x0" || served[1] != "1" || served[2] != fmt.Sprintf("%#x", g.FirstNonce+1) {
		t.Fatal("the scene is wrong:", served)
	}
	var answers []chan string
	c.withholding("B", []string{"A"}, func() {
		lose("A")
		a = c.nodes["A"]
		for _, q := range questions {
			if now := OpenURLs(t, a, c.geth, false)(g.Path())(q[0], q[1]); now.Get("error.data.reason").Str != "held" {
				t.Fatal("the scene is wrong:", now.Raw)
			}
			port, answer := OpenPort(t, a, c.geth, g.Path()), make(chan string, 1)
			go func() { answer <- port(q[0], q[1]).Get(q[2]).String() }()
			answers = append(answers, answer)
		}
		time.Sleep(300 * time.Millisecond)
	})
	c.deliver("B", "A")
	for i, q := range questions {
		if now := <-answers[i]; now != "" && now != served[i] {
			t.Errorf("%s: %s was %s, and is %s", q[0], q[2], served[i], now)
		}
	}
	c.untilFree(a)
	c.wantNoAlarm(a)
}

// A's marker is dropped, and the transaction runs with B's. A change then brings the group another chain id, and A loses B's payload.
func TestRetriedTransactionKeepsItsStateAfterAnotherChainID(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	_, wider := c.private(a, 0, nil, box, abd...)
	c.commit(c.all()...)
	o, g := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	o.dropMarker(g, raw)
	lose := c.toLose(func() { c.relay(c.nodes["B"], raw, ab) })
	c.change(c.nodes, "A", withChainID(removing("D", wider)))
	c.commit(c.all()...)
	params, paths := fmt.Sprintf(`["%v"]`, hash), []string{"/", c.groupAt(a, ab).Path()}
	for _, path := range paths {
		state := o.ports(a)(path)("quorumkit_transactionStatus", params)
		if receipt := c.receiptText("A", path, hash); path == g.Path() || !strings.HasPrefix(receipt, "0x1 ") || state.Get("result.state").Str != "included" {
			t.Fatal("the scene is wrong:", receipt, state.Raw)
		}
	}
	c.withholding("B", []string{"A"}, func() {
		lose("A")
		if a = c.nodes["A"]; len(a.CurrentHolds()) != 1 {
			t.Fatal("the scene is wrong:", a.Status().Held)
		}
		for _, path := range paths {
			if now := o.ports(a)(path)("quorumkit_transactionStatus", params); now.Get("result.state").Str == "dropped" {
				t.Errorf("at %s the state was included, and is %s", path, now.Get("result").Raw)
			}
		}
		if now := o.ports(a)(paths[1])("eth_getTransactionReceipt", params); !now.Get("error.data.reason").Exists() {
			t.Error("the receipt had status 1, and the paused group's URL says", now.Raw)
		}
	})
}

// A loses a contract's creation, and rebuilds. It arrives while a request for the contract's nonce waits at the group's URL.
func TestNonceOfAContractThatArrivesWhileTheRequestWaits(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	var contract common.Address
	lose := c.toLose(func() { _, contract = c.private(c.nodes["B"], 0, nil, box, "A") })
	path, params := c.groupAt(a, ab).Path(), fmt.Sprintf(`["%v","latest"]`, contract)
	served := OpenPort(t, a, c.geth, path)("eth_getTransactionCount", params).Get("result").Str
	if served != "0x1" {
		t.Fatal("the scene is wrong:", served)
	}
	answer := make(chan string, 1)
	c.withholding("B", []string{"A"}, func() {
		lose("A")
		a = c.nodes["A"]
		if now := OpenURLs(t, a, c.geth, false)(path)("eth_getTransactionCount", params); now.Get("error.data.reason").Str != "held" {
			t.Fatal("the scene is wrong:", now.Raw)
		}
		port := OpenPort(t, a, c.geth, path)
		go func() { answer <- port("eth_getTransactionCount", params).Get("result").Str }()
		time.Sleep(300 * time.Millisecond)
	})
	c.deliver("B", "A")
	if now := <-answer; now != "" && now != served {
		t.Errorf("the contract's nonce was %s, and is %s", served, now)
	}
}

// askWhilePayloadReturns has A lose a payload, and returns its answer to a request, or "" for a refusal. B gives the payload back while
// the request waits for geth's nth answer to a method.
func (c *consortium) askWhilePayloadReturns(lose func(...string), path, method, params, slowMethod string, nth int32) string {
	answer, isAsking, goOn := make(chan string, 1), make(chan struct{}), make(chan struct{})
	var asked atomic.Int32
	slow := c.gethThrough(func(request string) string {
		if strings.Contains(request, slowMethod) && asked.Add(1) == nth {
			close(isAsking)
			<-goOn
		}
		return request
	})
	c.withholding("B", []string{"A"}, func() {
		lose("A")
		port := OpenPort(c.T, c.nodes["A"], slow, path)
		go func() { answer <- port(method, params).Get("result").Str }()
		select {
		case <-isAsking:
		case now := <-answer:
			answer <- now
		}
	})
	c.deliver("B", "A")
	c.untilFree(c.nodes["A"])
	close(goOn)
	return <-answer
}

// A and B add D, and remove it again, each time with the chain id. A then loses an earlier payload, and rebuilds. It arrives while
// a request for a nonce from D's time is under way at the group's URL, and geth is slow.
func TestOldNonceWhenTheChainIDLeavesAndReturnsDuringAWait(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 4))
	lose := c.toLose(func() { c.relay(b, signed, ab) })
	c.change(c.nodes, "A", adding("D", contract))
	block := c.commit(c.all()...)
	c.change(c.nodes, "A", removing("D", contract))
	c.commit(c.all()...)
	params := fmt.Sprintf(`["%v",{"blockHash":"%v"}]`, c.account(3), c.blockAt(block).Hash())
	served := OpenPort(t, a, c.geth, g.Path())("eth_getTransactionCount", params).Get("result").Str
	if served != fmt.Sprintf("%#x", g.FirstNonce+1) || c.groupAt(a, ab).Path() != g.Path() {
		t.Fatal("the scene is wrong:", served)
	}
	// The second request for the header comes just before the group's gate.
	if now := c.askWhilePayloadReturns(lose, g.Path(), "eth_getTransactionCount", params, "eth_getHeaderByHash", 2); now != "" && now != served {
		t.Errorf("the nonce at block %d was %s, and is %s", block, served, now)
	}
}

// A and B add D, and the chain id moves. A then loses an earlier payload, and rebuilds. It arrives while a call without a recipient
// is under way at the group's URL, and geth is slow.
func TestCallRunsWithThePartiesOfALateChange(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	lose := c.toLose(func() { c.private(b, 0, &contract, write(0, 4), "A") })
	c.change(c.nodes, "A", adding("D", contract))
	block := c.commit(c.all()...)
	params := fmt.Sprintf(`[{"data":"0x465f5260205ff3"},"%#x"]`, block) // returns CHAINID
	served := OpenPort(t, a, c.geth, g.Path())("eth_call", params).Get("result").Str
	if served != common.BigToHash(g.ChainID).Hex() {
		t.Fatal("the scene is wrong:", served)
	}
	if now := c.askWhilePayloadReturns(lose, g.Path(), "eth_call", params, "eth_getTransactionCount", 1); now != "" && now != served {
		t.Errorf("the call at block %d gave %s, and gives %s", block, served, now)
	}
}
