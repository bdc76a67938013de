package private

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

var sizeReader = creationOf(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN)

// A call to a public contract overrides a slot of a private one, and therefore sees it. The node then loses its payloads.
func TestCallWithOverridesWhileTheNodeRecovers(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	contract, reader := c.contracts[2], crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
	c.public(1, nil, program.New().ReturnViaCodeCopy(program.New().StaticCall(nil, contract, 0, 32, 0, 32).Return(0, 32).Bytes()).Bytes())
	c.set(a, 0, contract, 0, 42, "B")
	block := c.commit(c.all()...)
	call := fmt.Sprintf(`[{"to":"%v"},"0x%x",{"%v":{"stateDiff":{"%v":"%v"}}}]`, reader, block, contract, common.Hash{9}, common.Hash{9})
	c.wantNoOtherAnswersAfterRestore("B", "/", [][3]string{{"eth_call", call, "result"}})
}

// The guard stops the group that had the chain id when a user signed a transaction.
func TestGuardCoversTheNoncesOfAFormerGroup(t *testing.T) {
	t.Parallel()
	c, contract, _, _ := logger(t, abd)
	g := c.groupAt(c.nodes["A"], abd)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	marker := c.relay(c.nodes["A"], signed, abd)
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("D", contract))
	block := c.commit(c.all()...)
	ask := func(at string) string {
		return OpenPort(t, c.nodes["B"], c.geth, g.Path())("eth_getTransactionCount", fmt.Sprintf(`["%v","%s"]`, c.account(3), at)).Get("result").Str
	}
	first := ask("latest")
	if first != hexutil.EncodeUint64(g.FirstNonce+1) {
		t.Fatal("the scene is wrong:", first)
	}
	c.stopByDamage(marker, damageSignature)
	for _, at := range []string{hexutil.EncodeUint64(block), "latest", "pending"} {
		if now := ask(at); now != "" && now != first {
			t.Errorf("the nonce at %s was %s, and is %s", at, first, now)
		}
	}
}

// As TestGuardCoversAContractThatHasVanished, but the contract has got the reader's other party since its creation.
func TestGuardCoversAVanishedContractThatHasMoved(t *testing.T) {
	t.Parallel()
	c, _, _, _ := logger(t, abd)
	a := c.nodes["A"]
	_, reader := c.private(c.nodes["B"], 0, nil, sizeReader, "C")
	c.commit(c.all()...)
	code := append(append([]byte{}, box...), 0xfe, 0xfe)
	tx, wider := c.private(a, 0, nil, code, abd...)
	c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", wider))
	block := c.commit(c.all()...)
	call := fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x"]`, reader, common.BytesToHash(wider[:]), block)
	first := c.portOf(c.nodes["B"])("eth_call", call).Get("result").Str
	port := c.portOf(c.stopByShorterCall(tx, code))
	now := port("eth_call", call)
	if now.Get("result").Exists() && now.Get("result").Str != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now.Get("result").Str)
	}
}

// A contract of A and B gets D, and then C. A contract of B and C reads it. B is restored, and lacks only the creation's payload.
func TestCallBehindTwoChangesThatWait(t *testing.T) {
	t.Parallel()
	for name, steps := range map[string][][]string{"one change, as a control": {{"C", "D"}}, "two changes": {{"D"}, {"C"}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, _, _, _ := logger(t, ab)
			a, keeps := c.nodes["A"], false
			_, reader := c.private(c.nodes["B"], 0, nil, sizeReader, "C")
			c.commit(c.all()...)
			code := slices.Concat(box, []byte{0xfe, 0xfe})
			_, contract := c.private(a, 0, nil, code, "B")
			c.commit(c.all()...)
			for _, added := range steps {
				c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Add: added, KeepChainID: &keeps})
				c.commit(c.all()...)
			}
			block := c.commit(c.all()...)
			c.edit("B", func(m *fakeManager) {
				kept := maps.Clone(m.payloads)
				for hash, payload := range kept {
					if call := wire.Decode(payload.Payload); call != nil && slices.Equal(call.Data, code) {
						delete(kept, hash)
					}
				}
				c.backups["B"] = backup{"", kept}
			})
			call := fmt.Sprintf(`[{"to":"%v","data":"%v"},"%%s"]`, reader, common.BytesToHash(contract[:]))
			c.wantNoOtherAnswersAfterRestore("B", "/", [][3]string{
				{"eth_call", fmt.Sprintf(call, hexutil.EncodeUint64(block)), "result"},
				{"eth_call", fmt.Sprintf(call, "latest"), "result"},
			})
		})
	}
}

