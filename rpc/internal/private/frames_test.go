package private

import (
	"bytes"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Slots in which a forwarder keeps the result of its last call.
const (
	successSlot = 100
	returnSlot  = 101
)

func deploy(runtime *program.Program) []byte {
	return program.New().ReturnViaCodeCopy(runtime.Bytes()).Bytes()
}

// forwarder passes its input on to a target, and carries on whether or not that call succeeds.
func forwarder(op vm.OpCode, target common.Address) []byte {
	code := program.New().Op(vm.CALLDATASIZE).Push(0).Push(0).Op(vm.CALLDATACOPY).Push(32).Push(64).Op(vm.CALLDATASIZE).Push(0)
	if op == vm.CALL || op == vm.CALLCODE {
		code.Push(0)
	}
	code.Push(target).Op(vm.GAS, op).Push(successSlot).Op(vm.SSTORE)
	return deploy(code.Push(64).Op(vm.MLOAD).Push(returnSlot).Op(vm.SSTORE).Return(64, 32))
}

// factory creates a box with the same salt in each call, and stores whether that worked.
var factory = deploy(program.New().Create2(box, 7).Op(vm.ISZERO, vm.ISZERO).Push(successSlot).Op(vm.SSTORE))

func childOf(factory common.Address) common.Address {
	return crypto.CreateAddress2(factory, [32]byte(word(7)), crypto.Keccak256(box))
}

func write(slot, value uint64) []byte { return slices.Concat(word(slot), word(value)) }

var ab, abc = []string{"A", "B"}, []string{"A", "B", "C"}

func TestCallToContractOfOtherPartiesFails(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	_, target := n.private(a, 0, nil, box, "B")
	for _, op := range []vm.OpCode{vm.CALL, vm.CALLCODE, vm.DELEGATECALL, vm.STATICCALL} {
		_, proxy := n.private(a, 0, nil, forwarder(op, target), "B", "C")
		block := n.commit(a, b, c)
		for _, data := range [][]byte{write(1, 2), nil} {
			call := wire.Transaction{To: &proxy, Data: data, Gas: 1e6, Parties: abc}
			_, err := a.deliverNow(t.Context(), &call, "", abc)
			n.wantError(err, target.String(), "is private to A and B: add C")
			result, err := b.Call(t.Context(), &call, block)
			if err != nil {
				t.Fatal(err)
			}
			n.wantError(result.Err, target.String(), "is private to A and B")

			tx, _ := n.private(c, 2, &proxy, data, abc...) // C does not know the target
			n.commit(a, b, c)
			if op == vm.STATICCALL {
				n.wantReceipt(tx, "", a, b, c)
			} else {
				n.wantReceipt(tx, target.String()+", "+evm.NotShared, a, b, c)
			}
			n.wantValue(proxy, successSlot, 0, a, b, c)
		}
	}
	n.wantValue(target, 1, 0, a, b)
}

func TestRevertAfterCodeCheckNamesTheAddress(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a, b := n.running("A"), n.running("B")
	_, target := n.private(a, 0, nil, box)
	_, user := n.private(a, 0, nil, deploy(program.New().Push(target).Op(vm.EXTCODESIZE).Push(0).Push(0).Op(vm.REVERT)), "B")
	n.commit(a, b)
	tx, _ := n.private(b, 1, &user, nil, "A")
	n.commit(a, b)
	n.wantReceipt(tx, "execution reverted after a contract looked at "+target.String(), a, b)
}

func TestCallsToAccountsAndPrecompilesSucceed(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A")
	a := n.running("A")
	n.public(1, &common.Address{1}, nil)
	for _, target := range []common.Address{n.account(0), n.account(1), common.HexToAddress("0x04")} {
		_, user := n.private(a, 0, nil, forwarder(vm.CALL, target))
		n.commit(a)
		tx, _ := n.private(a, 0, &user, word(1))
		n.commit(a)
		n.wantReceipt(tx, "", a)
		n.wantValue(user, successSlot, 1, a)
	}
}

func TestContractWithMorePartiesIsReadOnly(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	// All in one block, as a read must not depend on what has been committed.
	_, shared := n.private(a, 0, nil, box, abc...)
	n.force(a, 0, wire.Transaction{To: &shared, Data: write(1, 42), Parties: abc})
	_, deal := n.private(a, 0, nil, forwarder(vm.CALL, shared), "B")
	_, proxy := n.private(a, 0, nil, forwarder(vm.DELEGATECALL, shared), "B")
	read, _ := n.force(a, 0, wire.Transaction{To: &deal, Data: word(1), Parties: ab})
	n.commit(a, b, c)
	n.wantReceipt(read, "", a, b)
	n.wantValue(deal, returnSlot, 42, a, b)

	reason := shared.String() + " is private to A, B and C: a transaction of only A and B can read it, but not change it"
	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &deal, Data: write(1, 7), Gas: 1e6}, "", ab)
	n.wantError(err, reason)
	refused, _ := n.force(a, 0, wire.Transaction{To: &deal, Data: write(1, 7), Parties: ab})
	n.set(a, 0, proxy, 1, 9, "B")
	n.commit(a, b, c)
	n.wantReceipt(refused, reason, a, b)
	n.wantValue(shared, 1, 42, a, b, c)
	n.wantValue(proxy, 1, 9, a, b)
	n.agree(shared, a, b, c)
}

