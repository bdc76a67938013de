package private

import (
	"fmt"
	"maps"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// returnWithANewKey has C's key leave the network, and the others remove it. A user writes at the group's URL in the block away. The
// node then starts with a new key, and is added again. The user writes once more in the last block.
func returnWithANewKey(t *testing.T, key string, asksBefore bool) (c *consortium, g *statedb.Group, contract common.Address, away, last uint64) {
	n := newNetwork(t, "A", "B", "C", key).upgrade()
	for party, m := range n.managers {
		m.name = party
	}
	c = newConsortium(n, 0)
	a, b := c.nodes["A"], c.nodes["B"]
	c.takeAway(key)
	_, contract = c.private(a, 0, nil, creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0), abc...)
	c.commit(c.all()...)
	g = c.groupAt(a, abc)
	c.takeAway("C")
	c.edit("C", hasLeft, a, b)
	c.change(c.nodes, "A", removing("C", contract))
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, &contract, []byte{7})
	c.relay(a, signed, ab)
	away = c.commit(c.all()...)
	c.continueCAs(key)
	if asksBefore {
		OpenPort(t, c.nodes[key], c.geth, g.Path())("eth_blockNumber", "[]")
	}
	c.change(c.nodes, "A", adding(key, contract))
	c.commit(c.all()...)
	parties := []string{"A", "B", key}
	if c.groupAt(a, parties).Path() != g.Path() {
		t.Fatal("the scene is wrong: the chain id has not moved")
	}
	signed, _ = c.signWith(g.ChainID, g.FirstNonce+1, &contract, []byte{7})
	c.relay(a, signed, parties)
	return c, g, contract, away, c.commit(c.all()...)
}

func (c *consortium) wantAnswerOfA(party, path, method, params, field string) {
	c.Helper()
	want, got := OpenPort(c.T, c.nodes["A"], c.geth, path)(method, params), OpenPort(c.T, c.nodes[party], c.geth, path)(method, params)
	if got.Get(field).Exists() && got.Get(field).Raw != want.Get(field).Raw {
		c.Errorf("%s: %s is %s at A, and %s at %s", method, field, want.Get(field).Raw, got.Get(field).Raw, party)
	}
}

func inOrder(a, b common.Address) []common.Address {
	if a.Cmp(b) > 0 {
		a, b = b, a
	}
	return []common.Address{a, b}
}

func logsOfBlock(block uint64) string {
	return fmt.Sprintf(`[{"fromBlock":"0x%x","toBlock":"0x%x"}]`, block, block)
}

func questionsAboutGroup(c *consortium, block uint64) [][3]string {
	return [][3]string{
		{"eth_getLogs", logsOfBlock(block), "result.#"},
		{"eth_getBlockReceipts", fmt.Sprintf(`["0x%x"]`, block), "result.#.logs.#"},
		{"eth_getTransactionCount", fmt.Sprintf(`["%v","0x%x"]`, c.account(3), block), "result"},
	}
}

// takeAway stops a party's node, and leaves it out from then on.
func (c *consortium) takeAway(party string) {
	c.stops[party]()
	delete(c.nodes, party)
}

// continueCAs starts C's node, with its stores, under a new key.
func (c *consortium) continueCAs(key string) {
	c.edit(key, func(m *fakeManager) { m.former, m.payloads = []string{"C"}, maps.Clone(c.managers["C"].payloads) })
	c.startWith(key, c.stores["C"])
	c.commit(c.all()...)
}
