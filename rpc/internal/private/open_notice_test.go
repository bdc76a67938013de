package private

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// removedFrom is removedWhileDenied for any contract of A, B and D. The chain id stays with the group.
func (c *consortium) removedFrom(contract common.Address) (change common.Address) {
	c.Helper()
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	request := removing("D", contract)
	request.KeepChainID = new(bool)
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", request)
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b, d)
	c.commit(d)
	c.deliver("A", "D")
	c.deliver("B", "D")
	changes, err := d.PartyChanges()
	if err != nil || len(changes) != 1 || !changes[0].IsNotice {
		c.Fatal(changes, err)
	}
	return changes[0].Address
}

// A true notice takes a contract from D, and leaves the chain id. Nobody cheats.
func TestCallsThatDependOnANoticeAreRefused(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, moved := c.private(a, 0, nil, creationOf(vm.CHAINID, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN), abd...)
	_, reader := c.private(d, 0, nil, sizeReader, "A")
	c.commit(c.all()...)
	path := c.groupAt(a, abd).Path()
	change := c.removedFrom(moved)
	block := c.commit(c.all()...)
	questions := [][2]string{
		{path, fmt.Sprintf(`[{"to":"%v"},"0x%x"]`, moved, block)},
		{"/", fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x"]`, reader, common.BytesToHash(moved[:]), block)},
	}
	var first []string
	for _, q := range questions {
		first = append(first, OpenPort(t, d, c.geth, q[0])("eth_call", q[1]).Get("result").Str)
	}
	c.answer(d, change, true)
	c.untilFree(d)
	c.wantNoAlarm(d)
	for i, q := range questions {
		now, atA := OpenPort(t, d, c.geth, q[0])("eth_call", q[1]), OpenPort(t, a, c.geth, q[0])("eth_call", q[1])
		if first[i] != "" && first[i] != now.Get("result").Str {
			t.Errorf("at %s, D has returned %s, and now returns %s; A returns %s", q[0], first[i], now.Raw, atA.Raw)
		}
	}
}

// All three approve that B leaves a contract, but D goes down before the nodes have signed that. A and B deny D and remove it, which
// makes the first change void. D returns, and has the notice with its text. Nobody cheats.
func TestChangeThatDependsOnANoticeWaitsForTheAnswer(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	withoutB, withoutD := removing("B", contract), removing("D", contract)
	withoutB.KeepChainID, withoutD.KeepChainID = new(bool), new(bool)
	first, _ := c.propose(d, withoutB)
	c.commit(c.all()...)
	c.stops["D"]()
	c.vote(a, 0, first, statedb.ExtensionVote(true))
	c.vote(b, 0, first, statedb.ExtensionVote(true))
	c.commit(a, b)
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", withoutD)
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b)
	c.deliver("A", "D")
	c.deliver("B", "D")
	c.startWith("D", c.stores["D"])
	d = c.nodes["D"]
	c.until("the nodes have signed the first change", func() bool { c.commit(c.all()...); return len(d.Ledger.Registry.ChangesFrom(0)) > 0 })
	c.commit(c.all()...)
	if parties, _ := d.Contract(contract); !slices.Equal(parties, abd) {
		t.Fatalf("with an open notice, the contract has got the parties %v", parties)
	}
	c.answer(d, d.Ledger.Registry.Unanswered()[0].Address(), true)
	c.until("D has applied the notice", func() bool {
		c.commit(d)
		parties, _ := d.Contract(contract)
		return slices.Equal(parties, ab) && d.KnowsAllContracts()
	})
	c.wantNoAlarm(d)
}
