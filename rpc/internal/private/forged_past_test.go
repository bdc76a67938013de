package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A checkpoint replaces a group's origin and its nonces. What a forged change has left before it must not come back with a later move.

// claimForAB has D forge a change that gives A and B an origin, with some nonces. A gets nothing until deliver is called.
func (c *consortium) claimForAB(origin common.Hash, nonces ...statedb.AccountNonce) (deliver func()) {
	p := &wire.Proposal{
		Contracts: []common.Address{{9}}, Before: []string{"D"}, Add: []string{"B"}, Leave: []wire.Departure{{Party: "D", Successor: "A"}}, Group: origin,
	}
	address := c.nextCreation(1)
	kept := []func(){c.untagged("D", wire.Transaction{Version: wire.Version3, Data: p.Encode(), Parties: abd})}
	for _, voter := range ab {
		kept = append(kept, c.untagged(voter, wire.Transaction{Version: wire.Version1, To: &address, Data: statedb.ExtensionVote(true), Parties: abd}))
	}
	h := statedb.Handover{Proposal: p, Address: address, Block: c.commit(c.all()...)}
	c.commit(c.all()...)
	return func() {
		c.inventState("D", h, nonces, "A")
		for _, deliver := range kept {
			deliver()
		}
		c.untilRead("A")
		c.commit(c.all()...)
		c.untilChange(c.nodes["A"], address, ledger.ChangeDone)
	}
}

// D is no party. It gives A and B the origin that their next move will leave behind, and delivers that after the move.
func TestLateForgedOriginVoidsNoServedChange(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	foreseen := statedb.GroupLeftBehind(&wire.Proposal{Before: ab}, c.nextCreation(0))
	claim := c.claimForAB(foreseen.Origin, statedb.AccountNonce{Account: c.account(3), Next: 1 << 60})
	c.upgradeUntilFinal(ab...)
	c.edit("C", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.change(map[string]*Node{"A": a, "B": c.nodes["B"], "C": c.nodes["C"]}, "A", withChainID(adding("C", contract)))
	if c.groupAt(a, ab).ChainID.Cmp(foreseen.ChainID(c.config.ChainID)) != 0 {
		t.Fatal("setup: D has not foreseen the chain id")
	}
	tx := c.set(a, 0, contract, 0, 5, "B", "C")
	c.commit(c.all()...)
	served, nonce := c.receiptText("A", "/", tx), c.nextNonce(a, ab)
	claim()
	if c.wantSameSuccess(served, c.groupAt(a, abc).Path(), tx); c.nextNonce(a, ab) != nonce {
		t.Error("the nonce of A and B has changed to ", c.nextNonce(a, ab))
	}
}

// D is no party. It gives A and B the chain id of A's own group, with a nonce for A's user. That id later moves to A and B.
func TestLateForgedNonceFailsNoServedWrite(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a, alone := c.nodes["A"], []string{"A"}
	_, contract := c.private(a, 0, nil, box, "A")
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	group := c.groupAt(a, alone)
	claim := c.claimForAB(wire.PartiesHash(alone), statedb.AccountNonce{Account: c.account(3), Next: group.FirstNonce + 7})
	c.upgradeUntilFinal(ab...)
	c.upgradeUntilFinal("A")
	c.change(map[string]*Node{"A": a, "B": c.nodes["B"]}, "A", withChainID(adding("B", contract)))
	signed, hash := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, ab)
	c.commit(c.all()...)
	served := c.receiptText("A", group.Path(), hash)
	claim()
	c.wantSameSuccess(served, group.Path(), hash)
}
