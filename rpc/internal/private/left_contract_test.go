package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// leftFinalBox returns a box of the final group of A and B, which has the value 5, and which A has left since. D has not upgraded,
// so all nodes still take payloads without tags.
func leftFinalBox(t *testing.T) (c *consortium, contract common.Address) {
	c = newConsortium(newNetwork(t, abd...), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract = c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b)
	}
	c.untilFinal(a, b)
	c.private(a, 0, &contract, write(0, 5), "B")
	c.commit(c.all()...)
	c.change(map[string]*Node{"A": a, "B": b}, "B", removing("A", contract))
	c.wantContract(a, contract, changes.ContractLeft, "B")
	c.commit(c.all()...)
	return c, contract
}

// wantLeftStateLasts checks that A serves the same value for the latest block after a late delivery.
func (c *consortium) wantLeftStateLasts(contract common.Address, deliver func()) {
	c.Helper()
	a, block := c.nodes["A"], c.commit(c.all()...)
	served, err := a.servedStorage(contract, common.Hash{}, block)
	if err != nil || served != (common.Hash{31: 5}) {
		c.Fatal("setup: ", served, err)
	}
	deliver()
	c.untilRead("A")
	c.commit(a)
	c.commit(a)
	if now, err := a.servedStorage(contract, common.Hash{}, block); err != nil || now != served {
		status := a.Status()
		c.Errorf("A has served %v for block %d, and now serves %v, %v; incidents: %+v; stopped: %v", served.Big(), block, now.Big(), err,
			status.Incidents, status.Stopped)
	}
}

// B gives A a write without a tag whose only party is B.
func TestRemainingPartyCannotChangeALeftContract(t *testing.T) {
	t.Parallel()
	c, contract := leftFinalBox(t)
	deliver := c.untagged("B", wire.Transaction{Version: wire.Version2, To: &contract, Data: write(0, 80), Parties: []string{"B"}})
	c.wantLeftStateLasts(contract, deliver)
}

// D was never a party. It offers A a contract at that address, and forges A's approval as in plantedChild.
func TestOutsiderCannotReplaceALeftContract(t *testing.T) {
	t.Parallel()
	c, contract := leftFinalBox(t)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"D"}, Add: []string{"A"}}
	c.wantLeftStateLasts(contract, c.forgeOffer(p, wire.Version2))
}
