package private

import (
	"bytes"
	"fmt"
	"maps"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// C leaves, and returns together with D. After a restore it has the payloads since its return, and lacks some older ones.
func TestReturnedPartyKeepsItsOldAnswers(t *testing.T) {
	t.Parallel()
	for _, hasCreation := range []bool{true, false} {
		t.Run(fmt.Sprint("has the creation: ", hasCreation), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a := c.nodes["A"]
			_, contract := c.private(a, 0, nil, box, abc...)
			c.commit(c.all()...)
			var kept, older map[string]*tm.Payload
			if hasCreation {
				c.backUp("C")
				c.edit("C", func(m *fakeManager) { kept = maps.Clone(m.payloads) })
			}
			unannounced := c.stored("A", &contract, write(0, 4))
			c.publish(unannounced)
			c.commit(c.all()...)
			c.set(a, 0, contract, 0, 42, abc...)
			block := c.commit(c.all()...)
			c.change(c.nodes, "A", removing("C", contract))
			c.commit(c.all()...)
			c.edit("C", func(m *fakeManager) { older = maps.Clone(m.payloads) })
			c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"C", "D"}})
			c.commit(c.all()...)
			c.edit("C", func(m *fakeManager) {
				newer := maps.Clone(m.payloads)
				maps.DeleteFunc(newer, func(hash string, _ *tm.Payload) bool { return older[hash] != nil && kept[hash] == nil })
				c.backups["C"] = backup{c.backups["C"].store, newer, nil}
			})
			c.wantNoOtherAnswersAfterRestore("C", "/", [][3]string{
				{"eth_getStorageAt", fmt.Sprintf(`["%v","0x0","0x%x"]`, contract, block), "result"},
				{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0"}]`, contract), "result.#"},
				{"eth_call", fmt.Sprintf(`[{"to":"%v"},"0x%x"]`, contract, block), "result"},
				{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, unannounced.Hash()), "result.status"},
			})
		})
	}
}

// The contract logs in the very block in which its parties change. The guard stops the former group for that block.
func TestGuardCoversTheBlockOfAChange(t *testing.T) {
	t.Parallel()
	c, contract, _, _ := logger(t, abd)
	a := c.nodes["A"]
	c.private(a, 0, nil, box, "B") // opens the later group, so that the next record is the change
	c.commit(c.all()...)
	change, _ := c.propose(a, removing("D", contract))
	c.commit(c.all()...)
	c.vote(c.nodes["B"], 0, change, statedb.ExtensionVote(true))
	c.vote(c.nodes["D"], 0, change, statedb.ExtensionVote(true))
	call := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], To: &contract, Data: []byte{20, 20}, Gas: 5_000_000}
	marker, err := a.deliverNow(c.Context(), call, "", abd)
	if err != nil {
		t.Fatal(err)
	}
	c.mining.Lock()
	c.chain.Commit()
	tx := c.public(0, &wire.MarkerAddress, marker).Hash()
	c.mining.Unlock()
	c.untilChange(a, change, ledger.ChangeDone)
	c.commit(c.all()...)
	query := fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0","toBlock":"latest"}]`, contract)
	first := c.lenientPort(c.nodes["B"])("eth_getLogs", query)
	if len(first.Get("result").Array()) != 2 {
		t.Fatal("the scene is wrong:", first.Raw, c.receipt(a, tx))
	}
	b := c.stopByShorterCall(tx, []byte{20, 20})
	if now := c.lenientPort(b)("eth_getLogs", query); now.Get("result").Exists() && now.Get("result.#.data").Raw != first.Get("result.#.data").Raw {
		t.Errorf("the logs had the data %s, and now have %s", first.Get("result.#.data").Raw, now.Get("result.#.data").Raw)
	}
}

// logger starts a new network of four members. Some have a contract that has logged the size of one call's data.
func logger(t *testing.T, parties []string) (c *consortium, contract common.Address, tx common.Hash, block uint64) {
	c = newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	_, contract = c.private(c.nodes["A"], 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), parties...)
	c.commit(c.all()...)
	tx, _ = c.private(c.nodes["A"], 0, &contract, []byte{19, 19}, parties...)
	return c, contract, tx, c.commit(c.all()...)
}

// The guard stops the group that had the contract when it logged. The contract has other parties by now.
func TestGuardCoversTheLogsOfAFormerGroup(t *testing.T) {
	t.Parallel()
	c, contract, tx, _ := logger(t, abd)
	c.change(c.nodes, "A", removing("D", contract))
	c.commit(c.all()...)
	query := fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0","toBlock":"latest"}]`, contract)
	first := c.lenientPort(c.nodes["B"])("eth_getLogs", query).Get("result.0.data").Str
	b := c.stopByShorterCall(tx, []byte{19, 19})
	if now := c.lenientPort(b)("eth_getLogs", query); now.Get("result").Exists() && now.Get("result.0.data").Str != first {
		t.Errorf("the log had the data %s, and the answer is now %s", first, now.Raw)
	}
}

