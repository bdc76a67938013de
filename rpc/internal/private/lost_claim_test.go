package private

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A forged claim of a chain id that has lost against a final group must change nothing, whatever that group does later.

// claimForA has D forge a change that gives an origin to the group of A alone. A gets nothing until deliver is called.
func (c *consortium) claimForA(origin common.Hash) (deliver func()) {
	p := &wire.Proposal{Contracts: []common.Address{{9}}, Before: []string{"D"}, Leave: []wire.Departure{{Party: "D", Successor: "A"}}, Group: origin}
	return c.forgeOffer(p, wire.Version3)
}

// upgradeUntilFinal upgrades some parties, and waits until their group is final on A.
func (c *consortium) upgradeUntilFinal(parties ...string) {
	for _, party := range parties {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	}
	c.until("the group is final", func() bool { return c.nodes["A"].Ledger.Registry.Standing(wire.PartiesHash(parties)).IsFinal() })
	c.commit(c.all()...)
}

// D is no party of any group. Its late claim names A's own group, which was final first, and ends at that group's checkpoint.
func TestEndedClaimLeavesAFinalGroupItsPast(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.private(a, 0, nil, box, "A")
	c.commit(c.all()...)
	group, claim := c.groupAt(a, ab), c.claimForA(wire.PartiesHash(ab))
	c.commit(c.all()...)
	c.upgradeUntilFinal("A")
	c.upgradeUntilFinal(ab...)
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, ab)
	block := c.commit(c.all()...)
	c.commit(c.all()...)
	ask := func() (all []string) {
		port := OpenPort(t, a, c.geth, group.Path())
		for _, q := range [][2]string{
			{"eth_getTransactionCount", fmt.Sprintf(`["%v","%#x"]`, c.account(3), block)},
			{"eth_getTransactionCount", fmt.Sprintf(`["%v","latest"]`, c.account(3))},
			{"eth_call", fmt.Sprintf(`[{"to":"%v","data":"%#x"},"%#x"]`, contract, write(0, 6), block)},
		} {
			all = append(all, port(q[0], q[1]).Raw)
		}
		return all
	}
	served := ask()
	claim()
	for i, now := range ask() {
		if now != served[i] || strings.Contains(now, "error") {
			t.Errorf("A has served %s, and now serves %s; stopped: %v", served[i], now, a.Status().Stopped)
		}
	}
}

// The same claim, but published before the group has got its id under an earlier release. The group becomes final, and later passes
// the id on by a change with tags.
func TestEndedClaimRemovesNoLogsOfAFinalGroup(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a := c.nodes["A"]
	nodes := map[string]*Node{"A": a, "B": c.nodes["B"], "C": c.nodes["C"]}
	_, contract := c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), "B")
	c.private(a, 0, nil, box, "A")
	c.commit(c.all()...)
	group, claim := c.groupAt(a, ab), c.claimForA(wire.PartiesHash(ab))
	c.change(nodes, "A", adding("C", contract))
	c.commit(c.all()...)
	c.upgradeUntilFinal("A")
	c.upgradeUntilFinal(abc...)
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, abc)
	block := c.commit(c.all()...)
	c.change(nodes, "A", removing("C", contract))
	c.commit(c.all()...)
	if c.groupAt(a, ab).Path() != group.Path() {
		t.Fatal("setup: the chain id has not moved")
	}
	ask := func() string {
		answer := OpenPort(t, a, c.geth, group.Path())("eth_getLogs", fmt.Sprintf(`[{"fromBlock":"%#x","toBlock":"%#x"}]`, block, block))
		return answer.Get("result.#.logIndex").Raw + answer.Get("error").Raw
	}
	served := ask()
	claim()
	if now := ask(); now != served || served != `["0x0"]` {
		t.Errorf("A has served the logs %s for block %d, and now serves %s; stopped: %v", served, block, now, a.Status().Stopped)
	}
}

// D is no party, and its group never becomes final. The group of A and B is final, and passes its id on to B by a change with tags.
func TestOutrankedClaimGetsNoURLWhenTheNodeLeaves(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a, b := c.nodes["A"], c.nodes["B"]
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	group, claim := c.groupAt(a, ab), c.claimChainID(ab)
	c.commit(c.all()...)
	c.upgradeUntilFinal(ab...)
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, &contract, write(0, 5))
	c.relay(a, signed, ab)
	block := c.commit(c.all()...)
	c.commit(c.all()...)
	served := c.nonceText("A", group.Path(), signed, block)
	c.change(map[string]*Node{"A": a, "B": b}, "B", removing("A", contract))
	if c.groupAt(b, []string{"B"}).Path() != group.Path() {
		t.Fatal("setup: the chain id has not gone to B")
	}
	claim()
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), c.commit(c.all()...)); err == nil {
		t.Errorf("on A, the URL of the final group now leads to %v", g.Parties)
	}
	if now := c.nonceText("A", group.Path(), signed, block); now != served && strings.HasPrefix(now, "0x") {
		t.Errorf("A has served the nonce %s for block %d, and now serves %s; stopped: %v", served, block, now, a.Status().Stopped)
	}
}

// D gives A's own group, which does not exist yet, the chain id of A and B. Neither group may be stuck with that.
func TestLostClaimBlocksNoOpeningAndNoMove(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	a, alone := c.nodes["A"], []string{"A"}
	_, contract := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	group, claim := c.groupAt(a, ab), c.claimForA(wire.PartiesHash(ab))
	c.upgradeUntilFinal(ab...)
	claim()
	c.upgradeUntilFinal(alone...)
	signed, _ := c.signWith(group.ChainID, group.FirstNonce, nil, box)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Signed: signed}, "", alone)
	c.wantError(err, "belongs to another group")

	c.edit("C", func(m *fakeManager) { m.version = wire.LatestVersion }, c.all()...)
	c.change(map[string]*Node{"A": a, "B": c.nodes["B"], "C": c.nodes["C"]}, "A", withChainID(adding("C", contract)))
	if g, err := a.GroupWithChainID(t.Context(), group.ChainID.Uint64(), a.Block()); err != nil || !slices.Equal(g.Parties, abc) {
		t.Errorf("the URL leads to %+v, %v", g, err)
	}
}
