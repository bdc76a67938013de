package private

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/rpctest"
)

// A question is a request at the plain URL, or at the group's.
type question struct {
	atGroup        bool
	method, params string
}

// wantSameAcrossRepair has A serve the values 1 and 2 of a contract, and then fetch its chain again, as `node repair NODE chain consensus`
// does. The questions arrive just before geth has the old head again. Each must be refused, or get its earlier answer.
func wantSameAcrossRepair(t *testing.T, writesLost int, choose func(contract common.Address, write common.Hash, head uint64) []question) {
	c, a, _, _ := finalBoxes(t)
	blocks := []uint64{c.commit(c.all()...)}
	_, contract := c.private(a, 0, nil, box, "B")
	blocks = append(blocks, c.commit(c.all()...))
	var write common.Hash
	for _, value := range []uint64{1, 2} {
		write = c.set(a, 0, contract, 0, value, "B")
		blocks = append(blocks, c.commit(c.all()...))
	}
	head, behind := c.blockAt(blocks[3]), c.blockAt(blocks[3-writesLost])
	questions, path := choose(contract, write, head.NumberU64()), c.groupAt(a, ab).Path()
	socket := c.gethReplacing(`"safe"`, `"latest"`, `"finalized"`, `"latest"`) // as on bft
	askAll := func(waits bool) (answers []chan gjson.Result) {
		urls := OpenURLs(t, c.nodes["A"], socket, waits)
		for _, q := range questions {
			port, answer := urls(map[bool]string{false: "/", true: path}[q.atGroup]), make(chan gjson.Result, 1)
			go func() { answer <- port(q.method, q.params) }()
			answers = append(answers, answer)
		}
		return answers
	}
	var served []string
	for _, answer := range askAll(true) {
		first := <-answer
		if served = append(served, first.Get("result").Raw); first.Get("error").Exists() {
			t.Fatal("the scene is wrong:", first.Raw)
		}
	}

	c.beginRepair(behind)
	c.until("A refuses", func() bool {
		c.chain.Rollback()
		isRefused := true
		for _, answer := range askAll(false) {
			isRefused = (<-answer).Get("error.data.reason").Str == "syncing" && isRefused
		}
		return isRefused
	})

	answers := askAll(true)
	time.Sleep(200 * time.Millisecond) // so that the requests wait at the gate; the test also holds if they come later
	c.moveGethTo(head)
	brief := func(raw string) string {
		if list := gjson.Parse(raw); list.IsArray() {
			return fmt.Sprint(len(list.Array()), " logs")
		}
		return raw
	}
	for i, answer := range answers {
		if now := (<-answer).Get("result"); now.Exists() && now.Raw != served[i] {
			t.Errorf("%+v: was %s, and is %s", questions[i], brief(served[i]), brief(now.Raw))
		}
	}
	c.wait(c.nodes["A"], head.NumberU64())
	for i, answer := range askAll(true) {
		if now := <-answer; now.Get("result").Raw != served[i] {
			t.Fatal("the scene is wrong, as the chain is another:", now.Raw)
		}
	}
}