// C leaves, and returns together with D. After a restore it has the payloads since its return, and not yet the older ones.
func TestGroupURLWaitsForAnEarlierGroupThatIsPaused(t *testing.T) {
	t.Parallel()
	c, contract, tx, block := logger(t, abc)
	path := c.groupAt(c.nodes["A"], abc).Path()
	c.change(c.nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	var older map[string]*tm.Payload
	c.edit("C", func(m *fakeManager) { older = maps.Clone(m.payloads) })
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"C", "D"}})
	c.commit(c.all()...)
	c.edit("C", func(m *fakeManager) {
		newer := maps.Clone(m.payloads)
		maps.DeleteFunc(newer, func(hash string, _ *tm.Payload) bool { return older[hash] != nil })
		c.backups["C"] = backup{"", newer, nil}
	})
	c.wantNoOtherAnswersAfterRestore("C", path, [][3]string{
		{"eth_getLogs", fmt.Sprintf(`[{"fromBlock":"0x0","toBlock":"0x%x"}]`, block), "result.#"},
		{"eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block), fmt.Sprintf(`result.#(transactionHash=="%v").logs.#`, tx)},
	})
}

// The group gets another party, and keeps its chain id and URL. The questions name a block from before that.
func TestGroupURLKeepsItsOldState(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abc...).upgrade()
	for party, m := range n.managers {
		m.name = party // the port resolves the short keys of these tests as names
	}
	c := newConsortium(n, 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	g := c.groupAt(a, ab)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, write(0, 42))
	c.relay(a, signed, ab)
	block := c.commit(c.all()...)
	// The test's chain has no Multicall3, so an override puts a reader at its address.
	reads := hexutil.Bytes(program.New().StaticCall(nil, contract, 0, 32, 0, 32).Return(0, 32).Bytes())
	chainID := hexutil.Bytes(program.New().Op(vm.CHAINID, vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes())
	size := hexutil.Bytes(program.New().Push(contract).Op(vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes())
	const multicall = `[{"to":"0xcA11bde05977b3631167028862bE2a173976CA11"},"0x%x",{"0xcA11bde05977b3631167028862bE2a173976CA11":{"code":"%v"}}]`
	questions := [][3]string{
		{"nonce", "eth_getTransactionCount", fmt.Sprintf(`["%v","0x%x"]`, c.account(3), block)},
		{"slot, directly", "eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x00"},"0x%x"]`, contract, block)},
		{"slot, through Multicall3", "eth_call", fmt.Sprintf(multicall, block, reads)},
		{"chain id, through Multicall3", "eth_call", fmt.Sprintf(multicall, block, chainID)},
		{"slot, without recipient", "eth_call", fmt.Sprintf(`[{"data":"%v"},"0x%x"]`, reads, block)},
		{"code size, without recipient", "eth_call", fmt.Sprintf(`[{"data":"%v"},"0x%x"]`, size, block)},
	}
	port, first := OpenPort(t, a, c.geth, g.Path()), map[string]string{}
	for _, q := range questions {
		answer := port(q[1], q[2])
		if first[q[0]] = answer.Get("result").Str; first[q[0]] == "" {
			t.Fatal("the scene is wrong:", q[0], answer.Raw)
		}
	}
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	if c.groupAt(a, abc).Path() != g.Path() {
		t.Fatal("the scene is wrong: the chain id has not moved")
	}
	for _, q := range questions {
		if now := port(q[1], q[2]); now.Get("result").Str != first[q[0]] {
			t.Errorf("%s at block %d was %s, and is %s", q[0], block, first[q[0]], now.Get("result").Raw+now.Get("error").Raw)
		}
	}
}

// C leaves, and returns to the group with other parties. After a restore it has the payloads since its return, and lacks some older
// ones. Two of its groups then have the chain id.
func TestReturnedPartyKeepsTheIndexesOfNewLogs(t *testing.T) {
	t.Parallel()
	for _, before := range [][]string{abc, ac, {"A", "C", "D"}} {
		t.Run(fmt.Sprint(before), func(t *testing.T) {
			t.Parallel()
			c, contract, _, _ := logger(t, before)
			a := c.nodes["A"]
			path := c.groupAt(a, before).Path()
			c.backUp("C")
			var kept, older map[string]*tm.Payload
			c.edit("C", func(m *fakeManager) { kept = maps.Clone(m.payloads) })
			c.private(a, 0, &contract, []byte{1}, before...)
			c.commit(c.all()...)
			c.change(c.nodes, "A", removing("C", contract))
			c.commit(c.all()...)
			c.edit("C", func(m *fakeManager) { older = maps.Clone(m.payloads) })
			c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: append(wire.Without(allParties, before...), "C")})
			c.commit(c.all()...)
			if c.groupAt(a, allParties).Path() != path {
				t.Fatal("the scene is wrong: the chain id has not moved")
			}
			tx, _ := c.private(a, 0, &contract, []byte{1}, allParties...)
			block := c.commit(c.all()...)
			c.edit("C", func(m *fakeManager) {
				newer := maps.Clone(m.payloads)
				maps.DeleteFunc(newer, func(hash string, _ *tm.Payload) bool { return older[hash] != nil && kept[hash] == nil })
				c.backups["C"] = backup{c.backups["C"].store, newer, nil}
			})
			c.wantNoOtherAnswersAfterRestore("C", path, [][3]string{
				{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx), "result.logs.0.logIndex"},
				{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x%x","toBlock":"0x%x"}]`, contract, block, block), "result.0.logIndex"},
			})
		})
	}
}

