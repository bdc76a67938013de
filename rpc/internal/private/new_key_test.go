package private

import (
	"maps"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// rotate gives a party's payloads and key to the manager of its new key, and returns a node that runs them from the start.
func (n *network) rotate(old, present string, others ...*Node) *Node {
	n.edit(present, func(m *fakeManager) { m.former, m.payloads = []string{old}, maps.Clone(n.managers[old].payloads) })
	n.edit(old, hasLeft, others...)
	x := n.running(present)
	n.commit(x)
	return x
}

func TestNewKeyKeepsContractsHistoryAndChainID(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "N")
	a, b := n.running("A"), n.running("B")
	_, shared := n.private(a, 0, nil, box, "B")
	_, alone := n.private(a, 0, nil, box)
	n.commit(a, b)
	n.set(a, 0, shared, 1, 11, "B")
	n.set(a, 0, alone, 1, 12)
	written := n.commit(a, b)
	founded := n.groupAt(b, ab).ChainID

	x := n.rotate("A", "N", b)
	for _, transaction := range []*wire.Transaction{{To: &alone}, {Data: box}} {
		_, err := x.deliverNow(t.Context(), transaction, "A", nil)
		n.wantError(err, "a former key of this node")
	}
	proposal, plan := n.propose(x, replacing("A", "N", shared))
	n.commit(x, b)
	n.vote(x, 0, proposal, statedb.ExtensionVote(true))
	n.private(b, 1, nil, box, "N") // a contract that is created meanwhile must not hold up the change
	n.commit(x, b)
	if missing := n.changeAt(b, proposal).Missing; !slices.Equal(missing, []string{"B"}) || slices.Contains(plan.Voters, "A") {
		t.Fatal(missing, plan.Voters)
	}
	n.vote(b, 1, proposal, statedb.ExtensionVote(true))
	n.commit(x, b)
	n.change(map[string]*Node{"N": x, "A": x}, "A", replacing("A", "N", alone))
	n.set(x, 0, shared, 1, 21, "B")
	n.set(x, 0, alone, 1, 22)
	n.commit(x, b)

	rebuilt := n.running("N")
	n.commit(rebuilt, x, b)
	n.wantValue(shared, 1, 21, rebuilt, x, b)
	n.wantValue(alone, 1, 22, rebuilt, x)
	n.agree(shared, rebuilt, b)
	for _, node := range []*Node{x, rebuilt} {
		n.wantContract(node, alone, changes.ContractActive, "N")
		then, done, err := node.At(written)
		if err != nil {
			t.Fatal(err)
		}
		value, err := then.Slot(shared, common.Hash{31: 1})
		done()
		if id := n.groupAt(node, []string{"B", "N"}).ChainID; err != nil || value != (common.Hash{31: 11}) || id.Cmp(founded) != 0 {
			t.Error(value, id, err)
		}
	}
}

func TestNewKeyHandsContractToSuccessorOfItsOnlyOtherParty(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C", "N")
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box, "B")
	n.commit(a)
	n.set(a, 0, contract, 1, 11, "B")
	n.commit(a)
	n.edit("B", hasLeft)
	x := n.rotate("A", "N")
	c := n.running("C")
	request := replacing("A", "N", contract)
	request.Replace["B"] = "C"
	n.change(map[string]*Node{"N": x, "A": x, "C": c}, "A", request)
	n.wantValue(contract, 1, 11, x, c)
}
