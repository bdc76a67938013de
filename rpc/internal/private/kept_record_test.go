package private

import (
	"encoding/json"
	"testing"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// keptRecord has D propose a change, and A and B approve it. It returns the signed record, which delaying keeps off the chain. A
// cheat gets the same by asking the others for their signatures, and answering no request itself.
func (c *consortium) keptRecord(request wire.ChangeRequest) (kept []byte) {
	d := c.nodes["D"]
	request.KeepChainID = new(bool)
	address, _ := c.propose(d, request)
	c.commit(c.all()...)
	c.vote(c.nodes["A"], 0, address, statedb.ExtensionVote(true))
	c.vote(c.nodes["B"], 0, address, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.until("the change is signed", func() bool {
		c.mining.Lock()
		defer c.mining.Unlock()
		for _, data := range *c.delayed {
			var record tm.Record
			json.Unmarshal(data, &record)
			if m := d.DecodeMotion(record.Content, record.Parties); m != nil && m.Decision.Proposal == address {
				kept = data
			}
		}
		return kept != nil
	})
	return kept
}

// D keeps the record of its own approved removal. B then leaves the contract, and is added again. D puts both records into one block.
func TestSecondChangeOfAContractInABlockIsVoid(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	contract := c.contracts[1]
	c.private(a, 0, nil, box, "D") // so that the remaining parties are a final group already
	c.commit(c.all()...)
	var old, back []byte
	c.delaying(func() {
		old = c.keptRecord(removing("D", contract))
		c.public(1, &wire.MarkerAddress, c.keptRecord(removing("B", contract)))
		c.commit(c.all()...)
		back = c.keptRecord(adding("B", contract))
		c.takeAway("D")
	})
	c.public(1, &wire.MarkerAddress, back)
	c.public(1, &wire.MarkerAddress, old)
	c.commit(c.all()...)

	c.edit("D", hasLeft, c.all()...)
	c.backUp("A") // the restarts end the requests to D
	c.backUp("B")
	a, b := c.nodes["A"], c.nodes["B"]
	c.until("B has the contract", func() bool { c.commit(a, b); return b.KnowsAllContracts() })
	for _, x := range []*Node{a, b} {
		c.wantParties(x, contract, abd...)
	}
	c.change(c.nodes, "A", removing("D", contract))
	c.set(a, 0, contract, 0, 5, ab...)
	c.commit(a, b)
	c.wantValue(contract, 0, 5, a, b)
}
