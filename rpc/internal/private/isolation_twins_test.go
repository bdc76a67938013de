package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The seller has searched for its key, so that two of its groups with the buyer A have the same range of nonces.
const trader, bystander, seller = "B18", "B23", "D36840"

var trading, decoy = []string{"A", trader, seller}, []string{"A", bystander, seller}

// newTwins opens the twins and some further groups. The seller's node then passes on no payload unless the test delivers it.
func newTwins(t *testing.T, seed uint64, further ...[]string) *consortium {
	c := newConsortium(newNetwork(t, "A", trader, bystander, seller), seed)
	if c.founded(trading).FirstNonce != c.founded(decoy).FirstNonce {
		t.Fatal("the groups are no twins")
	}
	c.awaitTagsOnly(c.all()...)
	for _, parties := range append(further, trading, decoy) {
		if err := c.nodes["A"].Open(t.Context(), parties, common.Address{}); err != nil {
			t.Fatal(err)
		}
	}
	c.commit(c.all()...)
	c.edit(seller, func(m *fakeManager) { m.isCutOff = true })
	return c
}

// signedAfter returns a user's transaction for a group in which it has sent some number of others.
func (c *consortium) signedAfter(count uint64, parties []string, to *common.Address, data []byte) wire.Transaction {
	raw, _ := c.signFor(parties, c.founded(parties).FirstNonce+count, to, data)
	return wire.Transaction{Signed: raw, Parties: parties}
}

// wantClash checks that a node's only incident is the clash of a transaction, and returns its id.
func (c *consortium) wantClash(x *Node, marker common.Hash) common.Hash {
	c.Helper()
	incidents := x.Status().Incidents
	if len(incidents) != 1 || incidents[0].Kind != ledger.IncidentClash || incidents[0].Transaction != marker {
		c.Fatal("want one clash, got", incidents)
	}
	c.portOf(x).receipt(marker).want("", "refused: stopped")
	return incidents[0].ID
}

// The seller withholds a creation in one twin. In the other it creates the bond at the same address, and gives the buyer 80.
func TestBuyerSeesNoBondsThatATwinCouldTakeBack(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"the payload arrives", "the payload is voided"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			c := newTwins(t, 0)
			a, g := c.nodes["A"], c.founded(trading)
			bond, port := crypto.CreateAddress(c.account(3), g.FirstNonce), c.portOf(a).at(g.Path())
			c.sendWithholding(seller, c.signedAfter(0, decoy, nil, box), "A", bystander)
			c.commit(c.all()...)
			unsigned := c.sendWithholding(seller, wire.Transaction{Data: box, Parties: trading})
			c.sendWithholding(seller, c.signedAfter(0, trading, nil, box))
			transfer := c.sendWithholding(seller, c.signedAfter(1, trading, &bond, write(0, 80)))
			c.commit(c.all()...)
			c.wantReceipt(unsigned, "", a, c.nodes[trader])
			wantBonds := func(status, bonds string) {
				t.Helper()
				port.ask("eth_getTransactionReceipt", `["%v"]`, transfer).want("status", status)
				port.ask("eth_call", `[{"to":"%v","data":"0x%x"},"latest"]`, bond, word(0)).want("", bonds)
				port.ask("eth_getStorageAt", `["%v","0x0","latest"]`, bond).want("", bonds)
			}
			wantBonds("refused: held", "refused: held")

			if end == "the payload is voided" {
				c.edit(seller, hasLeft, a, c.nodes[bystander])
				c.void(a, c.nodes[bystander])
			}
			c.deliver(seller, "A")
			c.untilFree(a)
			if end == "the payload is voided" {
				wantBonds("0x1", common.Hash{31: 80}.Hex())
				c.wantNoIncident(a)
			} else { // the address now has the other twin's contract
				wantBonds("refused: stopped", "refused: stopped")
				port.ask("eth_getCode", `["%v","latest"]`, bond).want("", "refused: stopped")
				port.ask("eth_getLogs", `[{"address":"%v"}]`, bond).want("", "refused: stopped")
			}
		})
	}
}

