package private

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// Write once: the chain is shorter than before, or another one.

// A question is a request at the plain URL, or at the group's.
type question struct {
	atGroup        bool
	method, params string
}

// wantSameAcrossRepair has A serve the values 1 and 2 of a contract, and then fetch its chain again, as `node repair NODE chain consensus`
// does. The questions arrive just before geth has the old head again. Each must get its earlier answer, or be refused.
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
	questions, paths := choose(contract, write, head.NumberU64()), map[bool]string{false: "/", true: c.groupAt(a, ab).Path()}
	client := c.gethReplacing(`"safe"`, `"latest"`, `"finalized"`, `"latest"`) // as on bft
	var served []string
	for _, q := range questions {
		served = append(served, c.portWith(a, PortOptions{Geth: client}).at(paths[q.atGroup]).ask(q.method, "%s", q.params).result().String())
	}

	a = c.beginRepair(behind)
	sudden, patient := c.portWith(a, PortOptions{Geth: client}), c.portWith(a, PortOptions{Geth: client, Patience: rpctest.Patience})
	var ends []func() reply
	for _, q := range questions {
		sudden.at(paths[q.atGroup]).atOnce().ask(q.method, "%s", q.params).want("", "refused: syncing")
		ends = append(ends, patient.at(paths[q.atGroup]).begin(q.method, "%s", q.params))
	}
	c.moveGethTo(head)
	for i, q := range questions {
		ends[i]().want("", served[i], "refused: syncing", stillIndexing)
		sudden.at(paths[q.atGroup]).ask(q.method, "%s", q.params).want("", served[i])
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
			c, a := startPair(t)
			c.private(a, 0, nil, box, "B")
			behind := c.blockAt(c.commit(c.all()...))
			_, raw := c.signedCounter(a, ab)
			c.commit(c.all()...)
			hash, paths := crypto.Keccak256Hash(raw), []string{"/", c.groupAt(a, ab).Path()}
			c.portOf(a).status(hash).want("state", "included")
			if store == "chain" {
				a = c.beginRepair(behind)
			} else {
				a = c.beginRebuild("A")
			}
			for _, path := range paths {
				port := c.portOf(a).at(path).atOnce()
				port.receipt(hash).want("", "refused: syncing")
				port.status(hash).want("state", "refused: syncing")
			}
		})
	}
}

// The test's geth has no tracer, and would say so. A real one would trace the marker as a success.
func TestTraceOfAFailedCallIsRefusedDuringAChainRepair(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, reverting, "B")
	behind := c.blockAt(c.commit(c.all()...))
	call, _ := c.private(a, 0, &contract, []byte{1}, "B")
	withCall := c.blockAt(c.commit(c.all()...))
	c.commit(c.all()...)
	c.portOf(a).ask("debug_traceTransaction", `["%v"]`, call).want("failed", "true")
	end := c.portWith(c.beginRepair(behind), PortOptions{Patience: 2 * time.Second}).begin("debug_traceTransaction", `["%v"]`, call)
	c.moveGethTo(withCall) // the repair goes on, and is not at its end
	end().want("", "refused: syncing")
}

func TestNewFilterGivesNoOldEventsAfterAChainRepair(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, logging, "B")
	behind := c.blockAt(c.commit(c.all()...))
	c.private(a, 0, &contract, []byte{1}, "B")
	head, group := c.blockAt(c.commit(c.all()...)), c.groupAt(a, ab).Path()
	query := fmt.Sprintf(`[{"address":"%v","fromBlock":"latest"}]`, contract)
	c.portOf(a).ask("eth_getLogs", "%s", query).want("#", "1")
	port := c.patientPortOf(c.beginRepair(behind))
	ends := map[string]func() reply{}
	for _, path := range []string{"/", group} {
		ends[path] = port.at(path).begin("eth_newFilter", "%s", query)
	}
	c.moveGethTo(head)
	for path, end := range ends {
		port.at(path).ask("eth_getFilterChanges", `[%s]`, end().result().Raw).want("#", "0")
	}
}