func TestLatestDoesNotGoBackAtTheEndOfAChainRepair(t *testing.T) {
	t.Parallel()
	for name, lost := range map[string]int{"old value": 1, "no contract": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantSameAcrossRepair(t, lost, func(contract common.Address, write common.Hash, head uint64) []question {
				return []question{
					{false, "eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x00"},"latest"]`, contract)},
					{true, "eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x00"},"latest"]`, contract)},
					{false, "eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, contract)},
					{false, "eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract)},
					{false, "eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x00"},"finalized"]`, contract)},
					{false, "eth_getStorageAt", fmt.Sprintf(`["%v","0x0","safe"]`, contract)},
					{true, "eth_getHeaderByNumber", `["finalized"]`},
					{false, "eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, write)},
					{true, "eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, write)},
					{false, "eth_getTransactionByHash", fmt.Sprintf(`["%v"]`, write)},
					{true, "eth_getTransactionByHash", fmt.Sprintf(`["%v"]`, write)},
					{false, "eth_getRawTransactionByHash", fmt.Sprintf(`["%v"]`, write)},
					{true, "eth_blockNumber", `[]`},
					{true, "eth_getHeaderByNumber", fmt.Sprintf(`["0x%x"]`, head)},
				}
			})
		})
	}
}

func TestLogsOfAFixedRangeStayAtTheEndOfAChainRepair(t *testing.T) {
	t.Parallel()
	wantSameAcrossRepair(t, 1, func(contract common.Address, _ common.Hash, head uint64) []question {
		named := fmt.Sprintf(`[{"address":"%v","fromBlock":"0x1","toBlock":"0x%x"}]`, contract, head)
		all := fmt.Sprintf(`[{"fromBlock":"0x1","toBlock":"0x%x"}]`, head)
		return []question{{false, "eth_getLogs", named}, {false, "eth_getLogs", all}, {true, "eth_getLogs", all}}
	})
}

// gethReplacing returns a socket of the test's geth at which some texts of the requests are replaced, each by the one after it.
func (n *network) gethReplacing(pairs ...string) string {
	return n.gethThrough(strings.NewReplacer(pairs...).Replace)
}

// gethThrough returns a socket of the test's geth whose requests pass through a function.
func (n *network) gethThrough(change func(request string) string) string {
	return n.proxyOfGeth(func(client, server net.Conn) {
		go io.Copy(client, server)
		for buffer := make([]byte, 1<<16); ; {
			size, err := client.Read(buffer)
			if err != nil {
				return
			}
			io.WriteString(server, change(string(buffer[:size])))
		}
	})
}

// proxyOfGeth returns a socket whose clients a function connects with the test's geth.
func (n *network) proxyOfGeth(connect func(client, server net.Conn)) string {
	path, listener := n.listen("other.ipc")
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("unix", n.geth)
			if err != nil {
				client.Close()
				continue
			}
			context.AfterFunc(n.Context(), func() { client.Close(); server.Close() })
			go connect(client, server)
		}
	}()
	return path
}

func (n *network) listen(name string) (string, net.Listener) {
	path := rpctest.SocketPath(n.T, name)
	listener, err := net.Listen("unix", path)
	if err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { listener.Close() })
	return path, listener
}

func tagsOnlyPair(t *testing.T) (*consortium, *Node) {
	c := newConsortium(newNetwork(t, ab...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	return c, c.nodes["A"]
}

// beginRepair restarts A with a geth that has only the blocks up to one.
func (c *consortium) beginRepair(behind *types.Block) *Node {
	for _, stop := range c.stops {
		stop()
	}
	lost := c.blocksFrom(behind.NumberU64()+1, c.nodes["A"].Block())
	c.moveGethTo(behind)
	c.startWith("A", c.stores["A"])
	c.until("A sees the short chain", func() bool { return c.nodes["A"].Status().Head == behind.NumberU64() })
	c.until("the pool is empty, as that of a repaired geth", func() bool {
		c.chain.Rollback()
		for _, b := range lost {
			for _, tx := range b.Transactions() {
				if found, _, _ := c.chain.Client().TransactionByHash(c.Context(), tx.Hash()); found != nil {
					return false
				}
			}
		}
		return true
	})
	return c.nodes["A"]
}

func (c *consortium) moveGethTo(b *types.Block) {
	c.until("geth is at the block", func() bool { c.chain.Rollback(); return c.chain.Fork(b.Hash()) == nil })
}

func TestSettledTransactionIsNotUnknownDuringRepairs(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"private-state", "chain"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			c, a := tagsOnlyPair(t)
			c.private(a, 0, nil, box, "B")
			behind := c.blockAt(c.commit(c.all()...))
			_, raw := c.signedCounter(a, ab)
			c.commit(c.all()...)
			params, paths := fmt.Sprintf(`["%v"]`, crypto.Keccak256Hash(raw)), []string{"/", c.groupAt(a, ab).Path()}
			if first := c.lenientPort(a)("quorumkit_transactionStatus", params); first.Get("result.state").Str != "included" {
				t.Fatal("the scene is wrong:", first.Raw)
			}
			if store == "chain" {
				a = c.beginRepair(behind)
			} else {
				c.stops["A"]()
				if err := os.RemoveAll(c.stores["A"]); err != nil {
					t.Fatal(err)
				}
				a = c.node("A", c.stores["A"]) // the rebuild has not got to the block yet
				defer a.Close()
			}
			urls := OpenURLs(t, a, c.geth, false)
			for _, path := range paths {
				if receipt := urls(path)("eth_getTransactionReceipt", params); receipt.Get("error.data.reason").Str != "syncing" {
					t.Fatal("the scene is wrong:", receipt.Raw)
				}
				if now := urls(path)("quorumkit_transactionStatus", params).Get("result.state"); now.Exists() && now.Str != "included" {
					t.Errorf("at %s the state was included, and is %s", path, now.Str)
				}
			}
		})
	}
}

func TestTraceOfAFailedCallIsRefusedDuringAChainRepair(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, reverting := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT), "B")
	behind := c.blockAt(c.commit(c.all()...))
	call, _ := c.private(a, 0, &reverting, []byte{1}, "B")
	withCall := c.blockAt(c.commit(c.all()...))
	c.commit(c.all()...)
	params := fmt.Sprintf(`["%v"]`, call)
	if first := c.lenientPort(a)("debug_traceTransaction", params); first.Get("result.failed").Raw != "true" {
		t.Fatal("the scene is wrong:", first.Raw)
	}
	a = c.beginRepair(behind)
	port, answer := OpenURLs(t, a, c.geth, true)("/"), make(chan gjson.Result, 1)
	go func() { answer <- port("debug_traceTransaction", params) }()
	time.Sleep(300 * time.Millisecond)
	c.moveGethTo(withCall) // the repair goes on, and is not at its end
	// The test's geth has no tracer, and says so. A real one has the marker by now, and traces it as a success.
	if now := <-answer; now.Get("error.data.reason").Str != "syncing" && now.Get("result.failed").Raw != "true" {
		t.Errorf("the trace of a failed private call is left to geth: %s", now.Raw)
	}
}

func TestNewFilterGivesNoOldEventsAfterAChainRepair(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	_, logging := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0), "B")
	behind := c.blockAt(c.commit(c.all()...))
	c.private(a, 0, &logging, []byte{1}, "B")
	head, group := c.blockAt(c.commit(c.all()...)), c.groupAt(a, ab).Path()
	query := fmt.Sprintf(`[{"address":"%v","fromBlock":"latest"}]`, logging)
	if served := c.lenientPort(a)("eth_getLogs", query); served.Get("result.#").Int() != 1 {
		t.Fatal("the scene is wrong:", served.Raw)
	}
	a = c.beginRepair(behind)
	urls, ids := OpenURLs(t, a, c.geth, true), map[string]string{}
	for _, path := range []string{"/", group} {
		ids[path] = urls(path)("eth_newFilter", query).Get("result").Str
	}
	c.moveGethTo(head)
	c.wait(a, head.NumberU64())
	for path, id := range ids {
		if count := urls(path)("eth_getFilterChanges", fmt.Sprintf(`["%s"]`, id)).Get("result.#").Int(); count > 0 {
			t.Errorf("at %s a filter from latest gives %d events as new that were served before it was made", path, count)
		}
	}
}

func TestLogsUpToLatestHaveWholeBlocks(t *testing.T) {
	t.Parallel()
	c, a := tagsOnlyPair(t)
	b, code := c.nodes["B"], creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0)
	_, logging := c.private(a, 0, nil, code, "B")
	public := crypto.CreateAddress(c.account(1), c.public(1, nil, code).Nonce())
	first := c.commit(c.all()...)
	c.stops["A"]()
	a = c.node("A", c.stores["A"]) // it restarts, so that the request waits at the gate for a moment
	port, answer := OpenURLs(t, a, c.geth, true)("/"), make(chan gjson.Result, 1)
	query := fmt.Sprintf(`[{"fromBlock":"0x%x","toBlock":"latest"}]`, first)
	go func() { answer <- port("eth_getLogs", query) }()
	time.Sleep(200 * time.Millisecond)
	c.private(b, 0, &logging, []byte{1}, "A")
	c.public(1, &public, nil)
	last := c.commit(b)
	c.start(a)
	early := <-answer
	c.wait(a, last)
	if later := port("eth_getLogs", query); later.Get("result.#").Int() != 2 {
		t.Fatal("the scene is wrong:", later.Raw)
	} else if early.Get("result.#").Int() == 1 {
		t.Errorf("block %d had the logs %s, and has %s", last, early.Get("result.#.logIndex").Raw, later.Get("result.#.logIndex").Raw)
	}
}
