package private

import (
	"github.com/ethereum/go-ethereum/crypto"

	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// D's removal from a contract waits behind its marker. Meanwhile it publishes a call without an announcement.
func TestUnannouncedCallHasOneReceiptWhileAChangeWaits(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	moved := c.contracts[1]
	change := c.changeBehindMarker(removing("D", moved), abd)
	tx := c.stored("D", &moved, write(0, 4))
	c.publish(tx)
	block := c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ab).Path())
	path := fmt.Sprintf(`result.#(transactionHash=="%v").status`, tx.Hash())
	first := group("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block)).Get(path).Str // a refusal is right too
	c.void(a, b, d)
	c.untilChange(a, change, ledger.ChangeDone)
	c.untilFree(a, b)
	c.wantOneStatus("listed, listed later, by hash", first, c.listedStatus(group, block, tx.Hash()), c.statusAt(group, tx.Hash()))
}

// D withholds a payload of another group in a block from before the opening of the group of A and C.
func TestStrangerCannotAddLogsAtAGroupsURL(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	c.withholding("D", honestParties, func() {
		c.private(d, 0, nil, []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.LOG0)}, "A", "B")
	})
	c.commit(c.all()...)
	c.private(a, 0, nil, box, "C")
	block := c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ac).Path())
	query := fmt.Sprintf(`[{"fromBlock":"0x0","toBlock":"0x%x"}]`, block)
	first := group("eth_getLogs", query)
	c.deliver("D", "A")
	c.untilFree(a)
	second := group("eth_getLogs", query)
	if !first.Get("result").Exists() || first.Get("result").Raw != second.Get("result").Raw {
		t.Errorf("the logs up to block %d were %s, and are %s", block, first.Get("result").Raw, second.Get("result").Raw)
	}
}

// The same blocks, as an indexer of that URL asks for their receipts.
func TestStrangerCannotHoldAGroupsURL(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	c.withheldWrite(c.contracts[1])
	held := c.commit(c.all()...)
	c.private(a, 0, nil, box, "C")
	c.commit(c.all()...)
	group := OpenPort(t, a, c.geth, c.groupAt(a, ac).Path())
	if answer := group("eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, held)); !answer.Get("result").Exists() {
		t.Errorf("the URL of A and C refuses: %s", answer.Raw)
	}
}

func TestGroupURLHasOneReceipt(t *testing.T) {
	t.Parallel()
	t.Run("message to a public contract that fails", func(t *testing.T) {
		t.Parallel()
		c, a, _, d := finalBoxes(t)
		contract, data := crypto.CreateAddress(c.account(1), c.nonces[c.account(1)]), write(0, 4)
		c.public(1, nil, creationOf(vm.INVALID))
		c.private(d, 0, nil, box, "A")
		c.commit(c.all()...)
		tx := c.stored("D", &contract, data)
		if err := d.DeliverStored(c.Context(), tx, &wire.Transaction{Data: data, Message: true}, "", ad); err != nil {
			t.Fatal(err)
		}
		c.publish(tx)
		block := c.commit(c.all()...)
		group := OpenPort(t, a, c.geth, c.groupAt(a, ad).Path())
		c.wantOneStatus("eth_getTransactionReceipt, eth_getBlockReceipts", c.statusAt(group, tx.Hash()), c.listedStatus(group, block, tx.Hash()))
	})
	t.Run("unannounced call, and the contract gets a party", func(t *testing.T) {
		t.Parallel()
		c, a, _, _ := finalBoxes(t)
		contract, keeps := c.contracts[2], false
		c.private(a, 0, nil, box, "B") // this one stays
		tx := c.stored("A", &contract, write(0, 4))
		c.publish(tx)
		block := c.commit(c.all()...)
		group := OpenPort(t, a, c.geth, c.groupAt(a, ab).Path())
		first := c.listedStatus(group, block, tx.Hash())
		request := adding("C", contract)
		request.KeepChainID = &keeps
		c.change(c.nodes, "A", request)
		c.commit(c.all()...)
		c.wantOneStatus("listed, listed later, by hash", first, c.listedStatus(group, block, tx.Hash()), c.statusAt(group, tx.Hash()))
	})
}
