package private

import (
	"fmt"
	"math/big"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
	"quorumkit.invalid/rpc/internal/tm"
)

// Write once: something happens while a request waits at the gate, or while a call runs.

// A block with a private and a public log arrives while a request for the logs up to the latest block waits.
func TestLogsUpToLatestHaveWholeBlocks(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	b, public := c.nodes["B"], c.nextCreation(1)
	_, contract := c.private(a, 0, nil, logging, "B")
	c.public(1, nil, logging)
	query := fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"latest"}]`, c.commit(c.all()...))
	c.stops["A"]()
	a = c.node("A", c.stores["A"]) // it restarts, so that the request waits at the gate
	port := c.patientPortOf(a)
	end := port.begin("eth_getLogs", "%s", query)
	c.private(b, 0, &contract, []byte{1}, "A")
	c.public(1, &public, nil)
	c.commit(b)
	c.start(a)
	end().want("#", "0", "2")
	port.ask("eth_getLogs", "%s", query).want("#", "2")
}

// A call to a private contract brings code for an unused address along. The contract's creation arrives while the call waits.
func TestCallWithOverridesThatWaitsForItsRecipient(t *testing.T) {
	t.Parallel()
	for name, overrides := range map[string]string{"no overrides": "{}", "code": fmt.Sprintf(`{"%v":{"code":"0x00"}}`, common.Address{0xab, 0xcd})} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			var contract common.Address
			c.withholding("D", []string{"A"}, func() { _, contract = c.private(d, 0, nil, box, "A", "B") })
			end := c.patientPortOf(a).begin("eth_call", `[{"to":"%v","data":"0x00"},"%#x",%s]`, contract, c.commit(c.all()...), overrides)
			c.deliver("D", "A")
			end().want("", common.Hash{}.Hex())
		})
	}
}

// The same call has had an answer at B. B is restored, and its payloads come back while the call waits. Nobody cheats.
func TestCallWithOverridesThatWaitsForARecovery(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.set(a, 0, c.contracts[2], 0, 42, "B")
	call := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"%#x",{"%v":{"code":"0x00"}}]`, c.contracts[2], c.commit(c.all()...), common.Address{0xab, 0xcd})
	c.portOf(b).ask("eth_call", "%s", call).want("", common.Hash{31: 42}.Hex())
	b = c.restore("B")
	c.commit(b)
	end := c.patientPortOf(b).begin("eth_call", "%s", call)
	c.deliver("A", "B")
	c.deliver("D", "B")
	end().want("", common.Hash{31: 42}.Hex())
}

// A and B add D, and the chain id moves. A then loses an earlier payload, and rebuilds. It arrives while requests wait at the group's URL.
func TestRequestThatWaitsForAPauseSeesTheMovedGroup(t *testing.T) {
	t.Parallel()
	c := startConsortium(t, abd...)
	a, b := c.nodes["A"], c.nodes["B"]
	_, events := c.private(a, 0, nil, logging, "B")
	_, broken := c.private(a, 0, nil, reverting, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	lose := c.toLose(func() { c.private(b, 0, &events, []byte{1}, "A") })
	c.change(c.nodes, "A", adding("D", events, broken))
	c.commit(c.all()...)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &events, []byte{1})
	c.relay(b, signed, abd)
	failing, _ := c.private(b, 0, &broken, []byte{1}, abd...)
	block := c.commit(c.all()...)
	questions := []struct{ method, params, field, want string }{
		{"eth_getBlockReceipts", fmt.Sprintf(`["%#x"]`, block), statusInList(failing), "0x0"},
		{"eth_getLogs", logsOfBlock(block), "#", "1"},
		{"eth_getTransactionCount", fmt.Sprintf(`["%v","latest"]`, c.account(user)), "", hexutil.EncodeUint64(g.FirstNonce + 1)},
	}
	for _, q := range questions {
		c.portOf(a).at(g.Path()).ask(q.method, "%s", q.params).want(q.field, q.want)
	}
	a = lose()
	var ends []func() reply
	for _, q := range questions {
		c.portOf(a).at(g.Path()).ask(q.method, "%s", q.params).want("", "refused: held")
		ends = append(ends, c.patientPortOf(a).at(g.Path()).begin(q.method, "%s", q.params))
	}
	c.deliver("B", "A")
	for i, q := range questions {
		ends[i]().want(q.field, q.want)
	}
	c.untilFree(a)
	c.wantNoIncident(a)
}