// A is paused when the others restore the network, and repairs its chain. geth passes the block of the hold between the executor's
// question for the height and its visit to that block.
func TestHoldIsNotRevisitedOnAReplacedChain(t *testing.T) {
	t.Parallel()
	for _, scene := range []string{"control", "the hold is before the tip", "the hold is at the tip"} {
		t.Run(scene, func(t *testing.T) {
			t.Parallel()
			c, a := startPair(t)
			_, contract := c.private(a, 0, nil, box, "B")
			saved := c.commit(c.all()...)
			c.set(a, 0, contract, 1, 11, "B") // is lost with the chain
			c.commit(c.all()...)
			c.withholding("B", []string{"A"}, func() { c.set(c.nodes["B"], 1, contract, 2, 5, "A") })
			hold := c.commit(c.all()...)
			if scene != "the hold is at the tip" {
				c.commit(c.all()...)
			}
			c.wantHeld(contract, a)
			c.takeAway("A")
			c.goBack(saved)
			grow := sync.OnceFunc(func() {
				for range 4 {
					c.commit(c.nodes["B"])
				}
			})
			if scene == "control" {
				grow()
			}
			asked, grown := make(chan struct{}), make(chan struct{})
			slow := sync.OnceFunc(func() { close(asked); <-grown })
			socket := c.gethThrough(func(request string) string {
				if strings.Contains(request, "debug_getRawBlock") {
					slow()
				}
				return request
			})
			a = c.nodeAt(socket, "A", c.stores["A"])
			c.start(a)
			select {
			case <-asked:
			case <-time.After(time.Second): // an executor that waits for the tip asks for no block
			}
			grow()
			close(grown)
			c.commit(a, c.nodes["B"])
			c.portOf(a).ask("eth_getStorageAt", `["%v","0x1","%#x"]`, contract, hold).want("", common.Hash{}.Hex())
		})
	}
}

func TestRestoredNodeUndoesBlocksAfterTheBackupsChain(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
		store := t.TempDir()
		a := n.node("A", store)
		stop := n.start(a)
		_, contract := n.private(a, 0, nil, box)
		n.commit(a)
		n.set(a, 0, contract, 1, 2)
		number := n.commit(a)
		last := a.Head.Hash
		n.set(a, 0, contract, 1, 3)
		n.commit(a)
		stop()
		if err := n.chain.Fork(last); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(store, ledger.RestoredFile)
		if err := os.WriteFile(path, []byte(last.Hex()+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		a = n.node("A", store)
		defer n.start(a)()
		n.until("the file is gone", func() bool { _, err := os.Stat(path); return err != nil })
		if a.Block() != number {
			t.Errorf("at block %d, not %d", a.Block(), number)
		}
		n.wantValue(contract, 1, 2, a)
	})
}

func TestRebuiltNodeRefusesUntilItHasTheBlockThatItHadBefore(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A"), 0)
	_, contract := c.private(c.nodes["A"], 0, nil, box)
	block := c.commit(c.all()...)
	c.stops["A"]()
	stopped := c.node("A", c.stores["A"])
	stopped.forgeLastServed(block + 2) // as if geth had lost two blocks
	stopped.Close()
	a := c.rebuild("A")
	c.until("the node has run geth's blocks", func() bool { return a.Block() == block })
	c.wantError(a.Judge(block, ledger.Scope{Addresses: []common.Address{contract}}), "blocks that it had before")
	c.commit()
	c.commit(a)
	c.wantValue(contract, 0, 0, a)
}

// The chain is shorter than before, as during `node repair NODE chain consensus`.
func TestSignedHashIsRefusedWhileTheChainIsRepaired(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	g, before := c.groupAt(a, ab), c.blockAt(c.commit(c.all()...))
	signed, hash := c.signWith(g.ChainID, g.FirstNonce, &c.contracts[2], write(0, 4))
	marker := c.relay(a, signed, ab)
	c.commit(c.all()...)
	port := c.portOf(a).at(g.Path())
	port.receipt(hash).want("status", "0x1")
	for _, party := range []string{"B", "C", "D"} {
		c.takeAway(party)
	}
	c.must(c.chain.Fork(before.Hash()))
	c.until("the pool has forgotten the marker", func() bool {
		c.chain.Rollback()
		tx, _, _ := c.chain.Client().TransactionByHash(t.Context(), marker)
		return tx == nil && a.Status().Head == before.NumberU64()
	})
	port.atOnce().receipt(marker).want("", "refused: syncing")
	port.atOnce().receipt(hash).want("", "refused: syncing")
	port.atOnce().ask("eth_getTransactionByHash", `["%v"]`, hash).want("", "refused: syncing")
}
