package private

import (
	"bytes"
	"context"
	"crypto/sha512"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// box stores the second word of its input in the slot that the first names, with an event that has the slot as its topic. With
// one word as input it returns the slot's value.
var box = creationOf(boxCode...)

var boxCode = []vm.OpCode{
	vm.PUSH1, 64, vm.CALLDATASIZE, vm.LT, vm.PUSH1, 23, vm.JUMPI,
	vm.PUSH1, 32, vm.CALLDATALOAD, vm.PUSH1, 0, vm.CALLDATALOAD, vm.SSTORE,
	vm.PUSH1, 0, vm.CALLDATALOAD, vm.PUSH1, 0, vm.PUSH1, 0, vm.LOG1, vm.STOP,
	vm.JUMPDEST, vm.PUSH1, 0, vm.CALLDATALOAD, vm.SLOAD, vm.PUSH1, 0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH1, 0, vm.RETURN,
}

// creationOf returns the code that creates a contract with this one.
func creationOf(code ...vm.OpCode) []byte {
	runtime := make([]byte, len(code))
	for i, each := range code {
		runtime[i] = byte(each)
	}
	return program.New().ReturnViaCodeCopy(runtime).Bytes()
}

func word(n uint64) []byte { return common.LeftPadBytes(wire.Number(n), 32) }

func TestOnlyPartiesHaveContract(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	created, contract := n.private(a, 0, nil, box, "B")
	n.commit(a, b, c)
	if receipt := n.receipt(a, created); receipt.Status != 1 || *receipt.Contract != contract {
		t.Fatalf("%+v", receipt)
	}
	set, _ := n.private(b, 1, &contract, append(word(7), word(42)...), "A")
	block := n.commit(a, b, c)
	for _, x := range []*Node{a, b} {
		receipt := n.receipt(x, set)
		if receipt.Status != 1 || len(receipt.Logs) != 1 || receipt.Logs[0].Index != statedb.FirstLog || receipt.Block != block {
			t.Errorf("%+v", receipt)
		}
		value, err := x.servedStorage(contract, common.BytesToHash(word(7)), block)
		if err != nil || !bytes.Equal(value[:], word(42)) {
			t.Error(value, err)
		}
		if value, err = x.servedStorage(contract, common.BytesToHash(word(7)), block-1); err != nil || value != (common.Hash{}) {
			t.Error("the block before", value, err)
		}
		result, err := x.Call(context.Background(), &wire.Transaction{To: &contract, Data: word(7), Gas: 1e6}, block)
		if err != nil || !bytes.Equal(result.Return, word(42)) {
			t.Errorf("%+v %v", result, err)
		}
	}
	if _, isPrivate := c.Contract(contract); isPrivate {
		t.Error("C has the contract")
	}
	if receipt, err := c.servedReceipt(set); receipt != nil || err != nil {
		t.Error(receipt, err)
	}
}

// One contract sees the same block, publicly and privately.
func TestBlockContextEqualsPublic(t *testing.T) {
	t.Parallel()
	probes := []vm.OpCode{
		vm.COINBASE, vm.TIMESTAMP, vm.NUMBER, vm.PREVRANDAO, vm.GASLIMIT, vm.CHAINID, vm.BASEFEE, vm.BLOBBASEFEE, vm.ORIGIN,
		vm.CALLER, vm.CALLVALUE,
	}
	code := program.New()
	for slot, probe := range probes {
		code.Op(probe).Push(slot + 100).Op(vm.SSTORE)
	}
	for slot, back := range []int{1, 2, 9} {
		code.Push(back).Op(vm.NUMBER, vm.SUB, vm.BLOCKHASH).Push(slot + 200).Op(vm.SSTORE)
	}
	code.Push(1 << 20).Op(vm.CLZ).Push(300).Op(vm.SSTORE)
	code.Op(vm.CALLER, vm.BALANCE, vm.ISZERO).Push(301).Op(vm.SSTORE)
	code.Op(vm.CALLER, vm.EXTCODEHASH).Push(302).Op(vm.SSTORE)
	code.Push(4).Op(vm.EXTCODEHASH).Push(303).Op(vm.SSTORE) // a precompile
	probe := creationOf(opcodes(code.Bytes())...)

	n := newNetwork(t, "A")
	a := n.running("A")
	public := crypto.CreateAddress(n.account(0), 0)
	n.public(0, nil, probe)
	_, private := n.private(a, 0, nil, probe)
	for range 10 {
		n.commit(a)
	}
	n.public(0, &public, nil)
	call, _ := n.private(a, 0, &private, nil)
	block := n.commit(a)
	if receipt := n.receipt(a, call); receipt.Status != 1 {
		t.Fatalf("%+v", receipt)
	}
	seen := evm.NewPublic(t.Context(), a.Chain.Geth, a.Head.Hash)
	for slot := range 400 {
		at := common.BytesToHash(word(uint64(slot)))
		expected, err := seen.Slot(public, at)
		found, failure := a.servedStorage(private, at, block)
		if err != nil || failure != nil || found != expected {
			t.Errorf("slot %d: %v instead of %v, %v, %v", slot, found, expected, err, failure)
		}
		if is := slot - 100; expected == (common.Hash{}) && is >= 0 && is < len(probes) && probes[is] != vm.COINBASE && probes[is] != vm.CALLVALUE {
			t.Errorf("%v tells nothing", probes[is])
		}
	}
}

func opcodes(code []byte) []vm.OpCode {
	found := make([]vm.OpCode, len(code))
	for i, each := range code {
		found[i] = vm.OpCode(each)
	}
	return found
}

func TestFailedTransactionsHaveReason(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	public := crypto.CreateAddress(n.account(1), 0)
	n.public(1, nil, box)
	_, contract := n.private(a, 0, nil, box, "B")
	block := n.commit(a, b)
	write := append(word(1), word(1)...)
	call := func(code *program.Program) []byte { return code.Op(vm.STOP).Bytes() }
	for reason, code := range map[string][]byte{
		"cannot write to the public account": call(program.New().Mstore(write, 0).Call(nil, public, 0, 0, 64, 0, 0)),
		"execution reverted: no": call(program.New().Mstore(append(common.FromHex("08c379a0"),
			append(append(word(32), word(2)...), common.RightPadBytes([]byte("no"), 32)...)...), 0).Push(100).Push(0).Op(vm.REVERT)),
		"out of gas": call(program.New().Push(1).Push(1 << 40).Op(vm.MSTORE)),
	} {
		tx, _ := n.private(a, 0, nil, code, "B")
		n.commit(a, b)
		for _, x := range []*Node{a, b} {
			if receipt := n.receipt(x, tx); receipt.Status != 0 || !strings.Contains(receipt.Reason, reason) || receipt.GasUsed == 0 {
				t.Errorf("%+v", receipt)
			}
		}
		result, err := a.Call(t.Context(), &wire.Transaction{Data: code, Gas: 1e6, Parties: []string{"A", "B"}}, block)
		if err != nil || result.Err == nil || !strings.Contains(evm.RevertReason(result.Err, result.Revert), reason) {
			t.Errorf("%+v %v", result, err)
		}
	}
	if _, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", nil); err == nil || !strings.Contains(err.Error(), `is private to A and B: set privateFor to ["B"]`) {
		t.Error(err)
	}
	if _, err := a.deliverNow(t.Context(), &wire.Transaction{To: &public}, "", nil); err == nil || !strings.Contains(err.Error(), "no private contract") {
		t.Error(err)
	}
}