// D withholds a creation. A call to a public contract overrides a slot of that contract, and reads another one.
func TestCallWithOverridesWhileACreationIsWithheld(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	reader := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
	c.public(1, nil, sizeReader)
	var contract common.Address
	c.withholding("D", []string{"A"}, func() { _, contract = c.private(d, 0, nil, box, "A", "B") })
	block := c.commit(c.all()...)
	call := fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x",{"%v":{"stateDiff":{"%v":"%v"}}}]`,
		reader, common.BytesToHash(contract[:]), block, contract, common.Hash{9}, common.Hash{9})
	first := c.portOf(a)("eth_call", call).Get("result").Str
	c.deliver("D", "A")
	c.untilFree(a)
	if now := c.portOf(a)("eth_call", call).Get("result").Str; first != "" && now != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now)
	}
}

// The guard has stopped a group on B, where one of its contracts has vanished. A new transaction of a smaller group reads that.
func TestTransactionThatReadsAStoppedGroupHasOneReceipt(t *testing.T) {
	t.Parallel()
	c, _, _, _ := logger(t, abd)
	a := c.nodes["A"]
	// It logs as many bytes as the code at an address has.
	_, reader := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE, vm.PUSH0, vm.LOG0), "B")
	c.commit(c.all()...)
	_, wider := c.private(a, 0, nil, box, abd...)
	c.commit(c.all()...)
	b := c.damageLastPayload("B", []byte{byte(vm.INVALID)})
	c.edit("B", func(m *fakeManager) { m.isCutOff = false })
	tx, _ := c.private(a, 0, &reader, common.BytesToHash(wider[:]).Bytes(), "B")
	c.commit(c.all()...)
	port, hash := c.portOf(b), fmt.Sprintf(`["%v"]`, tx)
	atA, atB := c.portOf(a)("eth_getTransactionReceipt", hash), port("eth_getTransactionReceipt", hash)
	if answer := port("eth_getCode", fmt.Sprintf(`["%v","latest"]`, wider)); answer.Get("error.data.reason").Str != "stopped" || !atA.Get("result.logs.0").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw, atA.Raw)
	}
	if want, got := atA.Get("result.logs.0.data").Str, atB.Get("result.logs.0.data").Str; atB.Get("result.status").Exists() && got != want {
		t.Errorf("the log has %d bytes at A, and %d at B", len(want)/2-1, len(got)/2-1)
	}
}

// The guard has stopped the former holder of a chain id on B, where a user's nonce is now wrong. The user sends the next transaction.
func TestSignedTransactionAfterAStoppedHolderHasOneReceipt(t *testing.T) {
	t.Parallel()
	c, contract, _, _ := logger(t, abd)
	a := c.nodes["A"]
	g := c.groupAt(a, abd)
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	marker := c.relay(a, signed, abd)
	c.commit(c.all()...)
	c.change(c.nodes, "A", removing("D", contract))
	c.commit(c.all()...)
	b := c.stopByDamage(marker, damageSignature)
	c.edit("B", func(m *fakeManager) { m.isCutOff = false })
	signed, _ = c.signWith(g.ChainID, g.FirstNonce+1, &contract, []byte{8})
	next := c.relay(a, signed, ab)
	c.commit(c.all()...)
	atA, atB := c.statusAt(c.portOf(a), next), c.statusAt(c.portOf(b), next)
	if atA != "0x1" {
		t.Fatal("the scene is wrong:", atA)
	}
	if atB != "" && atB != atA {
		t.Errorf("the status is %s at A, and %s at B: %s", atA, atB, c.receipt(b, next).Reason)
	}
}

// D pauses its own group with A. A call to a contract of A and B overrides the balance of an unused account.
func TestStrangerCannotHoldACallWithOverrides(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, own := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	from := common.Address{0xab, 0xcd}
	plain := fmt.Sprintf(`[{"from":"%v","to":"%v","data":"%v"},"latest"`, from, c.contracts[2], common.Hash{})
	funded := plain + fmt.Sprintf(`,{"%v":{"balance":"0xffff"}}]`, from)
	port := c.portOf(a)
	if answer := port("eth_call", funded); !answer.Get("result").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	c.withheldWrite(own)
	c.commit(c.all()...)
	if answer := port("eth_call", plain+"]"); !answer.Get("result").Exists() {
		t.Fatal("the scene is wrong:", answer.Raw)
	}
	if answer := port("eth_call", funded); !answer.Get("result").Exists() {
		t.Error(answer.Raw)
	}
}

