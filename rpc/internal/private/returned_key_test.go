package private

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// As TestReturnWithANewKeyKeepsOldLogs, but the restored node lacks the payload of the creation.
func TestReturnWithANewKeyLacksTheCreation(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	code := creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0)
	_, contract := c.private(a, 0, nil, code, abc...)
	c.commit(c.all()...)
	c.private(a, 0, &contract, []byte{19, 19}, abc...)
	c.commit(c.all()...)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", removing("C", contract))
	c.continueCAs("N")
	c.change(c.nodes, "A", adding("N", contract))
	c.private(a, 0, &contract, []byte{1}, "A", "B", "N")
	block := c.commit(c.all()...)
	c.edit("N", func(m *fakeManager) {
		kept := maps.Clone(m.payloads)
		maps.DeleteFunc(kept, func(_ string, payload *tm.Payload) bool {
			call := wire.Decode(payload.Payload)
			return call != nil && slices.Equal(call.Data, code)
		})
		c.backups["N"] = backup{"", kept}
	})
	c.wantNoOtherAnswersAfterRestore("N", "/", [][3]string{
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0","toBlock":"0x%x"}]`, contract, block), "result.#"},
	})
}

// A call at a fixed block brings its recipient's code along. D creates a private contract at that address afterwards.
func TestLaterContractAtTheRecipient(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	block := c.commit(c.all()...)
	later := crypto.CreateAddress(c.account(0), c.nonces[c.account(0)])
	size := hexutil.Bytes(program.New().Push(c.contracts[2]).Op(vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes())
	call := fmt.Sprintf(`[{"to":"%v"},"0x%x",{"%v":{"code":"%v"}}]`, later, block, later, size)
	first := c.portOf(a)("eth_call", call).Get("result").Str
	if _, created := c.private(d, 0, nil, box, "A"); created != later || first == "" {
		t.Fatal("the scene is wrong:", first)
	}
	c.commit(c.all()...)
	if now := c.portOf(a)("eth_call", call).Get("result").Str; now != "" && now != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now)
	}
}

// A contract of A, B, C and D loses C, whose key has left the network, and then D, who is denied. C's node returns with the new key N, and is added
// again. D, who is a party of neither side of that change, has paused the contract's first group by then.
func TestRemovedPartyHoldsAReturnWithANewKey(t *testing.T) {
	t.Parallel()
	for _, cheats := range []bool{false, true} {
		t.Run(fmt.Sprint("D sends a marker: ", cheats), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, "A", "B", "C", "D", "N").upgrade(), 0)
			a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
			c.takeAway("N")
			_, contract := c.private(a, 0, nil, box, allParties...)
			c.commit(c.all()...)
			c.takeAway("C")
			c.edit("C", hasLeft, a, b, d)
			c.change(c.nodes, "A", removing("C", contract))
			c.edit("D", hasLeft, a, b)
			c.change(map[string]*Node{"A": a, "B": b}, "A", removing("D", contract))
			c.continueCAs("N")
			if cheats {
				c.holdByMarker(allParties)
				c.commit(c.all()...)
			}
			change, _ := c.propose(a, adding("N", contract))
			c.commit(c.all()...)
			c.vote(b, 0, change, statedb.ExtensionVote(true))
			c.vote(c.nodes["N"], 0, change, statedb.ExtensionVote(true))
			c.commit(c.all()...)
			c.untilChange(a, change, ledger.ChangeDone)
			c.commit(c.all()...)
			c.set(a, 0, contract, 0, 42, "A", "B", "N")
			c.commit(c.all()...)
			c.commit(c.all()...)
			for _, party := range []string{"A", "N"} {
				answer := c.portOf(c.nodes[party])("eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, contract))
				if answer.Get("result").Str != (common.Hash{31: 42}).Hex() {
					t.Errorf("at %s: %s", party, answer.Raw)
				}
			}
			if cheats {
				c.void(a, b, c.nodes["N"])
				c.commit(c.all()...)
				t.Log("after a vote:", c.portOf(c.nodes["N"])("eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, contract)).Raw)
			}
		})
	}
}

