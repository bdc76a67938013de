package private

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
)

// geth can get a block between a handler's check and the request that gives the answer.

// askAsBlockArrives adds a block just before geth gets the first request with two texts, and returns the port's answer. changes
// has pairs of texts to replace in geth's requests.
func (c *consortium) askAsBlockArrives(ask func(socket string) func() gjson.Result, method, text string, changes ...string) gjson.Result {
	answer, isAsking, goOn := make(chan gjson.Result, 1), make(chan struct{}), make(chan struct{})
	pause := sync.OnceFunc(func() { close(isAsking); <-goOn })
	request := ask(c.gethThrough(func(request string) string {
		if strings.Contains(request, method) && strings.Contains(strings.ToLower(request), strings.ToLower(text)) {
			pause()
		}
		return strings.NewReplacer(changes...).Replace(request)
	}))
	go func() { answer <- request() }()
	select {
	case <-isAsking:
	case now := <-answer:
		answer <- now
	}
	c.commit(c.all()...)
	close(goOn)
	return <-answer
}

func (c *consortium) asking(path, method, params string) func(string) func() gjson.Result {
	return func(socket string) func() gjson.Result {
		port := OpenPort(c.T, c.nodes["A"], socket, path)
		return func() gjson.Result { return port(method, params) }
	}
}

// An application has seen a block at another node, and asks A about it just as it arrives there. Nobody cheats.
func TestStateAtABlockThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	for method, format := range map[string]string{"eth_getCode": `["%v","%#x"]`, "eth_call": `[{"to":"%v","data":"0x00"},"%#x"]`} {
		for _, url := range []string{"plain", "group"} {
			t.Run(method+" "+url, func(t *testing.T) {
				t.Parallel()
				c, a := tagsOnlyPair(t)
				c.private(a, 0, nil, box, "B")
				next := c.commit(c.all()...) + 1
				_, contract := c.private(c.nodes["B"], 0, nil, box, "A")
				path, params := map[string]string{"plain": "/", "group": c.groupAt(a, ab).Path()}[url], fmt.Sprintf(format, contract, next)
				first := c.askAsBlockArrives(c.asking(path, method, params), method, fmt.Sprintf(`"%#x"]`, next))
				later := OpenPort(t, a, c.geth, path)(method, params)
				if len(later.Get("result").Str) <= 2 {
					t.Fatal("the scene is wrong:", later.Raw)
				} else if first.Get("result").Exists() && first.Get("result").Raw != later.Get("result").Raw {
					t.Errorf("at block %d the answer was %s, and is %s", next, first.Get("result").Raw, later.Get("result").Raw)
				}
			})
		}
	}
}

// The same without a slow geth: the request waits at the gate for D's pause, and B's creation in the next block is late.
func TestStateAtABlockThatArrivesDuringAPause(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	c.private(a, 0, nil, box, "B")
	_, other := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	port, answer := c.lenientPort(a), make(chan gjson.Result, 1)
	var params string
	var first gjson.Result
	c.withholding("B", []string{"A"}, func() {
		c.withholding("D", []string{"A"}, func() {
			c.set(d, 0, other, 0, 1, "A")
			next := c.commit(c.all()...) + 1
			var contract common.Address
			_, contract = c.private(b, 0, nil, box, "A")
			params = fmt.Sprintf(`["%v","%#x"]`, contract, next)
			go func() { answer <- port("eth_getCode", params) }()
			time.Sleep(300 * time.Millisecond)
			c.commit(c.all()...)
		})
		c.deliver("D", "A")
		select {
		case first = <-answer:
		case <-time.After(5 * time.Second): // it may wait for B's payload
		}
		if now := OpenURLs(t, a, c.geth, false)("/")("eth_getCode", params); now.Get("error.data.reason").Str != "held" {
			t.Fatal("the scene is wrong:", now.Raw)
		}
	})
	c.deliver("B", "A")
	c.untilFree(a)
	if later := port("eth_getCode", params); len(later.Get("result").Str) <= 2 {
		t.Fatal("the scene is wrong:", later.Raw)
	} else if first.Get("result").Exists() && first.Get("result").Raw != later.Get("result").Raw {
		t.Errorf("the code at %s was %s while its group was paused, and is %s", params, first.Get("result").Raw, later.Get("result").Raw)
	}
}

// A client polls for the trace of a call that reverts. The test's geth has no tracer; a real one traces the marker as a success.
func TestTraceOfABlockThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"debug_traceTransaction", "debug_traceBlockByNumber"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
			next := c.commit(c.all()...) + 1
			call, _ := c.private(a, 0, &reverting, []byte{1}, "B")
			path, params := c.groupAt(a, ab).Path(), fmt.Sprintf(`["%v"]`, call)
			// In the tracer's place geth gives the marker's receipts, which show that it has the block, and what it knows of it.
			instead := []string{"debug_traceTransaction", "eth_getTransactionReceipt", "debug_traceBlockByNumber", "eth_getBlockReceipts"}
			if method == "debug_traceBlockByNumber" {
				params = fmt.Sprintf(`["%#x"]`, next)
			}
			now := c.askAsBlockArrives(c.asking(path, method, params), method, "", instead...)
			if status := c.statusAt(c.lenientPort(a), call); status != "0x0" {
				t.Fatal("the scene is wrong:", status)
			}
			if now.Get("result.status").Str == "0x1" || now.Get("result.0.status").Str == "0x1" {
				t.Error("the private call has failed, and the client gets geth's answer about its successful marker")
			}
		})
	}
}

// A's marker does nothing, as the transaction's nonce is too high. Its block arrives while the application polls for the state.
func TestTransactionThatDidNotRunIsNotIncluded(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	o, g := lastingOutbox{c, geth.NewClient(c.geth), t.TempDir()}, c.groupAt(a, ab)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce+1, &contract, write(0, 4))
	marker := o.markerOf(g, raw)
	marker.Alias.Nonce++
	o.send(marker)
	params := fmt.Sprintf(`["%v"]`, hash)
	var port Port
	first := c.askAsBlockArrives(func(socket string) func() gjson.Result {
		port = lastingOutbox{c, geth.NewClient(socket), o.directory}.ports(a)(g.Path())
		return func() gjson.Result { return port("quorumkit_transactionStatus", params) }
	}, "eth_getTransactionByHash", marker.Signed.Hash().Hex())
	c.wantValue(contract, 0, 0, a)
	var later gjson.Result
	port = OpenURLsWith(t, a, o.client, o.open(), true)(g.Path())
	c.until("the transaction is dropped", func() bool {
		later = port("quorumkit_transactionStatus", params)
		return later.Get("result.state").Str == "dropped"
	})
	if first.Get("result.state").Str == "included" {
		t.Errorf("the state was %s, and is %s", first.Get("result").Raw, later.Get("result").Raw)
	}
}

func TestMethodForPublicStateRefusesAContractThatArrivesDuringTheRequest(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	c.private(a, 0, nil, box, "B")
	next := c.commit(c.all()...) + 1
	_, contract := c.private(c.nodes["B"], 0, nil, box, "A")
	params := fmt.Sprintf(`[{"blockStateCalls":[{"calls":[{"to":"%v"}]}]},"%#x"]`, contract, next)
	if got := c.askAsBlockArrives(c.asking("/", "eth_simulateV1", params), "eth_simulateV1", ""); !strings.Contains(got.Raw, "is a private contract") {
		t.Error(got.Raw)
	}
}
