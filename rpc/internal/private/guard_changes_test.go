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
	return c.lenientPort(x)("eth_getStorageAt", fmt.Sprintf(`["%v","0x0","%#x"]`, contract, block)).Get("result").Str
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
			c.until("the guard has stopped the group", func() bool { c.commit(a); return guardStops(a) == 1 })
			c.answer(a, second, true)
			c.commit(a)
			if guardStops(a) == 0 {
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

func guardStops(x *Node) (count int) {
	for _, incident := range x.Status().Incidents {
		if incident.Kind == ledger.IncidentDiffers {
			count++
		}
	}
	return count
}

// A transaction of A and D writes to one of two contracts, as CHAINID says. Its block also has a change that waits, and that gives
// A and D a third contract. A corrects its answer to a notice that moves the chain id, so the write goes to the other contract.
func TestGuardSeesAWriteMoveInTheBlockOfAWaitingChange(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, d := c.nodes["A"], c.nodes["D"]
			_, noticed := c.private(a, 0, nil, box, "D")
			silent := deploy(program.New().Push(32).Op(vm.CALLDATALOAD, vm.PUSH0, vm.SSTORE)) // without events
			_, one := c.private(a, 0, nil, silent, "D")
			_, two := c.private(a, 0, nil, silent, "D")
			_, wide := c.private(a, 0, nil, box, "B", "D")
			c.commit(c.all()...)
			notice := c.claim(&wire.Proposal{Contracts: []common.Address{noticed}, Before: ad, Group: wire.PartiesHash(ad)}, common.Address{7})
			c.commit(c.all()...)
			c.answer(a, notice, false)

			// target = two + (one - two) * (CHAINID == the present id)
			code := program.New().Push(80).Push(32).Op(vm.MSTORE).Push(0).Push(0).Push(64).Push(0).Push(0).
				Push(c.groupAt(a, ad).ChainID).Op(vm.CHAINID, vm.EQ).Push(two).Push(one).Op(vm.SUB, vm.MUL).Push(two).Op(vm.ADD, vm.GAS, vm.CALL).Bytes()
			var block uint64
			c.delaying(func() {
				request := removing("B", wide)
				request.KeepChainID = new(bool)
				record := c.keptRecord("A", request)
				c.holdByMarker(abd)
				c.commit(c.all()...)
				tx := c.sendUnchecked(d, wire.Transaction{Data: code, Parties: ad, GroupChain: true})
				c.stops["D"]() // as a cheat, it sends no digest that would show the difference
				if !isSameBlock {
					c.commit(a)
				}
				c.public(2, &wire.MarkerAddress, record)
				last := c.commit(a)
				c.wantReceipt(tx, "", a)
				now, done := a.Inspect()
				waiting := len(now.Changing)
				done()
				if block = c.receipt(a, tx).Block; waiting != 1 || (block == last) != isSameBlock {
					t.Fatal("the scene is wrong:", waiting, block, last)
				}
			})
			served := [2]string{c.slotAtPort(a, one, block), c.slotAtPort(a, two, block)}
			if common.HexToHash(served[0]) != (common.Hash{31: 80}) || served[1] == "" {
				t.Fatal("the scene is wrong:", served)
			}
			c.answer(a, notice, true)
			c.commit(a)
			c.commit(a)
			if now := [2]string{c.slotAtPort(a, one, block), c.slotAtPort(a, two, block)}; now != served && now != [2]string{} || guardStops(a) == 0 {
				t.Errorf("the slots of block %d were %q, and are now %q; the guard has stopped %d groups", block, served, now, guardStops(a))
			}
		})
	}
}

// D keeps back the text of a notice that moves the chain id. A signed transaction then uses its nonce, and fails before the EVM runs.
// A approves the notice, after which that transaction has never run. As a control, another account than its signer sends the marker.
func TestGuardSeesASignedReceiptVanish(t *testing.T) {
	t.Parallel()
	for _, account := range []int{1, 3} {
		t.Run(fmt.Sprint("signer sends the marker ", account == 3), func(t *testing.T) {
			t.Parallel()
			c, a, d := pairWithCheat(t)
			_, noticed := c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			var notice common.Address
			c.withholding("D", []string{"A"}, func() {
				notice = c.claim(&wire.Proposal{Contracts: []common.Address{noticed}, Before: ad, Group: wire.PartiesHash(ad)}, common.Address{7})
			})
			c.commit(a)
			g, from := c.groupAt(a, ad), c.account(account)
			raw, hash := c.signWith(g.ChainID, g.FirstNonce, &common.Address{9}, nil)
			text, _ := (&wire.Transaction{Version: wire.Version4, From: from, Signed: raw, Parties: ad}).Encode()
			name, err := d.Manager.Send(t.Context(), text, "D", []string{"A"}, true)
			if err != nil {
				t.Fatal("the scene is wrong:", err)
			}
			secret := d.Ledger.Registry.Standing(wire.PartiesHash(ad)).Key
			marker := c.public(account, &wire.MarkerAddress, secret.Tagged(name, wire.MarkerInput(name, from, c.nonces[from])))
			c.commit(a)
			block := c.receipt(a, marker.Hash()).Block
			served := c.receiptText("A", "/", hash)
			if served != fmt.Sprintf("0x0 %#x", block) {
				t.Fatal("the scene is wrong:", served)
			}
			c.deliver("D", "A")
			c.commit(a)
			c.answer(a, notice, true)
			c.commit(a)
			if now := c.receiptText("A", "/", hash); now != served && guardStops(a) == 0 {
				t.Errorf("the receipt was %q, and is now %q; incidents: %v", served, now, a.Status().Incidents)
			}
		})
	}
}

// One block has a write, the change by which A leaves that contract, and a change that waits and pauses the contract's former group.
// A serves the contract that it has left. As a control, the second change comes a block later.
func TestGuardCoversALeftContractWhoseFormerGroupIsPaused(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a := c.nodes["A"]
			_, shared := c.private(a, 0, nil, box, "D")
			_, wide := c.private(a, 0, nil, box, "B", "D")
			c.private(c.nodes["D"], 0, nil, box) // opens the later group, so that the next record is the change
			c.commit(c.all()...)
			c.delaying(func() {
				request := removing("A", shared)
				request.KeepChainID = new(bool)
				leaving := c.keptRecord("A", request)
				moving := c.keptRecord("A", withChainID(removing("B", wide)))
				c.holdByMarker(abd)
				c.commit(c.all()...)
				c.stops["D"]()

				tx := c.set(a, 0, shared, 0, 80, "D")
				c.public(2, &wire.MarkerAddress, leaving)
				if !isSameBlock {
					c.commit(a)
				}
				c.public(2, &wire.MarkerAddress, moving)
				last := c.commit(a)
				block := c.receipt(a, tx).Block
				served := c.slotAtPort(a, shared, block)
				_, hasLeft := a.WritableParties(shared)
				if common.HexToHash(served) != (common.Hash{31: 80}) || hasLeft == nil || (block == last) != isSameBlock ||
					a.CurrentHolds()[wire.PartiesHash(ad)].At.Block() != last {
					t.Fatal("the scene is wrong:", served, hasLeft, block, last, a.CurrentHolds())
				}

				a = c.damageLastPayload("A", write(0, 81))
				c.commit(a)
				if now := c.slotAtPort(a, shared, block); now != "" && now != served || guardStops(a) == 0 {
					t.Errorf("the slot was %s in block %d, and is now %q; the guard has stopped %d groups", served, block, now, guardStops(a))
				}
			})
		})
	}
}
