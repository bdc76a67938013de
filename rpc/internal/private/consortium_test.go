package private

import (
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/tm"
)

// anyNode returns the first node that runs.
func (c *consortium) anyNode() *Node { return c.nodes[slices.Min(slices.Collect(maps.Keys(c.nodes)))] }

// giveNewKey gives the manager of a stopped node a new key, and returns the former ones. The old key is no member any more.
func (c *consortium) giveNewKey(old, key string) (former []string) {
	renewed := c.manager(key)
	c.edit(old, func(m *fakeManager) {
		former, m.hasLeft, c.managers[key] = m.keys(), true, renewed
		renewed.name, renewed.version, renewed.account, renewed.former = m.name, m.version, m.account, former
		renewed.payloads, renewed.arrivals = maps.Clone(m.payloads), slices.Clone(m.arrivals)
	}, c.all()...)
	c.everHad[key] = map[string]*tm.Payload{}
	return former
}

// approveAll has all voters approve a proposal that is on its way to a block.
func (n *network) approveAll(nodes map[string]*Node, proposer string, address common.Address) {
	n.Helper()
	all := slices.Collect(maps.Values(nodes))
	// After a restore, a node may first have to withdraw a vote that it could have cast on the lost chain.
	awaitProposal := func(party string) {
		n.until("the proposal has run on "+party, func() bool { return nodes[party].ProposalAt(&address) != nil })
	}
	n.commit(all...)
	awaitProposal(proposer)
	for _, voter := range n.changeAt(nodes[proposer], address).Missing {
		awaitProposal(voter)
		n.vote(nodes[voter], 0, address, statedb.ExtensionVote(true))
	}
	n.commit(all...)
}

// castVoid has a node's operator approve a vote to void. That counts as the acknowledgement of the results which it changes.
func (n *network) castVoid(x *Node, id common.Hash) (*common.Hash, error) {
	for _, held := range x.Status().Held {
		if held.ID == id && held.HasServed {
			n.memory.forget(n.memory.nameOf(x))
		}
	}
	return x.Void(n.Context(), id, true)
}

func (n *network) wantNoIncident(nodes ...*Node) {
	n.Helper()
	for _, x := range nodes {
		for _, incident := range x.Status().Incidents {
			n.Errorf("%s reports: %s", n.memory.nameOf(x), incident.Text)
		}
	}
}

// publicReceipt returns the receipt that the chain has for a transaction.
func (n *network) publicReceipt(tx common.Hash) (receipt *types.Receipt) {
	n.Helper()
	n.until("the chain has the transaction", func() bool {
		receipt, _ = n.chain.Client().TransactionReceipt(n.Context(), tx)
		return receipt != nil
	})
	return receipt
}
