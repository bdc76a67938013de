package private

import (
	"bytes"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestCallToContractOfOtherPartiesFails(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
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
	})
}

func TestRevertAfterCodeCheckNamesTheAddress(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, b := n.running("A"), n.running("B")
		_, target := n.private(a, 0, nil, box)
		_, user := n.private(a, 0, nil, deploy(program.New().Push(target).Op(vm.EXTCODESIZE).Push(0).Push(0).Op(vm.REVERT)), "B")
		n.commit(a, b)
		tx, _ := n.private(b, 1, &user, nil, "A")
		n.commit(a, b)
		n.wantReceipt(tx, "execution reverted after a contract looked at "+target.String(), a, b)
	})
}

func TestCallsToAccountsAndPrecompilesSucceed(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A")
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
	})
}

func TestContractWithMorePartiesIsReadOnly(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B", "C")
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
	})
}

func TestCreate2CollidesWhoeverHasTheChild(t *testing.T) {
	inVersions(t, func(t *testing.T, created int) {
		n := newNetworkOfVersion(t, max(created, wire.Version3), "A", "B", "C")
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
	}, wire.Version1, wire.Version2, wire.LatestVersion)
}

// CREATE3 with a helper that destroys itself, and so can be created again.
func TestChildOfDestroyedCreatorCollides(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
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
	})
}

func TestCallThroughPublicContractSeesAllPrivateContracts(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n := newNetworkOfVersion(t, version, "A", "B")
		a, _ := n.running("A"), n.running("B")
		_, contract := n.private(a, 0, nil, box, "B")
		n.force(a, 0, wire.Transaction{To: &contract, Data: write(1, 42), Parties: ab})
		multicall := crypto.CreateAddress(n.account(1), 0)
		n.public(1, nil, deploy(program.New().Mstore(word(1), 0).StaticCall(nil, contract, 0, 32, 32, 32).Return(32, 32)))
		block := n.commit(a)
		result, err := a.Call(t.Context(), &wire.Transaction{To: &multicall, Gas: 1e6}, block)
		if err != nil || !bytes.Equal(result.Return, word(42)) {
			t.Errorf("%+v %v", result, err)
		}
	})
}