// C has left a contract of A and B. D, who never was a party, pauses its own group with C.
func TestStrangerCannotHoldAContractThatWasLeft(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	port, query := c.lenientPort(c.nodes["C"]), fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0"}]`, contract)
	if answer := port("eth_getLogs", query); !answer.Get("result").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	c.withheldWrite(c.contracts[3])
	c.commit(c.all()...)
	if answer := port("eth_getLogs", query); !answer.Get("result").Exists() {
		t.Error(answer.Raw)
	}
}

func TestReturnedPartyRefusesTheTimeOfItsAbsence(t *testing.T) {
	t.Parallel()
	c, contract, _, before := logger(t, abc)
	c.change(c.nodes, "A", removing("C", contract))
	away := c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", contract))
	for block, reason := range map[uint64]string{before: "", away: ledger.ReasonNoHistory, c.commit(c.all()...): ""} {
		answer := c.lenientPort(c.nodes["C"])("eth_getCode", fmt.Sprintf(`["%v","0x%x"]`, contract, block))
		if answer.Get("error.data.reason").Str != reason {
			t.Errorf("block %d: %s", block, answer.Raw)
		}
	}
}

// C leaves a contract and returns to it, with no write in between. After a restore it lacks the text of the first change for a while.
func TestReturnWaitsForAChangeWhoseTextIsLost(t *testing.T) {
	t.Parallel()
	c, contract, _, _ := logger(t, abc)
	keeps := false
	c.backUp("C")
	var kept, older map[string]*tm.Payload
	c.edit("C", func(m *fakeManager) { kept = maps.Clone(m.payloads) })
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: []string{"C"}, KeepChainID: &keeps})
	c.edit("C", func(m *fakeManager) { older = maps.Clone(m.payloads) })
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"C"}, KeepChainID: &keeps})
	c.commit(c.all()...)
	c.edit("C", func(m *fakeManager) {
		newer := maps.Clone(m.payloads)
		maps.DeleteFunc(newer, func(hash string, _ *tm.Payload) bool { return older[hash] != nil && kept[hash] == nil })
		c.backups["C"] = backup{c.backups["C"].store, newer, nil}
	})
	x := c.restore("C")
	c.commit(x)
	c.deliver("A", "C")
	c.untilFree(x)
	c.until("no change waits", x.KnowsAllContracts)
	c.wantNoAlarm(x)
	if want, got := c.digests(c.nodes["A"])[contract], c.digests(x)[contract]; want != got {
		t.Errorf("the digest is %v at A, and %v at C", want, got)
	}
}

// stopByDamage changes some calls in B's payloads, and returns B after the rebuild in which its guard has noticed that.
func (c *consortium) stopByDamage(tx common.Hash, damages func(*wire.Transaction) bool) *Node {
	c.Helper()
	c.edit("B", func(m *fakeManager) {
		m.payloads, m.isCutOff = maps.Clone(m.payloads), true
		for hash, payload := range m.payloads {
			if call := wire.Decode(payload.Payload); call != nil && damages(call) {
				damaged := *payload
				damaged.Payload, _ = call.Encode()
				m.payloads[hash] = &damaged
			}
		}
	})
	b := c.rebuild("B")
	c.commit(b)
	if answer := c.lenientPort(b)("eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx)); answer.Get("error.data.reason").Str != "stopped" {
		c.Fatal("the scene is wrong:", answer.Raw)
	}
	return b
}

func (c *consortium) stopByShorterCall(tx common.Hash, data []byte) *Node {
	c.Helper()
	return c.stopByDamage(tx, func(call *wire.Transaction) bool {
		isMeant := bytes.Equal(call.Data, data)
		call.Data = data[1:]
		return isMeant
	})
}
