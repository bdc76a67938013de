package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// D's removal from a contract waits behind its marker. Meanwhile it publishes a call without an announcement.
func TestUnannouncedCallHasOneReceiptWhileAChangeWaits(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	moved := c.contracts[1]
	change := c.changeBehindMarker(removing("D", moved), abd)
	tx := c.stored("D", &moved, write(0, 4))
	c.publish(tx)
	block := c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ab).Path())
	path := fmt.Sprintf(`result.#(transactionHash=="%v").status`, tx.Hash())
	first := group("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block)).Get(path).Str // a refusal is right too
	c.void(a, b, d)
	c.untilChange(a, change, ledger.ChangeDone)
	c.untilFree(a, b)
	c.wantOneStatus("listed, listed later, by hash", first, c.listedStatus(group, block, tx.Hash()), c.statusAt(group, tx.Hash()))
}

// D withholds a payload of another group in a block from before the opening of the group of A and C.
func TestStrangerCannotAddLogsAtAGroupsURL(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	c.withholding("D", honestParties, func() {
		c.private(d, 0, nil, []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.LOG0)}, "A", "B")
	})
	c.commit(c.all()...)
	c.private(a, 0, nil, box, "C")
	block := c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ac).Path())
	query := fmt.Sprintf(`[{"fromBlock":"0x0","toBlock":"0x%x"}]`, block)
	first := group("eth_getLogs", query)
	c.deliver("D", "A")
	c.untilFree(a)
	second := group("eth_getLogs", query)
	if !first.Get("result").Exists() || first.Get("result").Raw != second.Get("result").Raw {
		t.Errorf("the logs up to block %d were %s, and are %s", block, first.Get("result").Raw, second.Get("result").Raw)
	}
}

// The same blocks, as an indexer of that URL asks for their receipts.
func TestStrangerCannotHoldAGroupsURL(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	c.withheldWrite(c.contracts[1])
	held := c.commit(c.all()...)
	c.private(a, 0, nil, box, "C")
	c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ac).Path())
	if answer := group("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, held)); !answer.Get("result").Exists() {
		t.Errorf("the URL of A and C refuses: %s", answer.Raw)
	}
}

func TestGroupURLHasOneReceipt(t *testing.T) {
	t.Parallel()
	t.Run("message to a public contract that fails", func(t *testing.T) {
		t.Parallel()
		c, a, _, d := finalBoxes(t)
		contract, data := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)]), write(0, 4)
		c.public(1, nil, creationOf(vm.INVALID))
		c.private(d, 0, nil, box, "A")
		c.commit(c.all()...)
		tx := c.stored("D", &contract, data)
		if err := d.DeliverStored(c.Context(), tx, &wire.Transaction{Data: data, Message: true}, "", ad); err != nil {
			t.Fatal(err)
		}
		c.publish(tx)
		block := c.commit(c.all()...)
		group := OpenPort(t, a, c.geth, c.groupAt(a, ad).Path())
		c.wantOneStatus("eth_getTransactionReceipt, eth_getBlockReceipts", c.statusAt(group, tx.Hash()), c.listedStatus(group, block, tx.Hash()))
	})
	t.Run("unannounced call, and the contract gets a party", func(t *testing.T) {
		t.Parallel()
		c, a, _, _ := finalBoxes(t)
		contract, keeps := c.contracts[2], false
		c.private(a, 0, nil, box, "B") // this one stays
		tx := c.stored("A", &contract, write(0, 4))
		c.publish(tx)
		block := c.commit(c.all()...)
		group := OpenPort(t, a, c.geth, c.groupAt(a, ab).Path())
		first := c.listedStatus(group, block, tx.Hash())
		request := adding("C", contract)
		request.KeepChainID = &keeps
		c.change(c.nodes, "A", request)
		c.commit(c.all()...)
		c.wantOneStatus("listed, listed later, by hash", first, c.listedStatus(group, block, tx.Hash()), c.statusAt(group, tx.Hash()))
	})
}