// A has the first creation, and lacks the second, with which the trader's node has got another contract at that address.
func TestPausedGroupsURLShowsNoContractOfItsTwin(t *testing.T) {
	t.Parallel()
	c := newTwins(t, 0)
	_, unrelated := c.private(c.nodes["A"], 0, nil, box, trader)
	c.sendWithholding(seller, c.signedAfter(0, decoy, nil, box))
	c.sendWithholding(seller, c.signedAfter(0, trading, nil, box), "A")
	c.commit(c.all()...)
	port, taken := c.portOf(c.nodes["A"]), crypto.CreateAddress(c.account(3), c.founded(decoy).FirstNonce)
	const slot = `["%v","0x0","latest"]`
	port.at(c.founded(trading).Path()).ask("eth_getStorageAt", slot, taken).want("", "refused: held")
	port.at(c.founded(trading).Path()).ask("eth_getStorageAt", slot, unrelated).want("", common.Hash{}.Hex())
	port.at(c.founded(decoy).Path()).ask("eth_getStorageAt", slot, taken).want("", common.Hash{}.Hex())
}

// Nothing is withheld. A is in both twins, so the second creation fails there, and succeeds on the trader's node.
func TestNodeInBothTwinsReportsATakenAddress(t *testing.T) {
	t.Parallel()
	parent := program.New().Push(0).Push(0).Push(0).Op(vm.CREATE, vm.PUSH0, vm.SSTORE, vm.ADDRESS, vm.SELFDESTRUCT).Bytes()
	proposal := &wire.Proposal{Contracts: []common.Address{{1}}, Before: []string{trader, seller}, Add: []string{"A"}, IsTagged: true}
	for name, codes := range map[string][2][]byte{
		"a contract": {box, box}, "the child of a contract that destroys itself": {parent, parent}, "a proposal": {box, proposal.Encode()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTwins(t, 0)
			first := c.sendWithholding(seller, c.signedAfter(0, decoy, nil, codes[0]))
			second := c.sendWithholding(seller, c.signedAfter(0, trading, nil, codes[1]))
			c.commit(c.all()...)
			c.wantReceipt(second, "", c.nodes[trader])
			var incident common.Hash
			for _, accident := range []func(){func() {}, func() { c.backUp("A") }, func() { c.rebuild("A") }} {
				accident()
				c.untilFree(c.nodes["A"])
				c.wantReceipt(first, "", c.nodes["A"], c.nodes[bystander])
				incident = c.wantClash(c.nodes["A"], second)
			}

			if _, err := c.nodes["A"].Acknowledge(t.Context(), incident); err != nil {
				t.Fatal(err)
			}
			later := c.sendWithholding(trader, c.signedAfter(1, trading, nil, box))
			c.untilFree(c.rebuild("A"), c.nodes[trader])
			c.wantReceipt(later, "", c.nodes["A"], c.nodes[trader])
			if incidents := c.nodes["A"].Status().Incidents; len(incidents) > 0 {
				t.Error("a rebuild reports the acknowledged clash again:", incidents)
			}
		})
	}
}

// The user has created a contract in one twin, and another party has replaced D in it. D sends the same creation to the other twin.
func TestFormerPartyCannotEraseAContractThroughATwin(t *testing.T) {
	t.Parallel()
	// D would search for its own key. It is quicker to search for those of the others.
	var first, second string
	for i, seen := 0, map[uint64]string{}; first == ""; i++ {
		second = fmt.Sprintf("B%06d", i)
		group := wire.PartiesHash([]string{second, "D"})
		nonce := statedb.Lineage{Parties: group, Origin: group}.FirstNonce(params.AllDevChainProtocolChanges.ChainID)
		first, seen[nonce] = seen[nonce], second
	}
	c := newConsortium(newNetwork(t, first, second, "D"), 0)
	a, b, d := c.nodes[first], c.nodes[second], c.nodes["D"]
	create := func(party string) {
		c.private(d, 0, nil, box, party)
		c.commit(c.all()...)
		c.sendUnchecked(d, c.signedAfter(0, []string{party, "D"}, nil, box))
		c.commit(c.all()...)
	}
	create(second)
	contract := crypto.CreateAddress(c.account(user), c.founded([]string{second, "D"}).FirstNonce)
	request := replacing("D", first, contract)
	request.KeepChainID = new(bool)
	c.change(c.nodes, second, request)
	c.set(a, 0, contract, 0, 80, second)
	create(first)
	c.wantContract(a, contract, changes.ContractActive, first, second)
	c.wantValue(contract, 0, 80, a, b)
}
