package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// No honest party has checked what a false notice names. If it is approved while its group is paused, that must not wait with it.

// approveWaitingClaim has D pause its group with A, and claim to have removed A from a contract of theirs, with all else that the
// proposal names. A's operator approves that.
func (c *consortium) approveWaitingClaim(p wire.Proposal) {
	a := c.nodes["A"]
	_, trifle := c.private(c.nodes["D"], 0, nil, box, "A")
	c.commit(c.all()...)
	c.withheldWrite(trifle)
	p.Contracts, p.Before = append(p.Contracts, trifle), ad
	change := c.claim(&p)
	c.commit(a)
	if _, err := a.AnswerNotice(c.Context(), change, true); err != nil {
		c.Fatal(err)
	}
	c.commit(c.all()...)
	c.wantHeld(trifle, a)
}

func (n *network) wantAnswer(x *Node, path, method, params string) {
	n.Helper()
	if answer := OpenPort(n.T, x, n.geth, path)(method, params); !answer.Get("result").Exists() {
		n.Errorf("%s at %s: %s", method, path, answer.Raw)
	}
}

func TestApprovedNoticePausesNoPresentOrLaterContractOfOthers(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	present, later := c.contracts[2], crypto.CreateAddress(c.account(2), c.nonces[c.account(2)])
	c.approveWaitingClaim(wire.Proposal{Contracts: []common.Address{present, later}})
	c.private(b, 2, nil, box, "A")
	c.commit(a, b)
	for _, contract := range []common.Address{present, later} {
		tx := c.set(b, 0, contract, 0, 5, ab...)
		c.commit(a, b)
		c.wantReceipt(tx, "", a, b)
		c.wantValue(contract, 0, 5, a, b)
	}
}

func TestApprovedNoticeHidesNoContractThatTheNodeHasLeft(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	_, left := c.private(a, 0, nil, box, "B", "C")
	c.commit(c.all()...)
	c.change(c.nodes, "B", wire.ChangeRequest{Contracts: []common.Address{left}, Remove: []string{"A"}, KeepChainID: new(bool)})
	c.approveWaitingClaim(wire.Proposal{Contracts: []common.Address{left}})
	c.wantAnswer(a, "/", "eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, left))
	c.wantAnswer(a, "/", "eth_call", fmt.Sprintf(`[{"to":"%v","data":"%v"},"latest"]`, left, common.Hash{}))
}

// The notice names the chain id of A and C, who then add B.
func TestApprovedNoticeClosesNoURLOfOthers(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	ac, takesChainID := []string{"A", "C"}, true
	_, contract := c.private(a, 0, nil, box, "C")
	c.commit(c.all()...)
	path := c.groupAt(a, ac).Path()
	c.approveWaitingClaim(wire.Proposal{Group: wire.PartiesHash(ac)})

	change, _ := c.propose(c.nodes["C"], wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{"B"}, KeepChainID: &takesChainID})
	c.commit(c.all()...)
	c.vote(a, 0, change, statedb.ExtensionVote(true))
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	c.until("the chain id has moved", func() bool {
		c.commit(c.all()...)
		return c.groupAt(a, abc).Path() == path && a.CurrentHolds()[wire.PartiesHash(abc)].At == 0
	})
	c.wantAnswer(a, path, "eth_blockNumber", "[]")
	c.wantAnswer(a, path, "eth_getLogs", `[{"fromBlock":"0x1"}]`)
}
