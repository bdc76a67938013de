package private

import (
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/tidwall/gjson"
)

var sizeReader = creationOf(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN)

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
			port, answers := c.lenientPort(a), make(chan gjson.Result, 1)
			go func() { answers <- port("eth_call", call) }()
			time.Sleep(300 * time.Millisecond)
			c.deliver("D", "A")
			first := <-answers
			c.untilFree(a)
			later, atB := port("eth_call", call), c.lenientPort(b)("eth_call", call)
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
	first := c.lenientPort(b)("eth_call", call).Get("result").Str
	if first != (common.Hash{31: 42}).Hex() {
		t.Fatal("the scene is wrong:", first)
	}
	b = c.restore("B")
	c.commit(b)
	port, answers := c.lenientPort(b), make(chan gjson.Result, 1)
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