// groupWithALog starts a new network, in which some parties have one contract that has emitted one log.
func groupWithALog(t *testing.T, parties []string) (c *consortium, contract common.Address, path, query string) {
	c = newConsortium(newNetwork(t, parties...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract = c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0), parties...)
	c.commit(c.all()...)
	c.private(a, 0, &contract, []byte{1}, parties...)
	block := c.commit(c.all()...)
	return c, contract, c.groupAt(a, parties).Path(), fmt.Sprintf(`[{"fromBlock":"0x0","toBlock":"0x%x"}]`, block)
}

func (c *consortium) servedLogs(party, path, query string) string {
	c.Helper()
	answer := OpenPort(c.T, c.nodes[party], c.geth, path)("eth_getLogs", query)
	if len(answer.Get("result").Array()) != 1 {
		c.Fatal("the scene is wrong:", answer.Raw)
	}
	return answer.Get("result").Raw
}

func TestGroupURLKeepsItsLogsAtAPartyThatReturns(t *testing.T) {
	t.Parallel()
	c, contract, path, query := groupWithALog(t, abc)
	first := c.servedLogs("C", path, query)
	failed, _ := c.private(c.nodes["A"], 0, nil, []byte{byte(vm.INVALID)}, abc...)
	block := c.commit(c.all()...)
	listed := func(party string) string {
		return c.listedStatus(OpenPort(t, c.nodes[party], c.geth, path), block, failed)
	}
	status := listed("C")
	c.change(c.nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	if c.groupAt(c.nodes["C"], abc).Path() != path {
		t.Fatal("the scene is wrong: the chain id has not returned")
	}
	if now := c.servedLogs("C", path, query); now != first {
		t.Errorf("C has served %s, and now serves %s", first, now)
	}
	c.wantOneStatus("C, A later, C later", status, listed("A"), listed("C"))
}

// wantNoOtherAnswersAfterRestore restores a party, which must then refuse or answer as before. A question is a method, its
// parameters, and a field of the answer.
func (c *consortium) wantNoOtherAnswersAfterRestore(party, path string, questions [][3]string) {
	c.Helper()
	ask := func(q [3]string) string { return OpenPort(c.T, c.nodes[party], c.geth, path)(q[0], q[1]).Get(q[2]).Raw }
	var first []string
	for _, q := range questions {
		first = append(first, ask(q))
	}
	c.commit(c.restore(party))
	for i, q := range questions {
		if now := ask(q); first[i] == "" || now != "" && now != first[i] {
			c.Errorf("%s: %s was %q, and is %q", q[0], q[2], first[i], now)
		}
	}
}

// B's backup is from before D's removal, which has moved the chain id.
func TestListedURLWhileTheNodeRecovers(t *testing.T) {
	t.Parallel()
	c, contract, _, query := groupWithALog(t, abd)
	tx, _ := c.private(c.nodes["A"], 0, &contract, []byte{1}, abd...)
	block := c.commit(c.all()...)
	c.backUp("B")
	c.change(c.nodes, "A", removing("D", contract))
	c.commit(c.all()...)
	c.edit("A", func(m *fakeManager) { m.name = "node1" }, c.all()...)
	questions := [][3]string{
		{"eth_chainId", "[]", "result"},
		{"quorumkit_privateGroup", `[["node1"]]`, "result.chainId"},
		{"eth_getLogs", query, "result"},
		{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx), "result.logs.0.logIndex"},
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x%x","toBlock":"0x%x"}]`, contract, block, block), "result.0.logIndex"},
	}
	c.wantNoOtherAnswersAfterRestore("B", "/private/node1", questions)
}

// C has left and returned. Its backup is from the time in between.
func TestGroupURLWhileAReturnedPartyRecovers(t *testing.T) {
	t.Parallel()
	c, contract, path, _ := groupWithALog(t, abc)
	tx, _ := c.private(c.nodes["A"], 0, &contract, []byte{1}, abc...)
	block := c.commit(c.all()...)
	c.change(c.nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	c.backUp("C")
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	questions := [][3]string{
		{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx), "result.logs.0.logIndex"},
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x%x","toBlock":"0x%x"}]`, contract, block, block), "result.0.logIndex"},
	}
	c.wantNoOtherAnswersAfterRestore("C", path, questions)
}

