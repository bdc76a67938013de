package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// In these tests, D offers A contracts that it does not have. A cannot check that.

// offer has D propose a change of contracts that it claims to have alone. It returns the error of A's approval.
func (c *consortium) offer(p *wire.Proposal) (change common.Address, _ error) {
	c.Helper()
	a, d := c.nodes["A"], c.nodes["D"]
	c.private(d, 0, nil, box, "A")
	c.commit(a, d)
	change, p.IsTagged = crypto.CreateAddress(c.account(1), c.nonces[c.account(1)]), true
	if p.Before == nil {
		p.Before = []string{"D"}
	}
	c.sendUnchecked(d, wire.Transaction{Data: p.Encode(), Parties: ad})
	c.commit(a, d)
	vote := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], To: &change, Data: statedb.ExtensionVote(true), Gas: 1e6}
	marker, err := a.deliverNow(c.Context(), vote, "", nil)
	if err == nil {
		c.public(0, &wire.MarkerAddress, marker)
		c.commit(a, d)
	}
	return change, err
}

func (c *consortium) approvedOffer(p *wire.Proposal) common.Address {
	c.Helper()
	change, err := c.offer(p)
	if err != nil {
		c.Fatal(err)
	}
	c.until("A waits for the state", func() bool {
		held := c.nodes["A"].Status().Held
		return len(held) == 1 && held[0].Cause == statedb.CauseState
	})
	return change
}

// inventedHandover asks A's node to sign a state that D has made up. D publishes it when it likes.
func (c *consortium) inventedHandover(change common.Address) (*wire.Motion, error) {
	c.Helper()
	d, p := c.nodes["D"], c.nodes["A"].ProposalAt(&change)
	h, state := &statedb.Handover{Proposal: p, Address: change}, statedb.NewState(d.Store.Db, 0)
	state.AddPart(&statedb.StatePart{Contract: p.Contracts[0], Nonce: 1, Code: []byte{0}}, wire.PartiesHash(p.After()))
	s := &statedb.Snapshot{State: (&statedb.Takeover{Handover: *h}).DigestOf(state)}
	m := d.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: c.commit(d), Change: p.ID(change), Digest: s.Digest()}, ad, nil)
	d.NameBlock(c.Context(), m)
	s.AttachTo(c.Context(), d.Manager, m, h, state)
	_, err := d.Ask(c.Context(), "A", changes.ConsentMessage{ID: "1", Content: m.Decision.Encode(), Parties: ad})
	return m, err
}

func (c *consortium) handOverInvented(change common.Address) error {
	c.Helper()
	m, err := c.inventedHandover(change)
	if err == nil {
		c.signedBy(m, "A", "D")
		c.untilChange(c.nodes["A"], change, ledger.ChangeDone)
	}
	return err
}

func TestInventedContractDecidesNothingForAnotherGroup(t *testing.T) {
	t.Parallel()
	for _, isHandedOverFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("first=", isHandedOverFirst), func(t *testing.T) {
			t.Parallel()
			c, a, b, _ := finalBoxes(t)
			future := crypto.CreateAddress(c.account(2), 0)
			change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{future}, Add: []string{"A"}})
			handOver := func() error { return c.handOverInvented(change) }
			if isHandedOverFirst {
				if err := handOver(); err != nil {
					t.Fatal(err)
				}
			}
			created, _ := c.private(a, 2, nil, box, "B")
			c.commit(c.all()...)
			c.set(a, 0, future, 0, 80, "B")
			c.commit(c.all()...)
			if !isHandedOverFirst {
				c.wantError(handOver(), "refuses")
			}
			c.wantReceipt(created, "", a, b)
			c.wantValue(future, 0, 80, a, b)
		})
	}
}

func TestOfferCannotReplaceAContractWhileAPartyIsDenied(t *testing.T) {
	t.Parallel()
	for name, box := range map[string]int{"by a party": 1, "by an outsider": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a, _, d := finalBoxes(t)
			c.edit("B", hasLeft, a, d)
			_, err := c.offer(&wire.Proposal{Contracts: c.contracts[box : box+1], Add: []string{"A"}})
			c.wantError(err, "already")
		})
	}
}

func TestHandoverThatIsKeptBackChangesNoServedResult(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]*wire.Proposal{"D stays": {Add: []string{"A"}}, "D leaves": {Leave: []wire.Departure{{Party: "D", Successor: "A"}}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, a, b, _ := finalBoxes(t)
			p.Contracts = []common.Address{crypto.CreateAddress(c.account(2), 0)}
			change := c.approvedOffer(p)
			kept, err := c.inventedHandover(change)
			if err != nil {
				t.Fatal(err)
			}
			created, _ := c.private(a, 2, nil, box, "B")
			block := c.commit(c.all()...)
			served, _ := a.servedReceipt(created)
			if waits := served == nil; waits != (len(p.Leave) > 0) {
				t.Error("the creation waits:", waits)
			}

			c.signedBy(kept, "A", "D")
			c.untilChange(a, change, ledger.ChangeDone)
			c.commit(a, b)
			c.untilFree(a)
			if now, _ := a.Receipt(created, block); served != nil && served.Status != now.Status {
				t.Errorf("A has served status %d, and now has %d (%s)", served.Status, now.Status, now.Reason)
			}
			c.wantNoAlarm(a)
		})
	}
}

func TestGroupDoesNotOpenWhileAnotherHasItsChainID(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	claimed := common.Address{7}
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{claimed}, Add: []string{"A"}, Group: wire.PartiesHash(ac)})
	open := func() error {
		c.commit(a, c.nodes["C"])
		return c.nodes["C"].Open(t.Context(), ac, common.Address{})
	}
	c.wantError(open(), "has to end first")
	if err := c.handOverInvented(change); err != nil {
		t.Fatal(err)
	}
	c.wantError(open(), "--new-chain-id")

	c.edit("D", hasLeft, a)
	keepsChainID, shared := false, []common.Address{}
	now, done := a.Inspect()
	for address, parties := range now.Contracts {
		if wire.PartiesHash(parties) == wire.PartiesHash(ad) && now.Extensions[address] == nil {
			shared = append(shared, address)
		}
	}
	done()
	removal, _ := c.propose(a, wire.ChangeRequest{Contracts: shared, Remove: []string{"D"}, KeepChainID: &keepsChainID})
	c.commit(a)
	c.untilChange(a, removal, ledger.ChangeDone)
	c.private(c.nodes["C"], 0, nil, box, "A")
}
