package private

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A call of A and B reads what a wider group has written in the same block. A is restored with payloads that lack that write.
func TestTraceDoesNotRunWithoutAWiderPayload(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a := c.nodes["A"]
	_, price := c.private(a, 0, nil, box, abd...)
	c.commit(c.all()...)
	_, reader := c.private(a, 0, nil, forwarder(vm.STATICCALL, price), "B")
	c.commit(c.all()...)
	c.set(c.nodes["D"], 0, price, 0, 42, abd...)
	tx, _ := c.private(a, 0, &reader, word(0), "B")
	c.commit(c.all()...)
	params := fmt.Sprintf(`["%v",{"tracer":"callTracer"}]`, tx)
	served := c.lenientPort(a)("debug_traceTransaction", params).Get("result")
	if !strings.HasSuffix(served.Get("output").Str, "2a") {
		t.Fatal("the scene is wrong:", served.Raw)
	}
	c.backUp("A")
	maps.DeleteFunc(c.backups["A"].payloads, func(_ string, payload *tm.Payload) bool {
		sent := wire.Decode(payload.Payload)
		return sent != nil && slices.Equal(sent.Data, write(0, 42))
	})
	a = c.restore("A")
	c.commit(a)
	c.wantValue(reader, returnSlot, 42, a)
	if now := c.lenientPort(a)("debug_traceTransaction", params).Get("result"); now.Exists() && now.Raw != served.Raw {
		t.Errorf("the trace had the output %s and gasUsed %s, and has %s and %s; incidents: %v",
			served.Get("output"), served.Get("gasUsed"), now.Get("output"), now.Get("gasUsed"), a.Status().Incidents)
	}
}

// D keeps the record of one change of a contract, and is removed by another. The contract is then in use by A and B alone.
func TestRemovedPartyPausesNoContractWithAnOvertakenChange(t *testing.T) {
	t.Parallel()
	for _, publishes := range []bool{false, true} {
		t.Run(fmt.Sprint("publishes: ", publishes), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
			_, contract := c.private(a, 0, nil, box, abd...)
			c.private(a, 0, nil, box, "B")
			c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			var kept, removal []byte
			c.delaying(func() {
				kept, removal = c.keptWithoutMove(removing("B", contract)), c.keptWithoutMove(removing("D", contract))
				c.takeAway("D")
			})
			c.public(1, &wire.MarkerAddress, removal)
			c.commit(a, b)
			c.set(a, 0, contract, 0, 5, "B")
			c.commit(a, b)
			c.wantParties(a, contract, ab...)
			c.wantValue(contract, 0, 5, a, b)

			c.nodes["D"] = d // for its secret
			c.holdByMarker(abd)
			delete(c.nodes, "D")
			c.commit(a, b)
			if publishes {
				c.public(1, &wire.MarkerAddress, kept)
			}
			c.commit(a, b)
			if err := a.Judge(a.Block(), ledger.Scope{Addresses: []common.Address{contract}}); err != nil {
				t.Error("D is no party of the contract, which is refused:", err)
			}
		})
	}
}

// C has got a factory, which creates a child. D, which is no party of it, has a change with C get into the same block.
func TestStrangerTakesNoPastOfAChild(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block: ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, "A", "C", "D").upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, x := c.nodes["A"], c.nodes["C"]
			_, factory := c.private(a, 0, nil, creationOf(opcodes(program.New().Create2(box, 7).Bytes())...))
			_, other := c.private(x, 0, nil, box, "D")
			c.commit(c.all()...)
			c.change(c.nodes, "A", adding("C", factory))
			if err := x.Open(t.Context(), []string{"C"}, common.Address{}); err != nil {
				t.Fatal("the scene is wrong:", err)
			}
			c.commit(c.all()...)
			var kept []byte
			c.delaying(func() {
				kept = c.keptRecord("D", removing("D", other))
				c.takeAway("D")
			})
			params := fmt.Sprintf(`["%v","0x%x"]`, childOf(factory), c.commit(a, x))
			served := c.lenientPort(x)("eth_getCode", params).Get("result").Str
			c.private(a, 0, &factory, nil, "C")
			if !isSameBlock {
				c.commit(a, x)
			}
			c.public(1, &wire.MarkerAddress, kept)
			c.commit(a, x)
			c.commit(a, x)
			if atA := c.lenientPort(a)("eth_getCode", params).Get("result").Str; served != "0x" || atA != served || !x.IsPrivate(childOf(factory)) {
				t.Fatal("the scene is wrong:", served, atA)
			}
			if now := c.lenientPort(x)("eth_getCode", params); now.Get("result").Str != served {
				t.Errorf("C was a party at that block, has answered %s as A does, and now answers %s", served, now.Raw)
			}
		})
	}
}

// keptWithoutMove is keptRecord for a change that leaves the chain id where it is.
func (c *consortium) keptWithoutMove(request wire.ChangeRequest) []byte {
	return c.keptRecord("A", withoutMove(request))
}

// wantUnpaused has A write to a contract without D. The last node must then serve it, and another one of its group.
func (c *consortium) wantUnpaused(contract, unnamed common.Address, parties []string) {
	x := c.nodes[parties[len(parties)-1]]
	c.commit(c.all()...)
	if err := x.Judge(x.Block(), ledger.Scope{Addresses: []common.Address{contract}}); err != nil {
		c.Error("D is no party of the contract, which is refused: ", err)
	}
	c.taggedWrite(c.nodes["A"], parties, contract, parties[1:])
	c.commit(c.all()...)
	if err := x.Judge(x.Block(), ledger.Scope{Addresses: []common.Address{unnamed}}); err != nil {
		c.Error("a contract that D never had, and that no change names, is refused: ", err)
	}
}

