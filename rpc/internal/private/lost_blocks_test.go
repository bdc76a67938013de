package private

import (
	"maps"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
)

// C's node gets the key N, and is restored from before that. It then gets the key O, and A gives it its contracts back.
func TestNodeFromBeforeItsRotationRefusesTheLostBlocks(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C", "N", "O").upgrade()
	n.managers["C"].name, n.managers["N"].name = "node3", "node3"
	c, logging := newConsortium(n, 0), creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0)
	c.takeAway("N")
	c.takeAway("O")
	c.awaitTagsOnly(c.all()...)
	a, g, public := c.nodes["A"], c.founded([]string{"A", "C"}), crypto.CreateAddress(c.account(1), 0)
	c.public(1, nil, logging)
	_, contract := c.private(a, 0, nil, logging, "C")
	c.commit(c.all()...)
	type call struct {
		marker, signed, public common.Hash
		block                  uint64
	}
	callWith := func(key string) call {
		parties := []string{"A", key}
		raw, signed := c.signWith(g.ChainID, c.nextNonce(a, parties), &contract, []byte{7})
		return call{c.relay(a, raw, parties), signed, c.public(1, &public, nil).Hash(), c.commit(c.all()...)}
	}
	before := callWith("C")
	c.commit(c.all()...)
	c.backUp("C")
	c.takeAway("C")
	c.retireC()
	c.change(c.nodes, "A", replacing("C", "N", contract))
	_, newer := c.private(a, 0, nil, logging, "N")
	lost := callWith("N")
	c.takeAway("N")

	const refused = "refused: " + ledger.ReasonNoHistory
	wantLost := func(port Port) {
		t.Helper()
		c.wantAtPort(port, refused, "", "eth_getTransactionReceipt", `["%v"]`, lost.marker)
		c.wantAtPort(port, refused, "", "eth_getBlockReceipts", `["%#x"]`, lost.block)
		c.wantAtPort(port, refused, "", "eth_getLogs", `[{"fromBlock":"0x0"}]`)
		for _, address := range []common.Address{contract, newer} {
			c.wantAtPort(port, refused, "", "eth_getLogs", `[{"fromBlock":"0x0","address":"%v"}]`, address)
			c.wantAtPort(port, refused, "", "eth_getCode", `["%v","%#x"]`, address, lost.block)
			c.wantAtPort(port, refused, "", "eth_call", `[{"to":"%v"},"%#x"]`, address, lost.block)
		}
	}
	c.restore("C")
	c.deliver("A", "C") // the text of the change, which its old key has signed
	c.untilFree(c.nodes["C"])
	plain := c.lenientPort(c.nodes["C"])
	wantLost(plain)
	filter := plain("eth_newFilter", `[{}]`).Get("result").Str
	c.commit(c.all()...)
	c.wantAtPort(plain, refused, "", "eth_getFilterChanges", `["%v"]`, filter)

	c.takeAway("C")
	c.edit("N", hasLeft, c.all()...)
	c.edit("O", func(m *fakeManager) { m.former, m.payloads = []string{"C"}, maps.Clone(c.managers["C"].payloads) })
	c.startWith("O", c.stores["C"])
	c.until("the old key is retired", func() bool { return c.nodes["O"].Ledger.Registry.AreRetired([]string{"C"}) })
	c.change(c.nodes, "A", replacing("N", "O", contract, newer))
	_, own := c.private(c.nodes["B"], 0, nil, logging, "O")
	after := callWith("O")
	status := c.nodes["O"].Status()
	if len(status.Incidents) != 1 || status.Incidents[0].Kind != ledger.IncidentKeyLost || len(status.LostBlocks) != 1 {
		t.Fatalf("want one loss, got %+v", status)
	}

	for _, accident := range []func(){func() {}, func() { c.backUp("O") }, func() { c.rebuild("O") }} {
		accident()
		c.untilFree(c.nodes["O"])
		urls := OpenURLs(t, c.nodes["O"], c.geth, true)
		for _, path := range []string{"/", "/ordered", g.Path()} {
			wantLost(urls(path))
			for _, kept := range []call{before, after} {
				c.wantAtPort(urls(path), "1", ".logs.#", "eth_getTransactionReceipt", `["%v"]`, kept.signed)
			}
			c.wantAtPort(urls(path), "2", ".#", "eth_getLogs", `[{"fromBlock":"0x0","toBlock":"%#x"}]`, status.LostBlocks[0].First-1)
			c.wantAtPort(urls(path), "2", ".#", "eth_getLogs", `[{"fromBlock":"%#x"}]`, *status.LostBlocks[0].Last+1)
		}
		for _, method := range []string{"eth_getTransactionReceipt", "eth_getTransactionByHash", "quorumkit_transactionStatus"} {
			c.wantAtPort(urls(g.Path()), refused, "", method, `["%v"]`, lost.signed)
		}
		c.wantAtPort(urls(g.Path()), refused, "", "eth_getBlockByNumber", `["%#x",true]`, lost.block)
		c.wantAtPort(urls(g.Path()), refused, "", "eth_getTransactionCount", `["%v","%#x"]`, c.account(3), lost.block)

		// Public logs are refused only where the lost ones would count for their indexes.
		for path, want := range map[string]string{"/": "3", "/public": "3", "/ordered": refused, g.Path(): refused} {
			c.wantAtPort(urls(path), want, ".#", "eth_getLogs", `[{"fromBlock":"0x0","address":"%v"}]`, public)
		}
		c.wantAtPort(urls("/"), "0x1", ".status", "eth_getTransactionReceipt", `["%v"]`, lost.public)

		// A group that began with the third key has lost nothing.
		later := urls(c.founded([]string{"B", "O"}).Path())
		c.wantAtPort(later, "3", ".#", "eth_getLogs", `[{"fromBlock":"0x0"}]`)
		c.wantAtPort(later, "0", ".#", "eth_getLogs", `[{"fromBlock":"0x0","address":"%v"}]`, own)
		c.wantAtPort(later, "null", "", "eth_getTransactionReceipt", `["%v"]`, common.Hash{1})
	}
}