func TestVersion1KeepsItsRules(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	n.managers["B"].version = wire.Version1
	a, b := n.running("A"), n.running("B")
	_, shared := n.private(a, 0, nil, box, abc...)
	_, deal := n.private(a, 0, nil, forwarder(vm.CALL, shared), "B")
	n.commit(a, b)
	n.set(a, 0, shared, 1, 42, abc...)
	read, _ := n.force(a, 0, wire.Transaction{To: &deal, Data: word(1), Parties: ab, Version: wire.Version1})
	n.commit(a, b)
	n.wantReceipt(read, "", a, b)
	n.wantValue(deal, successSlot, 1, a, b)
	n.wantValue(deal, returnSlot, 0, a, b)

	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &deal, Data: word(1), Gas: 1e6}, "", ab)
	n.wantError(err, shared.String(), "needs this release")
	_, err = a.deliverNow(t.Context(), &wire.Transaction{Data: box, Mandatory: []string{"B"}}, "", ab)
	n.wantError(err, "upgrade B")
	_, err = a.PlanChange(t.Context(), wire.ChangeRequest{Contracts: []common.Address{deal}, Add: []string{"C"}})
	n.wantError(err, "upgrade B")
}

func TestCreate2CollidesWhoeverHasTheChild(t *testing.T) {
	t.Parallel()
	inBothVersions(t, func(t *testing.T, created int) {
		n := newNetwork(t, "A", "B", "C")
		nodes := map[string]*Node{"A": n.running("A"), "B": n.running("B"), "C": n.running("C")}
		a, b, c := nodes["A"], nodes["B"], nodes["C"]
		for _, change := range []func(factory common.Address) wire.ChangeRequest{
			func(f common.Address) wire.ChangeRequest { return adding("C", childOf(f)) },
			func(f common.Address) wire.ChangeRequest { return adding("C", f) },
			func(f common.Address) wire.ChangeRequest { return removing("B", childOf(f)) },
		} {
			_, contract := n.private(a, 0, nil, factory, "B")
			child := childOf(contract)
			n.force(a, 0, wire.Transaction{To: &contract, Parties: ab, Version: created})
			n.force(a, 0, wire.Transaction{To: &child, Data: write(1, 7), Parties: ab})
			n.commit(a, b, c)
			n.wantValue(contract, successSlot, 1, a, b)
			n.change(nodes, "A", change(contract))

			parties, _ := a.Contract(contract)
			var executors []*Node
			for _, party := range parties {
				executors = append(executors, nodes[party])
			}
			again, _ := n.force(executors[len(executors)-1], 1, wire.Transaction{To: &contract, Parties: parties})
			n.commit(a, b, c)
			n.wantReceipt(again, "", executors...)
			n.wantValue(contract, successSlot, 0, executors...)
			n.wantValue(child, 1, 7, a, b)
			n.agree(contract, executors...)
		}
	})
}

// CREATE3 with a helper that destroys itself, and so can be created again.
func TestChildOfDestroyedCreatorCollides(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	nodes := map[string]*Node{"A": n.running("A"), "B": n.running("B")}
	a, b := nodes["A"], nodes["B"]
	helper := program.New().Create2(box, 7).Op(vm.POP, vm.CALLER, vm.SELFDESTRUCT).Bytes()
	_, contract := n.private(a, 0, nil, deploy(program.New().Create2(helper, 1)))
	child := childOf(crypto.CreateAddress2(contract, [32]byte(word(1)), crypto.Keccak256(helper)))
	n.force(a, 0, wire.Transaction{To: &contract, Parties: []string{"A"}})
	n.commit(a, b)
	if !a.IsPrivate(child) {
		t.Fatal("the child was not created")
	}
	n.change(nodes, "A", adding("B", contract))
	again, _ := n.private(b, 1, &contract, nil, "A")
	n.commit(a, b)
	n.wantReceipt(again, "", a, b)
	if b.IsPrivate(child) {
		t.Error("B has created the child again")
	}
}

func TestCallThroughPublicContractSeesAllPrivateContracts(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box, "B")
	n.force(a, 0, wire.Transaction{To: &contract, Data: write(1, 42), Parties: ab})
	multicall := crypto.CreateAddress(n.account(1), 0)
	n.public(1, nil, deploy(program.New().Mstore(word(1), 0).StaticCall(nil, contract, 0, 32, 32, 32).Return(32, 32)))
	block := n.commit(a)
	result, err := a.Call(t.Context(), &wire.Transaction{To: &multicall, Gas: 1e6}, block)
	if err != nil || !bytes.Equal(result.Return, word(42)) {
		t.Errorf("%+v %v", result, err)
	}
}

func TestReachesOthersIgnoresData(t *testing.T) {
	for code, want := range map[string]bool{
		"60f100":     false, // PUSH1 with the byte of CALL
		"00fea2f1f4": false, // metadata
		"005bf4":     true,
		"5f3b":       true,
	} {
		if got := ledger.ReachesOthers(common.FromHex(code)); got != want {
			t.Errorf("%s: got %v", code, got)
		}
	}
}