// D was removed from a contract, and publishes the record of an overtaken change of it. Something that waits precedes that record:
// a kept change of another contract that it names, or a false notice.
func TestOvertakenChangeWaitsForNothing(t *testing.T) {
	t.Parallel()
	for _, behind := range []string{"only a missing payload", "a change of another contract", "a false notice"} {
		t.Run(behind, func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
			_, contract := c.private(a, 0, nil, box, abd...)
			_, other := c.private(a, 0, nil, box, abd...)
			_, unnamed := c.private(a, 0, nil, box, "B")
			c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			var first, second, removal []byte
			c.delaying(func() {
				first, second = c.keptWithoutMove(removing("B", other)), c.keptWithoutMove(removing("B", contract, other))
				removal = c.keptWithoutMove(removing("D", contract))
				c.takeAway("D")
			})
			c.public(1, &wire.MarkerAddress, removal)
			c.commit(a, b)
			c.set(a, 0, contract, 0, 5, "B")
			c.commit(a, b)
			c.wantParties(a, contract, ab...)
			if c.wantValue(contract, 0, 5, a, b); t.Failed() {
				t.Fatal("the scene is wrong")
			}
			c.nodes["D"] = d // for its secret and its manager
			if behind == "a false notice" {
				c.claimRemoval(other, abd)
			} else {
				c.holdByMarker(abd)
			}
			delete(c.nodes, "D")
			c.commit(a, b)
			if behind == "a change of another contract" {
				c.public(1, &wire.MarkerAddress, first)
				c.commit(a, b)
			}
			c.public(1, &wire.MarkerAddress, second)
			c.wantUnpaused(contract, unnamed, ab)
		})
	}
}

// C has got a factory of A's, which creates a child. D has the change by which C takes its place in another contract get into that block.
func TestAnotherArrivalTakesNoPastOfAChild(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block: ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, "A", "C", "D").upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, x := c.nodes["A"], c.nodes["C"]
			_, factory := c.private(a, 0, nil, creationOf(opcodes(program.New().Create2(box, 7).Bytes())...))
			_, other := c.private(a, 0, nil, box, "D")
			c.private(a, 0, nil, box, "C", "D")
			c.commit(c.all()...)
			c.change(c.nodes, "A", adding("C", factory))
			var kept []byte
			c.delaying(func() {
				kept = c.keptWithoutMove(replacing("D", "C", other))
				c.takeAway("D")
			})
			params := fmt.Sprintf(`["%v","0x%x"]`, childOf(factory), c.commit(a, x))
			served := c.lenientPort(x)("eth_getCode", params).Get("result").Str
			c.private(a, 0, &factory, nil, "C")
			if !isSameBlock {
				c.commit(a, x)
			}
			c.public(1, &wire.MarkerAddress, kept)
			c.commit(a, x)
			c.until("C has the other contract", c.has(x, other))
			c.commit(a, x)
			if atA := c.lenientPort(a)("eth_getCode", params).Get("result").Str; served != "0x" || atA != served || !x.IsPrivate(childOf(factory)) {
				t.Fatal("the scene is wrong:", served, atA)
			}
			if now := c.lenientPort(x)("eth_getCode", params); now.Get("result").Str != served {
				t.Errorf("C was a party at that block, has answered %s as A does, and now answers %s", served, now.Raw)
			}
		})
	}
}

func withoutMove(request wire.ChangeRequest) wire.ChangeRequest {
	request.KeepChainID = new(bool)
	return request
}

// D offers A a contract that it really has, and keeps the record of that change until the contract has gone to A and B. The handover
// would take effect in the record's block, and undo their writes since. So A must refuse it even after it has left the contract.
func TestHandoverUndoesNoWriteOfAContractThatTheNodeHasLeft(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.commit(c.all()...)
	change, _ := c.propose(d, withoutMove(adding("A", contract)))
	c.commit(c.all()...)
	var kept []byte
	c.delaying(func() {
		c.vote(a, 0, change, statedb.ExtensionVote(true))
		c.commit(c.all()...)
		kept = c.keptChange(change)
	})
	c.change(map[string]*Node{"B": b, "D": d}, "D", withoutMove(replacing("D", "B", contract)))
	c.takeAway("D")
	c.change(c.nodes, "B", withoutMove(adding("A", contract)))
	if _, isDecided := a.Ledger.Registry.Change(a.ProposalAt(&change).ID(change)); isDecided {
		t.Fatal("the scene is wrong: the record was not kept")
	}
	c.public(1, &wire.MarkerAddress, kept)
	c.commit(a, b)

	paid := c.set(b, 0, contract, 0, 42, "A")
	c.commit(a, b)
	c.wantReceipt(paid, "", a, b)
	c.change(c.nodes, "B", withoutMove(removing("A", contract)))
	if c.signsForD(c.handoverByD(a, change, []byte{0}, 1), "A") {
		t.Error("A signs the handover")
	}
	c.edit("D", hasLeft, a, b)
	c.untilState(a, change, ledger.ChangeVoid)
	c.wantReceipt(paid, "", a, b)
}
