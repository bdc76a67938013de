package private

import (
	"math/big"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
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
	change, data := c.removedFrom(c.contracts[1]), common.BytesToHash(c.contracts[1][:]).Bytes()
	block := c.commit(c.all()...)
	first := c.callDuring(d, reader, data, block, func() {
		c.answer(d, change, true)
		c.untilFree(d)
	})
	if now := c.callDuring(d, reader, data, block, func() {}); first != nil && string(first) != string(now) {
		t.Errorf("at block %d, the call has returned %x, and now returns %x", block, first, now)
	}
}