// One party keeps the others busy with endless loops. Other parties' transactions in the same block run all the same.
func TestPrivateGasIsLimitedPerBlock(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	_, endless := n.private(a, 0, nil, creationOf(vm.JUMPDEST, vm.PUSH1, 0, vm.JUMP), "B")
	_, other := n.private(b, 1, nil, box)
	n.commit(a, b)
	most := evm.PrivateGasFactor * int(a.Latest.Load().GasLimit) / 5_000_000 // as much gas as each transaction has here
	var loops []common.Hash
	for range most + 3 {
		tx, _ := n.private(a, 0, &endless, nil, "B")
		loops = append(loops, tx)
	}
	set := n.set(b, 1, other, 1, 2)
	block := n.commit(a, b)
	for _, x := range []*Node{a, b} {
		last := n.receipt(x, loops[len(loops)-1])
		if n.receipt(x, loops[0]).GasUsed == 0 || last.Block != block || last.GasUsed != 0 || !strings.Contains(last.Reason, "used up") {
			t.Errorf("%+v", last)
		}
	}
	if n.receipt(b, set).Status != 1 {
		t.Error("parties hinder others")
	}
}

// A marker with another sender or nonce than its payload changes nothing, and its receipt says so.
func TestCopiedMarkersDoNothing(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box)
	n.commit(a)
	delivered, err := a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Nonce: 1, To: &contract, Data: append(word(1), word(5)...), Gas: 1e6}, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	copied := n.public(1, &wire.MarkerAddress, delivered)
	real := n.public(0, &wire.MarkerAddress, delivered)
	again := n.public(0, &wire.MarkerAddress, delivered)
	n.commit(a)
	if receipt := n.receipt(a, real.Hash()); receipt.Status != 1 || len(receipt.Logs) != 1 {
		t.Errorf("%+v", receipt)
	}
	for _, tx := range []common.Hash{copied.Hash(), again.Hash()} {
		if receipt := n.receipt(a, tx); receipt.Status != 0 || receipt.GasUsed != 0 || !strings.Contains(receipt.Reason, "sender and nonce") {
			t.Errorf("%+v", receipt)
		}
	}
}

