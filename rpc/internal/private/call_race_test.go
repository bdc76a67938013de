package private

import (
	"math/big"
	"slices"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// callDuring runs a call as the port does, and has something happen on the node while the EVM runs it. It returns nil for a refusal.
func (c *consortium) callDuring(x *Node, to common.Address, data []byte, block uint64, meanwhile func()) []byte {
	c.Helper()
	if err := x.enter(block, ledger.Scope{Addresses: []common.Address{to}, ReadsState: true}); err != nil {
		c.Fatal("the scene is wrong:", err)
	}
	once := sync.OnceFunc(meanwhile)
	hooks := &tracing.Hooks{OnEnter: func(int, byte, common.Address, common.Address, []byte, uint64, *big.Int) { once() }}
	result, err := x.TraceCall(c.Context(), &wire.Transaction{To: &to, Data: data, Gas: 1e6}, block, hooks)
	if err != nil || result.Err != nil {
		return nil
	}
	return result.Return
}

// A contract of A and B reads one of A, B and D, whose group is paused. The missing payload arrives while a call runs.
func TestCallThatRunsWhileAPauseEndsHasNoOldState(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	wider := c.contracts[1]
	code := program.New().StaticCall(nil, wider, 0, 32, 0, 32).Return(0, 32).Bytes()
	_, reader := c.private(a, 0, nil, program.New().ReturnViaCodeCopy(code).Bytes(), "B")
	c.commit(c.all()...)
	c.withheldWrite(wider)
	block := c.commit(c.all()...)
	if before := c.callDuring(a, reader, nil, block, func() {}); before != nil {
		t.Fatal("the scene is wrong: the call was answered during the pause")
	}
	first := c.callDuring(a, reader, nil, block, func() {
		c.deliver("D", "A")
		c.untilFree(a)
	})
	if now := c.callDuring(a, reader, nil, block, func() {}); now == nil || first != nil && string(first) != string(now) {
		t.Errorf("at block %d, the call has returned %x, and now returns %x", block, first, now)
	}
}

// The operator's approval of a true notice gets into a block while a call runs that reads the contract. Nobody cheats.
func TestCallThatRunsWhileANoticeIsApprovedHasNoOldState(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, reader := c.private(d, 0, nil, sizeReader, "A")
	c.commit(c.all()...)
	change, data := c.removedFrom(c.contracts[1], false), common.BytesToHash(c.contracts[1][:]).Bytes()
	block := c.commit(c.all()...)
	first := c.callDuring(d, reader, data, block, func() {
		c.answer(d, change, true)
		c.untilFree(d)
	})
	if now := c.callDuring(d, reader, data, block, func() {}); first != nil && string(first) != string(now) {
		t.Errorf("at block %d, the call has returned %x, and now returns %x", block, first, now)
	}
}

// D has left two contracts, of which one reads the other. The latter is written, and comes back to D while a call runs. Nobody cheats.
func TestCallThatRunsWhileAContractReturnsHasNoOldState(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	code := program.New().StaticCall(nil, contract, 0, 32, 0, 32).Op(vm.POP).Return(0, 32).Bytes()
	_, reader := c.private(a, 0, nil, program.New().ReturnViaCodeCopy(code).Bytes(), abd...)
	c.commit(c.all()...)
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: inOrder(contract, reader), Remove: []string{"D"}})
	c.set(a, 0, contract, 0, 42, ab...)
	c.commit(c.all()...)
	change, _ := c.propose(a, adding("D", contract))
	c.commit(c.all()...)
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	c.vote(d, 0, change, statedb.ExtensionVote(true))
	var block uint64
	var first []byte
	sent := func() [][]byte {
		c.mining.Lock()
		defer c.mining.Unlock()
		return slices.Clone(*c.delayed)
	}
	c.delaying(func() { // the change gets into a block, and its handover does not yet
		c.commit(c.all()...)
		c.until("the nodes have signed the change", func() bool { return len(sent()) > 0 })
		c.public(1, &wire.MarkerAddress, sent()[0])
		block = c.commit(c.all()...)
		if before := c.callDuring(d, reader, nil, block, func() {}); before != nil {
			t.Fatal("the scene is wrong: the call was answered while the change waited")
		}
		first = c.callDuring(d, reader, nil, block, func() {
			landed := 1
			c.until("the contract is back", func() bool {
				for _, record := range sent()[landed:] {
					c.public(1, &wire.MarkerAddress, record)
					landed++
					c.commit(c.all()...)
				}
				return c.changeAt(d, change).State == ledger.ChangeDone
			})
			c.untilFree(d)
		})
	})
	if now := c.callDuring(d, reader, nil, block, func() {}); now == nil || first != nil && string(first) != string(now) {
		t.Errorf("at block %d, the call has returned %x, and now returns %x", block, first, now)
	}
}
