package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func pairWithCheat(t *testing.T) (c *consortium, a, d *Node) {
	c = newConsortium(newNetwork(t, ad...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	return c, c.nodes["A"], c.nodes["D"]
}

// slotAtPort returns a contract's first slot after a block, or "" for a refusal.
func (c *consortium) slotAtPort(x *Node, contract common.Address, block uint64) string {
	return c.portOf(x)("eth_getStorageAt", fmt.Sprintf(`["%v","0x0","%#x"]`, contract, block)).Get("result").Str
}

// A declines a notice that moves the chain id, and creates a contract that stores CHAINID. D puts a second notice, about another
// contract, into that block. A corrects its first answer, so the guard stops the group. A's answer to the second notice must not end that.
func TestAnswerToANoticeEndsNoStop(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c, a, _ := pairWithCheat(t)
			_, one := c.private(a, 0, nil, box, "D")
			_, two := c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			first := c.claim(&wire.Proposal{Contracts: []common.Address{one}, Before: ad, Group: wire.PartiesHash(ad)}, common.Address{7})
			c.commit(c.all()...)
			c.answer(a, first, false)
			c.stops["D"]() // as a cheat, it sends no digest that would show the difference

			code := program.New().Op(vm.CHAINID, vm.PUSH0, vm.SSTORE).ReturnData([]byte{byte(vm.STOP)}).Bytes()
			creation := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Data: code, Gas: 1e6, GroupChain: true}
			contract := crypto.CreateAddress(creation.From, creation.Nonce)
			marker, err := a.deliverNow(t.Context(), creation, "", ad)
			if err != nil {
				t.Fatal("the scene is wrong:", err)
			}
			tx := c.public(0, &wire.MarkerAddress, marker).Hash()
			if !isSameBlock {
				c.commit(a)
			}
			second := c.claim(&wire.Proposal{Contracts: []common.Address{two}, Before: ad}, common.Address{8})
			c.commit(a)
			block := c.receipt(a, tx).Block
			served := c.slotAtPort(a, contract, block)
			if open := a.Ledger.Registry.Unanswered(); served == "" || len(open) != 1 || (open[0].At.Block() == block) != isSameBlock {
				t.Fatal("the scene is wrong:", served, open, block)
			}

			c.answer(a, first, true)
			differences := func() (count int) {
				for _, incident := range a.Status().Incidents {
					if incident.Kind == ledger.IncidentDiffers {
						count++
					}
				}
				return count
			}
			c.until("the guard has stopped the group", func() bool { c.commit(a); return differences() == 1 })
			c.answer(a, second, true)
			c.commit(a)
			if differences() == 0 {
				t.Error("the guard's stop has ended without an acknowledgement")
			}
			if now := c.slotAtPort(a, contract, block); now != "" && now != served {
				t.Errorf("the slot was %s in block %d, and is now %s", served, block, now)
			}
		})
	}
}

// wantGuardedWrite puts a write into the block of a record, or before it. It then has A run that block with another result.
func (c *consortium) wantGuardedWrite(contract common.Address, parties []string, record []byte, isSameBlock bool, checkScene func()) {
	a := c.nodes["A"]
	tx := c.set(a, 0, contract, 0, 80, parties...)
	if !isSameBlock {
		c.commit(a)
	}
	c.public(2, &wire.MarkerAddress, record)
	last := c.commit(a)
	block := c.receipt(a, tx).Block
	served := c.slotAtPort(a, contract, block)
	if checkScene(); served == "" || (block == last) != isSameBlock {
		c.Fatal("the scene is wrong:", served, block, last)
	}
	a = c.damageLastPayload("A", write(0, 81))
	c.commit(a)
	if now := c.slotAtPort(a, contract, block); now != "" && now != served || len(a.Status().Incidents) == 0 {
		c.Errorf("the slot was %s in block %d, and is now %q; incidents: %v", served, block, now, a.Status().Incidents)
	}
}

// D pauses the group that it is leaving, and publishes that change in the block of a write to a contract that only A has.
func TestGuardCoversTheBlockOfAWaitingChange(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c, a, _ := pairWithCheat(t)
			_, shared := c.private(a, 0, nil, box, "D")
			_, own := c.private(a, 0, nil, box)
			c.commit(c.all()...)
			var record []byte
			c.delaying(func() {
				record = c.keptRecord("A", removing("D", shared))
				c.holdByMarker(ad)
				c.commit(a)
				c.wantGuardedWrite(own, nil, record, isSameBlock, func() {
					now, done := a.Inspect()
					defer done()
					if len(now.Changing) != 1 || len(now.Holds) != 1 {
						t.Fatal("the scene is wrong:", now.Changing, now.Holds)
					}
				})
			})
		})
	}
}

// Nobody cheats. The last write to a contract shares its block with the change by which A leaves it.
func TestGuardCoversTheBlockInWhichTheNodeLeaves(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c, a, _ := pairWithCheat(t)
			_, shared := c.private(a, 0, nil, box, "D")
			c.private(c.nodes["D"], 0, nil, box) // opens the later group, so that the next record is the change
			c.commit(c.all()...)
			c.delaying(func() {
				request := removing("A", shared)
				request.KeepChainID = new(bool)
				record := c.keptRecord("A", request)
				c.stops["D"]()
				c.wantGuardedWrite(shared, []string{"D"}, record, isSameBlock, func() {
					if _, err := a.WritableParties(shared); err == nil {
						t.Fatal("the scene is wrong, as A has not left")
					}
				})
			})
		})
	}
}