// The contract is written while C's node is no party. The node returns with the new key N, and is asked about that time.
func TestReturnWithANewKeyRefusesItsAbsence(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", removing("C", contract))
	c.set(a, 0, contract, 0, 42, "B")
	away := c.commit(c.all()...)
	c.continueCAs("N")
	c.change(c.nodes, "A", adding("N", contract))
	c.commit(c.all()...)
	slot := fmt.Sprintf(`["%v","0x0","0x%x"]`, contract, away)
	atA, atN := c.portOf(a)("eth_getStorageAt", slot).Get("result").Str, c.portOf(c.nodes["N"])("eth_getStorageAt", slot).Get("result").Str
	if atN != "" && atN != atA {
		t.Errorf("the slot at block %d is %s at A, and %s at N", away, atA, atN)
	}
}

// The guard has stopped the group of A, B and D on B, where a user's nonce is now wrong. The group has got C since. The user creates a
// contract there, and a contract of B and C looks at it.
func TestCallReadsTheHeirOfAStoppedGroup(t *testing.T) {
	t.Parallel()
	c, contract, _, _ := logger(t, abd)
	a := c.nodes["A"]
	_, reader := c.private(c.nodes["B"], 0, nil, sizeReader, "C")
	c.commit(c.all()...)
	g := c.groupAt(a, abd)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	marker := c.relay(a, signed, abd)
	c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	var intact map[string]*tm.Payload
	c.edit("B", func(m *fakeManager) { intact = m.payloads })
	b := c.stopByDamage(marker, damageSignature)
	c.edit("B", func(m *fakeManager) { m.isCutOff = false })
	signed, _ = c.signWith(g.ChainID, g.FirstNonce+1, nil, box)
	c.relay(a, signed, allParties)
	c.commit(c.all()...)
	block := c.commit(c.all()...)
	created := crypto.CreateAddress(c.account(3), g.FirstNonce+1)
	call := fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x"]`, reader, common.BytesToHash(created[:]), block)
	atB, atC := c.portOf(b)("eth_call", call).Get("result").Str, c.portOf(c.nodes["C"])("eth_call", call).Get("result").Str
	if atB != "" && atB != atC {
		t.Errorf("the call at block %d returns %s at C, and %s at B", block, atC, atB)
	}
	c.edit("B", func(m *fakeManager) { maps.Copy(m.payloads, intact) })
	c.commit(c.rebuild("B"))
	now := c.portOf(c.nodes["B"])("eth_call", call)
	t.Log("after the repair:", now.Raw)
	if atB != "" && now.Get("result").Exists() && now.Get("result").Str != atB {
		t.Errorf("the call at B has returned %s, and returns %s after the repair", atB, now.Get("result").Str)
	}
}

// returnWithANewKey has C's key leave the network, and the others remove it. A user writes at the group's URL in the block away. The
// node then starts with a new key, and is added again. The user writes once more in the last block.
func returnWithANewKey(t *testing.T, key string, asksBefore bool) (c *consortium, g *statedb.Group, contract common.Address, away, last uint64) {
	n := newNetwork(t, "A", "B", "C", key).upgrade()
	for party, m := range n.managers {
		m.name = party
	}
	c = newConsortium(n, 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway(key)
	_, contract = c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
	c.commit(c.all()...)
	g = c.groupAt(a, abc)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", removing("C", contract))
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, ab)
	away = c.commit(c.all()...)
	c.continueCAs(key)
	if asksBefore {
		OpenPort(t, c.nodes[key], c.geth, g.Path())("eth_blockNumber", "[]")
	}
	c.change(c.nodes, "A", adding(key, contract))
	c.commit(c.all()...)
	parties := []string{"A", "B", key}
	if c.groupAt(a, parties).Path() != g.Path() {
		t.Fatal("the scene is wrong: the chain id has not moved")
	}
	signed, _ = c.signWith(g.ChainID, g.FirstNonce+1, &contract, []byte{7})
	c.relay(a, signed, parties)
	return c, g, contract, away, c.commit(c.all()...)
}

