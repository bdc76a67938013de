package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// No honest party has checked what a false notice names. Its approval must not disturb the groups of which its author is no party.

// approveWaitingClaim has D pause its group with A, and claim to have removed A from a contract of theirs, with all else that the
// proposal names. A's operator approves that.
func (c *consortium) approveWaitingClaim(p wire.Proposal) {
	a := c.nodes["A"]
	_, trifle := c.private(c.nodes["D"], 0, nil, box, "A")
	c.commit(c.all()...)
	c.withheldWrite(trifle)
	p.Contracts, p.Before = append(p.Contracts, trifle), ad
	change := c.claim(&p, common.Address{7})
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

// contractTakenFromD creates a contract of A and D, and gives D's place to a successor. The chain id goes with it.
func (c *consortium) contractTakenFromD(successor string) common.Address {
	_, contract := c.private(c.nodes["A"], 0, nil, box, "D")
	c.commit(c.all()...)
	request, takesChainID := replacing("D", successor, contract), true
	request.KeepChainID = &takesChainID
	c.change(c.nodes, "A", request)
	c.untilFree(c.all()...)
	return contract
}

// The notice names the chain id of A and C, which D may have had before. These two then add B.
func TestApprovedNoticeClosesNoURLOfOthers(t *testing.T) {
	t.Parallel()
	ac := []string{"A", "C"}
	for _, origin := range [][]string{ac, ad} {
		t.Run(fmt.Sprint("first parties ", origin), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
			a, b, takesChainID := c.nodes["A"], c.nodes["B"], true
			var contract common.Address
			if origin[1] == "D" {
				contract = c.contractTakenFromD("C")
			} else {
				_, contract = c.private(a, 0, nil, box, "C")
			}
			c.commit(c.all()...)
			path := c.groupAt(a, ac).Path()
			c.approveWaitingClaim(wire.Proposal{Group: wire.PartiesHash(origin)})

			request := adding("B", contract)
			request.KeepChainID = &takesChainID
			change, _ := c.propose(c.nodes["C"], request)
			c.commit(c.all()...)
			c.vote(a, 0, change, statedb.ExtensionVote(true))
			c.vote(b, 0, change, statedb.ExtensionVote(true))
			c.until("the chain id has moved", func() bool {
				c.commit(c.all()...)
				return c.groupAt(a, abc).Path() == path && a.CurrentHolds()[wire.PartiesHash(abc)].At == 0
			})
			c.wantAnswer(a, path, "eth_blockNumber", "[]")
			c.wantAnswer(a, path, "eth_getLogs", `[{"fromBlock":"0x1"}]`)
		})
	}
}

// A change gives its former parties a chain id that follows from its proposal's address. D's notice repeats an old address, whose
// chain id A and B have by now.
func TestApprovedNoticeTakesNoChainIDOfOthers(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	a, d := c.nodes["A"], c.nodes["D"]
	c.contractTakenFromD("C")
	listed, _ := d.PartyChanges()
	c.contractTakenFromD("B")
	_, trifle := c.private(d, 0, nil, box, "A")
	present, _ := storedState(d.Store, c.commit(c.all()...)).Group(wire.PartiesHash(ad))
	change := c.claim(&wire.Proposal{Contracts: []common.Address{trifle}, Before: ad, Group: present.Origin}, listed[0].Address)
	c.commit(c.all()...)
	c.answer(a, change, true)
	if id := c.groupAt(a, ab).ChainID; c.groupAt(a, ad).ChainID.Cmp(id) == 0 {
		t.Errorf("on A's node, A and D have the chain id %d of A and B", id)
	}
}