// A loses a contract's creation, and rebuilds. It arrives while a request for the contract's nonce waits at the group's URL.
func TestNonceOfAContractThatArrivesWhileTheRequestWaits(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	var contract common.Address
	lose := c.toLose(func() { _, contract = c.private(c.nodes["B"], 0, nil, box, "A") })
	const method, params = "eth_getTransactionCount", `["%v","latest"]`
	path := c.groupAt(a, ab).Path()
	c.portOf(a).at(path).ask(method, params, contract).want("", "0x1")
	a = lose()
	c.portOf(a).at(path).ask(method, params, contract).want("", "refused: held")
	end := c.patientPortOf(a).at(path).begin(method, params, contract)
	c.deliver("B", "A")
	end().want("", "0x1")
}

// A block with a failed call arrives while a request for the trace of the latest block waits. geth alone would trace that call as a
// marker that succeeds.
func TestTraceOfLatestShowsNoMarkerOfTheGroup(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	b := c.nodes["B"]
	_, contract := c.private(a, 0, nil, reverting, "B")
	c.commit(c.all()...)
	c.commit(c.all()...)
	path := c.groupAt(a, ab).Path()
	c.stops["A"]()
	a = c.node("A", c.stores["A"]) // it restarts, so that the request waits at the gate
	// The test's geth has no tracer, so it answers with the public receipts of the block that it would trace.
	client := c.gethReplacing(`"debug_traceBlockByNumber"`, `"eth_getBlockReceipts"`, ",null]", "]")
	end := c.portWith(a, PortOptions{Geth: client, Patience: rpctest.Patience}).at(path).begin("debug_traceBlockByNumber", `["latest"]`)
	c.private(b, 0, &contract, []byte{1}, "A")
	c.commit(b)
	c.start(a)
	end().want("#.status", "[]")
}

// The pending block has the marker of a call that will fail, and its public receipt is a success.
func TestPendingReceiptsShowNoSuccessOfAFailingCall(t *testing.T) {
	t.Parallel()
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, reverting, "B")
	c.commit(c.all()...)
	call, _ := c.private(a, 0, &contract, []byte{1}, "B")
	port := c.portOf(a)
	c.until("the pending block has the marker", func() bool {
		return port.at("/public").ask("eth_getBlockReceipts", `["pending"]`).result().Get(statusInList(call)).Exists()
	})
	const refusal = "error: the pending block may have private transactions..."
	port.ask("eth_getBlockReceipts", `["pending"]`).want("", refusal)
	port.at(c.groupAt(a, ab).Path()).ask("eth_getBlockReceipts", `[{"BlockNumber":"pending"}]`).want("", refusal)
	c.commit(c.all()...)
	port.receipt(call).want("status", "0x0")
}

// callDuring runs a call as the port does, and has something happen on the node while the EVM runs it. It returns the result in
// hexadecimal, the refusal, or the error.
func (c *consortium) callDuring(x *Node, to common.Address, data []byte, block uint64, meanwhile func()) string {
	c.Helper()
	c.must(x.enter(block, ledger.Scope{Addresses: []common.Address{to}, ReadsState: true}))
	once := sync.OnceFunc(meanwhile)
	hooks := &tracing.Hooks{OnEnter: func(int, byte, common.Address, common.Address, []byte, uint64, *big.Int) { once() }}
	result, err := x.TraceCall(c.Context(), &wire.Transaction{To: &to, Data: data, Gas: 1e6}, block, hooks)
	if err == nil && result.Err == nil {
		return hexutil.Encode(result.Return)
	} else if err == nil {
		err = result.Err
	}
	if reason := ledger.ReasonOf(err); reason != "" {
		return refused(reason)
	}
	return "error: " + err.Error()
}

// A contract of A and B reads one of A, B and D, whose group is paused. The missing payload arrives while a call runs.
func TestCallThatRunsWhileAPauseEndsHasNoOldState(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	wider := c.contracts[1]
	_, reader := c.private(a, 0, nil, deploy(program.New().StaticCall(nil, wider, 0, 32, 0, 32).Return(0, 32)), "B")
	c.commit(c.all()...)
	c.withheldWrite(wider)
	block := c.commit(c.all()...)
	c.wantText(c.callDuring(a, reader, nil, block, func() {}), "refused: held")
	c.wantText(c.callDuring(a, reader, nil, block, func() { c.deliver("D", "A"); c.untilFree(a) }), "refused: held")
	c.wantText(c.callDuring(a, reader, nil, block, func() {}), common.Hash{31: 80}.Hex())
}

// The operator's approval of a true notice gets into a block while a call runs that reads the contract. Nobody cheats.
func TestCallThatRunsWhileANoticeIsApprovedHasNoOldState(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, reader := c.private(d, 0, nil, sizeReader, "A")
	c.commit(c.all()...)
	change, data := c.removedFrom(c.contracts[1], false), common.BytesToHash(c.contracts[1][:]).Bytes()
	block := c.commit(c.all()...)
	c.wantText(c.callDuring(d, reader, data, block, func() { c.answer(d, change, true); c.untilFree(d) }), "refused: held")
	c.wantText(c.callDuring(d, reader, data, block, func() {}), "error: ...is private to A and B...")
}

