package private

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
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
	socket := c.gethAsOnBFT()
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

	for _, stop := range c.stops {
		stop()
	}
	if err := c.chain.Fork(behind.Hash()); err != nil {
		t.Fatal(err)
	}
	c.startWith("A", c.stores["A"])
	c.until("A sees the short chain", func() bool { return c.nodes["A"].Status().Head == behind.NumberU64() })
	c.until("A refuses", func() bool {
		c.chain.Rollback() // a repaired geth has an empty pool
		isRefused := true
		for _, answer := range askAll(false) {
			isRefused = (<-answer).Get("error.data.reason").Str == "syncing" && isRefused
		}
		return isRefused
	})

	answers := askAll(true)
	time.Sleep(200 * time.Millisecond) // so that the requests wait at the gate; the test also holds if they come later
	c.until("geth has the same chain again", func() bool { c.chain.Rollback(); return c.chain.Fork(head.Hash()) == nil })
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

// gethAsOnBFT returns a socket of the test's geth at which "safe" and "finalized" are the latest block, as docs/reference/gas.md says.
func (n *network) gethAsOnBFT() string {
	path := rpctest.SocketPath(n.T, "bft.ipc")
	listener, err := net.Listen("unix", path)
	if err != nil {
		n.Fatal(err)
	}
	n.Cleanup(func() { listener.Close() })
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
			go io.Copy(client, server)
			go func() {
				for buffer := make([]byte, 1<<16); ; {
					size, err := client.Read(buffer)
					if err != nil {
						return
					}
					text := bytes.ReplaceAll(buffer[:size], []byte(`"safe"`), []byte(`"latest"`))
					server.Write(bytes.ReplaceAll(text, []byte(`"finalized"`), []byte(`"latest"`)))
				}
			}()
		}
	}()
	return path
}
