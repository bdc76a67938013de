package private

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// keptHandover has D keep back the opening of A and D, and the signed handover of a real contract to A and B, with the chain id of A
// and D. It then publishes the opening, and goes away. The result has the record of the handover.
func keptHandover(t *testing.T) (*consortium, []byte) {
	c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, contract := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A", "B")
	if err := a.Open(t.Context(), ab, common.Address{}); err != nil {
		t.Fatal("setup: ", err)
	}
	block := c.commit(c.all()...)
	d.Store.Db.Set(statedb.Versioned(statedb.Key(statedb.OriginKey, wire.PartiesHash([]string{"D"}).Bytes()), block), wire.PartiesHash(ad).Bytes(), nil)
	kept := d.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: block}, ad, nil)
	d.NameBlock(t.Context(), kept)
	c.commit(c.all()...)
	request := withChainID(replacing("D", "A", contract))
	request.Add = []string{"B"}
	var change, handover []byte
	c.delaying(func() { change = c.keptRecord("D", request) })
	c.delaying(func() {
		c.public(1, &wire.MarkerAddress, change)
		c.commit(c.all()...)
		c.until("the handover is signed", func() bool {
			c.mining.Lock()
			defer c.mining.Unlock()
			for _, data := range *c.delayed {
				var r tm.Record
				if json.Unmarshal(data, &r) == nil && len(r.Content) > 0 {
					if m := d.DecodeMotion(r.Content, r.Parties); m != nil && m.Decision.Kind == wire.HandedOver {
						handover = data
					}
				}
			}
			return handover != nil
		})
		c.takeAway("D")
	})
	c.signedBy(kept, "A", "D")
	c.commit(a, b)

	return c, handover
}

// D sends a signed transaction to its group with A. Only afterwards is it decided whether that group keeps its chain id.
func TestChainIDWaitsForAKeptHandover(t *testing.T) {
	t.Parallel()
	for name, isVoided := range map[string]bool{"published": false, "voided": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, handover := keptHandover(t)
			a, b, group := c.nodes["A"], c.nodes["B"], c.groupAt(c.nodes["A"], ad)
			if err := a.CheckSignedFor(ad); ledger.ReasonOf(err) != ledger.ReasonHeld {
				t.Error("A would send a signed transaction: ", err)
			}
			signed, hash := c.signWith(group.ChainID, group.FirstNonce, nil, []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.LOG0)})
			var block uint64
			c.delaying(func() {
				c.startWith("D", c.stores["D"])
				c.commit(c.all()...)
				c.relay(c.nodes["D"], signed, ad)
				block = c.commit(c.all()...)
				c.takeAway("D")
			})
			ask := func() []string {
				logs := OpenPort(t, c.nodes["A"], c.geth, group.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#x"}]`, block, block))
				return []string{
					c.receiptText("A", "/", hash), c.receiptText("A", group.Path(), hash), logs.Get("result.#").Raw + logs.Get("error").Raw,
					c.nonceText("A", group.Path(), signed, block),
				}
			}
			if receipt := ask()[0]; strings.HasPrefix(receipt, "0x") {
				t.Errorf("A serves the receipt %q while the handover is open", receipt)
			}
			for _, answer := range ask()[1:] {
				if !strings.Contains(answer, "paused") {
					t.Errorf("A serves %q while the handover is open", answer)
				}
			}

			if isVoided {
				c.edit("D", hasLeft, a, b)
				c.until("the handover has ended", func() bool { c.commit(a, b); return len(b.CurrentHolds()) == 0 })
			} else {
				c.public(1, &wire.MarkerAddress, handover)
			}
			c.untilFree(a, b)
			served := ask()
			if strings.HasPrefix(served[1], "0x1") != isVoided {
				t.Errorf("the URL shows %q", served)
			}
			c.untilFree(c.rebuild("A"))
			if now := ask(); fmt.Sprint(now) != fmt.Sprint(served) {
				t.Errorf("A has served %q, and after a rebuild serves %q", served, now)
			}
		})
	}
}