// D has left two contracts, of which one reads the other. The latter is written, and comes back to D while a call runs. Nobody cheats.
func TestCallThatRunsWhileAContractReturnsHasNoOldState(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	_, reader := c.private(a, 0, nil, deploy(program.New().StaticCall(nil, contract, 0, 32, 0, 32).Op(vm.POP).Return(0, 32)), abd...)
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("D", contract, reader))
	c.set(a, 0, contract, 0, 42, ab...)
	c.commit(c.all()...)
	change, _ := c.propose(a, adding("D", contract))
	c.commit(c.all()...)
	c.holdRecords() // the change gets into a block, and its handover does not yet
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	c.vote(d, 0, change, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.public(1, &wire.MarkerAddress, c.keptChange(change))
	block := c.commit(c.all()...)
	c.wantText(c.callDuring(d, reader, nil, block, func() {}), "refused: held")
	c.wantText(c.callDuring(d, reader, nil, block, func() {
		c.public(1, &wire.MarkerAddress, c.delayedRecord(func(d *wire.Decision) bool { return d.Kind == wire.HandedOver }))
		c.commit(c.all()...)
		c.untilChange(d, change, ledger.ChangeDone)
		c.untilFree(d)
	}), "refused: held")
	c.wantText(c.callDuring(d, reader, nil, block, func() {}), common.Hash{31: 42}.Hex())
}

// differingLatePayload has A serve a block, lose one of its payloads, and get a damaged copy, which the guard has to catch. It
// returns when A's store has the block's new results. The block has many writes, so that the guard takes some milliseconds.
func differingLatePayload(t *testing.T) (c *consortium, p port, tx common.Hash) {
	c, a := startPair(t)
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	filling := program.New()
	for slot := range 120 {
		filling.Sstore(slot, 1)
	}
	for range 10 {
		c.private(a, 0, nil, filling.Bytes(), "B")
	}
	tx = c.set(a, 0, contract, 7, 42, "B")
	block := c.commit(c.all()...)
	c.portOf(a).receipt(tx).want("logs.0.topics.0", common.Hash{31: 7}.Hex())
	var name string
	var damaged tm.Payload
	c.stops["A"]()
	c.stops["B"]()
	c.edit("A", func(m *fakeManager) {
		for hash, payload := range m.payloads {
			if t := wire.Decode(payload.Payload); t != nil && slices.Equal(t.Data, write(7, 42)) {
				name, damaged, t.Data = hash, *payload, write(8, 42)
				damaged.Payload, _ = t.Encode()
			}
		}
		delete(m.payloads, name)
		m.digests, m.isCutOff = nil, true
	})
	a = c.rebuild("A")
	c.commit(a)
	p = c.portOf(a)
	p.receipt(tx).want("", "refused: held")
	c.commit(a)
	c.edit("A", func(m *fakeManager) { m.take([]byte(name), &damaged) })
	for deadline := time.Now().Add(rpctest.Patience); !a.hasStoredMarker(tx, block); { // without a pause, or the guard would be done
		if time.Now().After(deadline) {
			t.Fatal("the payload has not run")
		}
	}
	return c, p, tx
}

func TestGuardComesBeforeALateResult(t *testing.T) {
	t.Parallel()
	t.Run("request", func(t *testing.T) {
		t.Parallel()
		c, port, tx := differingLatePayload(t)
		port.atOnce().receipt(tx).want("", "refused: held", "refused: stopped")
		c.until("the guard has stopped the group", func() bool { return len(port.x.Status().Incidents) > 0 && len(port.x.CurrentHolds()) == 0 })
		port.receipt(tx).want("", "refused: stopped")
	})
	t.Run("kill", func(t *testing.T) {
		t.Parallel()
		c, port, tx := differingLatePayload(t)
		image := filepath.Join(t.TempDir(), "private")
		_, release := port.x.Inspect() // keeps the executor from going on, while the files are copied as a kill would leave them
		err := port.x.copyOpenStores(image)
		release()
		c.must(err)
		c.stops["A"]()
		c.startWith("A", image)
		a := c.nodes["A"]
		c.commit(a)
		c.until("the guard has stopped the group", func() bool { return len(a.Status().Incidents) > 0 && len(a.CurrentHolds()) == 0 })
		c.portOf(a).receipt(tx).want("", "refused: stopped")
	})
}