// A call at a fixed block overrides an empty address. D creates a private contract there afterwards.
func TestLaterContractKeepsAnOldCallWithOverrides(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	reader := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)])
	c.public(1, nil, sizeReader)
	block := c.commit(c.all()...)
	later := crypto.CreateAddress(c.account(0), c.nonces[c.account(0)])
	call := fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x",{"%v":{"balance":"0x1"}}]`, reader, common.BytesToHash(c.contracts[2][:]), block, later)
	first := c.portOf(a)("eth_call", call).Get("result").Str
	if _, created := c.private(d, 0, nil, box, "A"); created != later || first == "" {
		t.Fatal("the scene is wrong:", first)
	}
	c.commit(c.all()...)
	if now := c.portOf(a)("eth_call", call).Get("result").Str; now != "" && now != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now)
	}
}

// C's key leaves the network, and the others remove it from a contract. The node returns with the new key N, and is added again. After
// a restore it lacks the payload of one call from its earlier time.
func TestReturnWithANewKeyKeepsOldLogs(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "N").upgrade(), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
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
			return call != nil && string(call.Data) == "\x13\x13"
		})
		c.backups["N"] = backup{"", kept}
	})
	c.wantNoOtherAnswersAfterRestore("N", "/", [][3]string{
		{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0","toBlock":"0x%x"}]`, contract, block), "result.#"},
	})
	t.Log("holds:", len(c.nodes["N"].CurrentHolds()), "incidents:", c.nodes["N"].Status().Incidents)
}

// A call to a private contract brings code for an unused address along. The contract's creation arrives while the call waits.
func TestCallWithOverridesThatWaitsForItsRecipient(t *testing.T) {
	t.Parallel()
	for name, overrides := range map[string]string{"no overrides, as a control": "", "code": fmt.Sprintf(`,{"%v":{"code":"0x00"}}`, common.Address{0xab, 0xcd})} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			var contract common.Address
			c.withholding("D", []string{"A"}, func() { _, contract = c.private(d, 0, nil, box, "A", "B") })
			block := c.commit(c.all()...)
			call := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"0x%x"%s]`, contract, block, overrides)
			port, answers := c.portOf(a), make(chan gjson.Result, 1)
			go func() { answers <- port("eth_call", call) }()
			time.Sleep(300 * time.Millisecond)
			c.deliver("D", "A")
			first := <-answers
			c.untilFree(a)
			later, atB := port("eth_call", call), c.portOf(b)("eth_call", call)
			t.Log(first.Raw)
			if !later.Get("result").Exists() {
				t.Fatal("the scene is wrong:", later.Raw)
			}
			if first.Get("result").Exists() && first.Get("result").Str != later.Get("result").Str {
				t.Errorf("the call at block %d has returned %s at A, then %s; at B %s", block, first.Get("result").Raw, later.Get("result").Raw, atB.Get("result").Raw)
			}
		})
	}
}

// The same call has had an answer at B. B is restored, and its payloads come back while the call waits. Nobody cheats.
func TestCallWithOverridesThatWaitsForARecovery(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.set(a, 0, c.contracts[2], 0, 42, "B")
	block := c.commit(c.all()...)
	call := fmt.Sprintf(`[{"to":"%v","data":"0x00"},"0x%x",{"%v":{"code":"0x00"}}]`, c.contracts[2], block, common.Address{0xab, 0xcd})
	first := c.portOf(b)("eth_call", call).Get("result").Str
	if first != (common.Hash{31: 42}).Hex() {
		t.Fatal("the scene is wrong:", first)
	}
	b = c.restore("B")
	c.commit(b)
	port, answers := c.portOf(b), make(chan gjson.Result, 1)
	go func() { answers <- port("eth_call", call) }()
	time.Sleep(300 * time.Millisecond)
	c.deliver("A", "B")
	c.deliver("D", "B")
	now := <-answers
	t.Log(now.Raw)
	if now.Get("result").Exists() && now.Get("result").Str != first {
		t.Errorf("the call at block %d has returned %s, and now returns %s", block, first, now.Get("result").Raw)
	}
}
