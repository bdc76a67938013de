package private

import (
	"fmt"
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Nobody cheats. A write that all parties have gets into the block of the record by which A and B remove D while it is denied. D's
// operator approves the true notice. No result changes, so the guard must stop nothing. As a control, the write comes a block earlier.
func TestTrueNoticeInTheBlockOfAWriteStopsNoGroup(t *testing.T) {
	t.Parallel()
	for _, isSameBlock := range []bool{false, true} {
		t.Run(fmt.Sprint("same block ", isSameBlock), func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			contract := c.contracts[1]
			_, staying := c.private(a, 0, nil, box, abd...)
			c.commit(c.all()...)
			_, own := c.private(d, 0, nil, box)
			c.commit(c.all()...)
			filled, err := a.deliverNow(t.Context(), &wire.Transaction{
				From: c.account(2), Nonce: c.nonces[c.account(2)], To: &contract, Data: write(0, 7), Gas: 1e6,
			}, "", abd)
			if err != nil {
				t.Fatal("the scene is wrong:", err)
			}

			c.edit("D", hasLeft, a, b)
			var record []byte
			c.delaying(func() { record = c.keptRecord("A", removing("D", contract)) })
			c.mining.Lock()
			tx := c.public(2, &wire.MarkerAddress, filled).Hash()
			if !isSameBlock {
				c.chain.Commit()
			}
			c.public(2, &wire.MarkerAddress, record)
			c.mining.Unlock()
			c.commit(c.all()...)
			c.edit("D", isAllowed, a, b, d)
			c.deliver("A", "D")
			c.deliver("B", "D")
			c.commit(c.all()...)
			// D's own group reads a wider one, and has nothing to do with the change.
			reader, _ := c.private(d, 0, nil, summing(c.contracts[0], own, 1))
			c.commit(c.all()...)
			c.wantReceipt(reader, "", d)
			c.wantReceipt(tx, "", a, b, d)
			c.wantValue(contract, 0, 7, a, b, d)

			notices := d.Ledger.Registry.Unanswered()
			served := c.receipt(d, tx)
			if len(notices) != 1 || (notices[0].At.Block() == served.Block) != isSameBlock || t.Failed() {
				t.Fatal("the scene is wrong:", notices, served.Block)
			}
			if hash, err := d.AnswerNotice(t.Context(), notices[0].Address(), true); hash == nil || err != nil {
				t.Fatal("the scene is wrong:", hash, err)
			}
			block := c.commit(c.all()...)
			now, _ := d.Receipt(tx, served.Block)
			isLeft := d.hasLeft(contract, block)
			if !isLeft || now.Status != served.Status || now.GasUsed != served.GasUsed {
				t.Fatal("the scene is wrong:", isLeft, now, served)
			}
			if incidents := d.Status().Incidents; len(incidents) > 0 {
				t.Errorf("no result has changed, and the guard has fired: %s", incidents[0].Text)
			}
			if _, err := d.servedStorage(staying, [32]byte{}, block); err != nil {
				t.Error("a contract that the change does not name is refused: ", err)
			}
			if _, err := d.servedReceipt(reader); err != nil {
				t.Error("a receipt of D's own group is refused: ", err)
			}
		})
	}
}