func (c *consortium) wantAnswerOfA(party, path, method, params, field string) {
	c.Helper()
	want, got := OpenPort(c.T, c.nodes["A"], c.geth, path)(method, params), OpenPort(c.T, c.nodes[party], c.geth, path)(method, params)
	if got.Get(field).Exists() && got.Get(field).Raw != want.Get(field).Raw {
		c.Errorf("%s: %s is %s at A, and %s at %s", method, field, want.Get(field).Raw, got.Get(field).Raw, party)
	}
}

func TestNonceOfAnAbsenceWithANewKey(t *testing.T) {
	t.Parallel()
	c, g, _, away, _ := returnWithANewKey(t, "N", false)
	c.wantAnswerOfA("N", g.Path(), "eth_getTransactionCount", fmt.Sprintf(`["%v","0x%x"]`, c.account(3), away), "result")
}

// Two groups of the returned node have the chain id: that of its former key, and the present one.
func TestGroupURLAfterAReturnWithANewKey(t *testing.T) {
	t.Parallel()
	later := "N" // a key whose group the store lists after the former key's
	for i := 0; wire.PartiesHash([]string{"A", "B", later}).Cmp(wire.PartiesHash(abc)) < 0; i++ {
		later = fmt.Sprint("N", i)
	}
	for _, scene := range []struct {
		key        string
		asksBefore bool
	}{{"N", false}, {"N", true}, {later, false}} {
		t.Run(fmt.Sprint(scene), func(t *testing.T) {
			t.Parallel()
			c, g, _, _, last := returnWithANewKey(t, scene.key, scene.asksBefore)
			c.wantAnswerOfA(scene.key, g.Path(), "eth_getLogs", fmt.Sprintf(`[{"fromBlock":"0x%x","toBlock":"0x%x"}]`, last, last), "result.#")
			c.wantAnswerOfA(scene.key, g.Path(), "eth_getTransactionCount", fmt.Sprintf(`["%v","latest"]`, c.account(3)), "result")
			c.wantAnswerOfA(scene.key, g.Path(), "eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, last), "result.#.logs.#")
		})
	}
}

// The same node is asked for the same block before and after a restart.
func TestGroupURLKeepsItsLogsThroughARestart(t *testing.T) {
	t.Parallel()
	c, g, _, _, last := returnWithANewKey(t, "N", true)
	ask := func() string {
		return OpenPort(t, c.nodes["N"], c.geth, g.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"0x%x","toBlock":"0x%x"}]`, last, last)).Get("result.#").Raw
	}
	first := ask()
	c.stops["N"]()
	c.startWith("N", c.stores["C"])
	c.commit(c.all()...)
	if now := ask(); first != "" && now != "" && now != first {
		t.Errorf("block %d had %s logs, and has %s", last, first, now)
	}
}

// C's node gets the new key N, which replaces the old one in one change. The node has never been away from the contract.
func TestNewKeyKeepsOldReads(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 42, abc...)
	c.commit(c.all()...)
	slot := fmt.Sprintf(`["%v","0x0","0x%x"]`, contract, c.commit(c.all()...))
	first := c.portOf(c.nodes["C"])("eth_getStorageAt", slot).Get("result").Str
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.continueCAs("N")
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: []string{"C"}, Add: []string{"N"}})
	c.commit(c.all()...)
	if now := c.portOf(c.nodes["N"])("eth_getStorageAt", slot); first == "" || now.Get("result").Str != first {
		t.Errorf("the slot was %s, and the answer is now %s", first, now.Raw)
	}
}

// D pauses its own group with A. Calls that do not concern it give their unused sender a balance.
func TestStrangerHoldsCallsWithABalance(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, own := c.private(d, 0, nil, box, "A")
	public := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
	c.public(1, nil, creationOf(vm.PUSH1, 32, vm.PUSH0, vm.RETURN))
	c.commit(c.all()...)
	from, port := common.Address{0xab, 0xcd}, c.portOf(a)
	call := fmt.Sprintf(`[{"from":"%v","to":"%v","data":"0x00"},"latest",{"%v":{"balance":"0xffff"}}]`, from, public, from)
	if answer := port("eth_call", call); !answer.Get("result").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	c.withheldWrite(own)
	c.commit(c.all()...)
	for _, method := range []string{"eth_call", "eth_estimateGas"} {
		if answer := port(method, call); !answer.Get("result").Exists() {
			t.Error(method, answer.Raw)
		}
	}
}

// C leaves a group, which gets a contract meanwhile, and returns with the same key. A call without a recipient looks at that contract.
func TestGroupURLDuringAnAbsence(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abc...).upgrade()
	for party, m := range n.managers {
		m.name = party
	}
	c := newConsortium(n, 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	g := c.groupAt(a, abc)
	c.change(c.nodes, "A", removing("C", contract))
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	c.relay(a, signed, ab)
	away := c.commit(c.all()...)
	created := crypto.CreateAddress(c.account(3), g.FirstNonce)
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: inOrder(contract, created), Add: []string{"C"}})
	c.commit(c.all()...)
	size := hexutil.Bytes(program.New().Push(created).Op(vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes())
	for _, q := range [][2]string{
		{"eth_getTransactionCount", fmt.Sprintf(`["%v","0x%x"]`, c.account(3), away)},
		{"eth_call", fmt.Sprintf(`[{"data":"%v"},"0x%x"]`, size, away)},
	} {
		want, got := OpenPort(t, a, c.geth, g.Path())(q[0], q[1]), OpenPort(t, c.nodes["C"], c.geth, g.Path())(q[0], q[1])
		t.Log(want.Raw, got.Raw)
		if got.Get("result").Exists() && got.Get("result").Str != want.Get("result").Str {
			t.Errorf("%s: %s at A, and %s at C", q[0], want.Raw, got.Raw)
		}
	}
}

func inOrder(a, b common.Address) []common.Address {
	if a.Cmp(b) > 0 {
		a, b = b, a
	}
	return []common.Address{a, b}
}

func logsOfBlock(block uint64) string {
	return fmt.Sprintf(`[{"fromBlock":"0x%x","toBlock":"0x%x"}]`, block, block)
}

// C's node gets the new key N, which replaces the old one in one change. Its backup is from just before that change.
func TestNewKeyRestoredFromBeforeItsReturn(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
	c.commit(c.all()...)
	g := c.groupAt(a, abc)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.continueCAs("N")
	c.backUp("N")
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: []string{"C"}, Add: []string{"N"}})
	c.commit(c.all()...)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, []string{"A", "B", "N"})
	last := c.commit(c.all()...)
	c.wantNoOtherAnswersAfterRestore("N", g.Path(), questionsAboutGroup(c, last))
}

func questionsAboutGroup(c *consortium, block uint64) [][3]string {
	return [][3]string{
		{"eth_getLogs", logsOfBlock(block), "result.#"},
		{"eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block), "result.#.logs.#"},
		{"eth_getTransactionCount", fmt.Sprintf(`["%v","0x%x"]`, c.account(3), block), "result"},
	}
}

// The others have removed C's old key. The node has the new key N, is backed up, and is then added again.
func TestReturnedKeyRestoredFromItsAbsence(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
	c.commit(c.all()...)
	g := c.groupAt(a, abc)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", removing("C", contract))
	c.continueCAs("N")
	c.backUp("N")
	c.change(c.nodes, "A", adding("N", contract))
	c.commit(c.all()...)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, []string{"A", "B", "N"})
	last := c.commit(c.all()...)
	questions := questionsAboutGroup(c, last)
	ask := func(q [3]string) gjson.Result { return OpenPort(t, c.nodes["N"], c.geth, g.Path())(q[0], q[1]) }
	var first []string
	for _, q := range questions {
		first = append(first, ask(q).Get(q[2]).Raw)
	}
	c.commit(c.restore("N"))
	for i, q := range questions {
		answer := ask(q)
		t.Log(q[0], first[i], answer.Get(q[2]).Raw, answer.Get("error").Raw)
		if now := answer.Get(q[2]).Raw; first[i] == "" || now != "" && now != first[i] {
			t.Errorf("%s: %s was %s, and is %s", q[0], q[2], first[i], now)
		}
	}
}

// The node that has returned with a new key is removed again, with its consent. Nobody cheats, and nothing is restored.
func TestReturnedKeyLeavesAgain(t *testing.T) {
	t.Parallel()
	c, g, contract, _, last := returnWithANewKey(t, "N", false)
	questions := questionsAboutGroup(c, last)
	ask := func(q [3]string) string { return OpenPort(t, c.nodes["N"], c.geth, g.Path())(q[0], q[1]).Get(q[2]).Raw }
	var first []string
	for _, q := range questions {
		first = append(first, ask(q))
	}
	c.change(c.nodes, "A", removing("N", contract))
	c.commit(c.all()...)
	for i, q := range questions {
		if now := ask(q); first[i] == "" || now != "" && now != first[i] {
			t.Errorf("%s: %s was %q, and is %q", q[0], q[2], first[i], now)
		}
	}
	signed, _ := c.signWith(g.ChainID, g.FirstNonce+2, &contract, []byte{7})
	c.relay(c.nodes["A"], signed, ab)
	later := c.commit(c.all()...)
	c.wantAnswerOfA("N", g.Path(), "eth_getLogs", logsOfBlock(later), "result.#")
	c.wantAnswerOfA("N", g.Path(), "eth_getTransactionCount", fmt.Sprintf(`["%v","latest"]`, c.account(3)), "result")
}

// takeAway stops a party's node, and leaves it out from then on.
func (c *consortium) takeAway(party string) {
	c.stops[party]()
	delete(c.nodes, party)
}

// continueCAs starts C's node, with its stores, under a new key.
func (c *consortium) continueCAs(key string) {
	c.edit(key, func(m *fakeManager) { m.former, m.payloads = []string{"C"}, maps.Clone(c.managers["C"].payloads) })
	c.startWith(key, c.stores["C"])
	c.commit(c.all()...)
}

// The others remove C's key, which gets no notice, and go on with a transaction from /storeraw. C's node returns with the new key N.
func TestStoredCallOfAnAbsenceHasOneReceiptAfterANewKey(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b, data := c.nodes["A"], c.nodes["B"], write(0, 4)
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", removing("C", contract))
	tx := c.stored("A", &contract, data)
	if err := a.DeliverStored(t.Context(), tx, &wire.Transaction{Data: data}, "", ab); err != nil {
		t.Fatal(err)
	}
	c.publish(tx)
	c.commit(c.all()...)
	c.continueCAs("N")
	away := c.statusAt(c.portOf(c.nodes["N"]), tx.Hash())
	c.change(c.nodes, "A", adding("N", contract))
	c.commit(c.all()...)
	c.wantValue(contract, 0, 4, a, c.nodes["N"])
	c.wantOneStatus("A, N before and after its return", c.statusAt(c.portOf(a), tx.Hash()), away, c.statusAt(c.portOf(c.nodes["N"]), tx.Hash()))
}

// As TestLaterContractAtTheRecipient, but D puts a proposal at the address.
func TestLaterProposalAtTheRecipient(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	block := c.commit(c.all()...)
	later := crypto.CreateAddress(c.account(0), c.nonces[c.account(0)])
	code := hexutil.Bytes(program.New().Push(42).Op(vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes())
	call := fmt.Sprintf(`[{"to":"%v"},"0x%x",{"%v":{"code":"%v"}}]`, later, block, later, code)
	port := OpenPort(t, a, c.geth, c.groupAt(a, ab).Path())
	first := port("eth_call", call).Get("result").Str
	if proposal, _ := c.propose(d, adding("C", c.contracts[1])); proposal != later || first == "" {
		t.Fatal("the scene is wrong:", first)
	}
	c.commit(c.all()...)
	if now := port("eth_call", call).Get("result").Str; now != "" && now != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now)
	}
}

// N's former key C has a contract with A and B. Any account sends 64 bytes to it. N also has a group with D alone.
func TestStrangerCannotHoldTheBlockReceiptsOfAGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "D", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, abc...)
	c.commit(c.all()...)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", removing("C", contract))
	c.continueCAs("N")
	n := c.nodes["N"]
	c.private(n, 0, nil, box, "D")
	c.until("the key is retired", func() bool { c.commit(n); return n.Ledger.Registry.AreRetired([]string{"C"}) })
	before := c.commit(c.all()...)
	c.public(3, &contract, write(0, 4))
	block := c.commit(c.all()...)
	path := c.groupAt(n, []string{"D", "N"}).Path()
	ask := func(x *Node, block uint64) string {
		return OpenPort(t, x, c.geth, path)("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block)).Get("error").Raw
	}
	if wrong := ask(n, before) + ask(c.nodes["D"], block); wrong != "" {
		t.Fatal("the scene is wrong:", wrong)
	}
	if refusal := ask(n, block); refusal != "" {
		t.Error("the URL of D and N refuses a block:", refusal)
	}
	if answer := c.portOf(n)("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block)); answer.Get("error").Exists() {
		t.Error("the plain URL refuses a block from after the key's retirement:", answer.Raw)
	}
	c.change(map[string]*Node{"A": a, "B": b, "N": n}, "A", adding("N", contract))
	c.commit(c.all()...)
	if refusal := ask(n, block); refusal != "" {
		t.Error("and still after N has returned to the other contract:", refusal)
	}
}

// Nobody cheats. C's old key was removed, and its node is added again with the key N. It is then restored from before that change.
func TestRestoredNewKeyServesNoOutdatedCopy(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, abc...)
	_, logger := c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 100, abc...)
	c.commit(c.all()...)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract, logger}, Remove: []string{"C"}})
	c.continueCAs("N")
	c.backUp("N")
	var digests []tm.Digest
	c.edit("N", func(m *fakeManager) { digests = slices.Clone(m.digests) })
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract, logger}, Add: []string{"N"}})
	c.set(a, 0, contract, 0, 42, "B", "N")
	c.private(a, 0, &logger, []byte{7}, "B", "N")
	block := c.commit(c.all()...)
	questions := [][3]string{
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0x0","0x%x"]`, contract, block), "result"},
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, contract), "result"},
		{"eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x%x"},"0x%x"]`, contract, word(0), block), "result"},
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x%x","toBlock":"0x%[2]x"}]`, logger, block), "result.#"},
	}
	ask := func(q [3]string) string { return c.portOf(c.nodes["N"])(q[0], q[1]).Get(q[2]).Raw }
	var served []string
	for _, q := range questions {
		if served = append(served, ask(q)); ask(q) == "" {
			t.Fatal("the scene is wrong:", q)
		}
	}
	// A and B are out of reach at first, so N has neither their payloads nor the digests that have come since its backup.
	c.stops["N"]()
	c.edit("A", func(m *fakeManager) { m.isCutOff = true })
	c.edit("B", func(m *fakeManager) { m.isCutOff = true })
	c.edit("N", func(m *fakeManager) {
		m.digests, m.comparisons = digests, map[string]string{"A": tm.ComparisonFailed, "B": tm.ComparisonFailed}
	})
	c.commit(c.restore("N"))
	for i, q := range questions {
		if now := ask(q); now != "" && now != served[i] {
			t.Errorf("%s %s was %s, and is %s", q[0], q[1], served[i], now)
		}
	}
}