// The chain id has gone to A and B. Later the guard stops the group with D, for a block after that move.
func TestFormerGroupStopsNoOtherURL(t *testing.T) {
	t.Parallel()
	c, contract, path, _ := groupWithALog(t, abd)
	c.change(c.nodes, "A", removing("D", contract))
	c.commit(c.all()...)
	_, other := c.private(c.nodes["A"], 0, nil, box, abd...)
	c.commit(c.all()...)
	c.private(c.nodes["A"], 0, &contract, []byte{byte(vm.STOP)}, "B")
	c.commit(c.all()...)
	c.set(c.nodes["D"], 0, other, 0, 80, abd...)
	c.commit(c.all()...)
	b := c.damageLastPayload("B", write(0, 81))
	if answer := c.lenientPort(b)("eth_getCode", fmt.Sprintf(`["%v","latest"]`, other)); answer.Get("error.data.reason").Str != "stopped" {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	if answer := c.lenientPort(b)("eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract)); !answer.Get("result").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	if answer := OpenPort(t, b, c.geth, path)("eth_blockNumber", "[]"); !answer.Get("result").Exists() {
		t.Error("the URL of A and B refuses:", answer.Raw)
	}
}

// D sends a digest for an address at which A has nothing.
func TestFalseDigestChangesNoIndexAtTheOrderedURL(t *testing.T) {
	t.Parallel()
	c, _, _, query := groupWithALog(t, abd)
	first := c.servedLogs("A", "/ordered", query)
	if _, err := c.nodes["D"].Manager.SendDigests(t.Context(), tm.Digest{Contract: common.Address{1}, Block: 1, Digest: common.Hash{1}, Parties: ab}); err != nil {
		t.Fatal(err)
	}
	c.until("A has the digest", func() bool { return len(c.nodes["A"].Status().Stopped) > 0 })
	if now := c.servedLogs("A", "/ordered", query); now != first {
		t.Errorf("A has served %s, and now serves %s", first, now)
	}
}

// D's group is paused before a change of its parties. A has got a contract from C since.
func TestPausedChangeBlocksNoOldReadsOfOtherContracts(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	_, contract := c.private(c.nodes["C"], 0, nil, box)
	c.commit(c.all()...)
	c.changeBehindMarker(removing("D", c.contracts[1]), abd)
	change, _ := c.propose(c.nodes["C"], adding("A", contract))
	c.commit(c.all()...)
	c.approveDespitePause(a, change)
	c.commit(c.all()...)
	c.untilChange(a, change, ledger.ChangeDone)
	c.commit(c.all()...)
	if answer := c.lenientPort(a)("eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0"}]`, contract)); !answer.Get("result").Exists() {
		t.Error(answer.Raw)
	}
}

// Nobody cheats, and nobody leaves. A group's URL has served a log, and then a change brings the group another chain id.
func TestGroupURLKeepsItsLogIndexesWhenItsChainIDIsGone(t *testing.T) {
	t.Parallel()
	c, contract, path, _ := groupWithALog(t, abc)
	a := c.nodes["A"]
	tx, _ := c.private(a, 0, &contract, []byte{1}, abc...)
	block := c.commit(c.all()...)
	questions := [][3]string{
		{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx), "result.logs.0.logIndex"},
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x%x","toBlock":"0x%x"}]`, contract, block, block), "result.0.logIndex"},
	}
	port := OpenPort(t, a, c.geth, path)
	var first []string
	for _, q := range questions {
		first = append(first, port(q[0], q[1]).Get(q[2]).Str)
	}
	_, other := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.change(c.nodes, "A", withChainID(adding("C", other)))
	c.commit(c.all()...)
	for i, q := range questions {
		if now := port(q[0], q[1]).Get(q[2]).Str; first[i] == "" || now != first[i] {
			t.Errorf("%s: logIndex was %q, and is %q", q[0], first[i], now)
		}
	}
}