func TestStoredPayloadRuns(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	n.managers["A"].always = []string{"C"}
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	store := func(data []byte) []byte { // as /storeraw
		hash := sha512.Sum512(data)
		n.Lock()
		defer n.Unlock()
		n.managers["A"].payloads[string(hash[:])] = &tm.Payload{Payload: data, Sender: "A"}
		return hash[:]
	}
	contract := crypto.CreateAddress(n.account(0), 0)
	for _, step := range []struct {
		to   *common.Address
		data []byte
	}{{nil, box}, {&contract, append(word(1), word(9)...)}} {
		tx := n.sign(0, step.to, store(step.data))
		if err := a.DeliverStored(t.Context(), tx, new(wire.Transaction), "", []string{"B"}); err != nil {
			t.Fatal(err)
		}
		n.publish(tx)
		n.commit(a, b, c)
	}
	for _, x := range []*Node{a, b, c} {
		if value, err := x.servedStorage(contract, common.BytesToHash(word(1)), x.Status().Block); value != common.BytesToHash(word(9)) {
			t.Error(value, err)
		}
		if parties, _ := x.Contract(contract); len(parties) != 3 {
			t.Error(parties)
		}
	}
}

// A call creates the contract, in a block without another creation.
func TestFactoryChildHasSameParties(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	_, factory := n.private(a, 0, nil, creationOf(opcodes(program.New().Create2(box, 7).Bytes())...), "B")
	n.commit(a, b)
	n.private(a, 0, &factory, nil, "B")
	n.commit(a, b)
	made := crypto.CreateAddress2(factory, [32]byte(word(7)), crypto.Keccak256(box))
	for _, x := range []*Node{a, b} {
		if parties, _ := x.Contract(made); !slices.Equal(parties, []string{"A", "B"}) {
			t.Fatal(parties)
		}
	}
	n.set(b, 1, made, 1, 2, "A")
	n.commit(a, b)
	if value := n.value(a, made, 1); value != common.BytesToHash(word(2)) {
		t.Error(value)
	}
}

func TestSubscribersGetPublicBlocks(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.running("A")
	n.commit(a)
	blocks := a.Blocks(t.Context())
	n.public(0, nil, box)
	if block := n.commit(a); len(blocks) != 1 || (<-blocks).Number != block {
		t.Error("the public logs of the block are not sent")
	}
}
