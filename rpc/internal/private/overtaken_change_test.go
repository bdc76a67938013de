package private

import (
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// taggedByD sends a transaction of D, whose node is stopped, to A, B and D.
func (c *consortium) taggedByD(d *Node, to *common.Address, data []byte) {
	from := c.account(1)
	text, _ := (&wire.Transaction{Version: wire.Version4, From: from, Gas: 5e6, Parties: abd, To: to, Data: data}).Encode()
	hash, err := d.Manager.Send(c.Context(), text, "D", ab, true)
	if err != nil {
		c.Fatal("the scene is wrong:", err)
	}
	secret := c.nodes["A"].Ledger.Registry.Standing(wire.PartiesHash(abd)).Key
	c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, from, c.nonces[from])))
	c.commit(c.all()...)
}

// signedChange has A propose a change, all approve it, and D collect the signatures of A and B.
func (c *consortium) signedChange(d *Node, request wire.ChangeRequest) (common.Address, *wire.Motion) {
	a := c.nodes["A"]
	request.KeepChainID = new(bool)
	address, _ := c.propose(a, request)
	c.commit(c.all()...)
	c.vote(c.nodes["B"], 0, address, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.taggedByD(d, &address, statedb.ExtensionVote(true))
	p := a.ProposalAt(&address)
	m := a.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: a.Block(), Proposal: address, Change: p.ID(address)}, abd, nil)
	m.SetFlag(wire.FlagBefore, p.Before)
	m.SetFlag(wire.FlagAfter, p.After())
	var err error
	if m.Decision.Attachment, err = statedb.Attach(c.Context(), d.Manager, abd, p.Encode()); err == nil {
		err = a.NameBlock(c.Context(), m)
	}
	if err != nil || !c.signsForD(m, ab...) {
		c.Fatal("the scene is wrong:", err)
	}
	return address, m
}

// D signs no checkpoint of A, B and D, and agrees to leave a contract. It has kept the record of another change of that contract.
func TestOvertakenChangeOfAGroupWithoutACheckpoint(t *testing.T) {
	t.Parallel()
	for _, publishes := range []bool{false, true} {
		t.Run(fmt.Sprint("publishes: ", publishes), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
			_, unnamed := c.private(a, 0, nil, box, "B")
			c.private(a, 0, nil, box, "D")
			c.commit(c.all()...)
			c.takeAway("D")
			c.openWithoutCheckpoint(d, ab)
			c.commit(a, b)
			contract := c.nextCreation(1)
			c.taggedByD(d, nil, box)
			_, kept := c.signedChange(d, removing("B", contract))
			change, removal := c.signedChange(d, removing("D", contract))
			c.signedBy(removal, abd...)
			c.untilState(a, change, ledger.ChangeDone)
			c.untilState(b, change, ledger.ChangeDone)
			c.set(a, 0, contract, 0, 5, "B")
			c.commit(a, b)
			c.wantParties(a, contract, ab...)
			c.wantValue(contract, 0, 5, a, b)
			if _, isFinal := a.GroupFacts(ab); !isFinal || t.Failed() {
				t.Fatal("the scene is wrong")
			}
			if publishes {
				c.signedBy(kept, abd...)
			}
			c.commit(a, b)
			c.wantUnpaused(contract, unnamed, ab) // writes, and asks B
			for name, address := range map[string]common.Address{"the contract": contract, "a contract that no change names": unnamed} {
				if err := a.Judge(a.Block(), ledger.Scope{Addresses: []common.Address{address}}); err != nil {
					t.Errorf("D is no party of %s, which A refuses: %v", name, err)
				}
			}
		})
	}
}

// D was removed from a contract. It pauses the former group, and publishes an overtaken change, which A finds void. Then the
// network is restored, and loses no block with a private transaction.
func TestOvertakenChangeAfterARestore(t *testing.T) {
	t.Parallel()
	for _, restores := range []bool{false, true} {
		t.Run(fmt.Sprint("restores: ", restores), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, abd...).upgrade(), 0)
			c.awaitTagsOnly(c.all()...)
			a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
			_, contract := c.private(a, 0, nil, box, abd...)
			_, unnamed := c.private(a, 0, nil, box, "B")
			c.private(b, 0, nil, box, "D")
			c.commit(c.all()...)
			var kept, removal []byte
			c.delaying(func() {
				kept, removal = c.keptWithoutMove(removing("A", contract)), c.keptWithoutMove(removing("D", contract))
				c.takeAway("D")
			})
			delete(c.stores, "D")
			delete(c.stops, "D")
			c.public(1, &wire.MarkerAddress, removal)
			c.commit(a, b)
			c.nodes["D"] = d // for its secret
			c.holdByMarker(abd)
			delete(c.nodes, "D")
			c.public(1, &wire.MarkerAddress, kept)
			c.commit(a, b)
			c.set(a, 0, contract, 0, 5, "B")
			saved := c.commit(a, b)
			c.wantParties(a, contract, ab...)
			if c.wantValue(contract, 0, 5, a, b); t.Failed() {
				t.Fatal("the scene is wrong")
			}
			if c.commit(a, b); restores {
				c.goBack(saved)
			}
			for range 30 { // time for A to withdraw its supposed vote
				c.commit(c.all()...)
				time.Sleep(200 * time.Millisecond)
			}
			a, b = c.nodes["A"], c.nodes["B"]
			c.until("B has withdrawn its supposed vote", func() bool { return b.Judge(c.commit(a, b), ledger.Scope{Parties: ab}) == nil })
			for name, address := range map[string]common.Address{"the contract": contract, "a contract that no change names": unnamed} {
				if err := a.Judge(a.Block(), ledger.Scope{Addresses: []common.Address{address}}); err != nil {
					t.Errorf("D is no party of %s, which A refuses: %v", name, err)
				}
			}
		})
	}
}

// D is no party. It forges an offer of the address of A's next contract, in the block of its creation, and delivers that late.
// The offer has no effect, and no operator has approved it.
func TestForgedOfferTakesNoPastOfAFinalContract(t *testing.T) {
	t.Parallel()
	c, _ := finalBesideOldMember(t, ab)
	a := c.nodes["A"]
	before := c.commit(c.all()...)
	contract, offer := c.nextCreation(0), c.nextCreation(1)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: []string{"D"}, Add: []string{"A"}}
	propose := c.untagged("D", wire.Transaction{Version: wire.Version3, Data: p.Encode(), Parties: ad})
	vote := c.untagged("A", wire.Transaction{Version: wire.Version1, To: &offer, Data: statedb.ExtensionVote(true), Parties: ad})
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.commit(c.all()...)
	params := fmt.Sprintf(`["%v","0x%x"]`, contract, before)
	served := c.lenientPort(a)("eth_getCode", params).Get("result").Str
	if c.wantParties(a, contract, ab...); served != "0x" {
		t.Fatal("the scene is wrong:", served)
	}
	propose()
	vote()
	c.untilRead("A")
	c.commit(c.all()...)
	c.commit(c.all()...)
	c.wantParties(a, contract, ab...)
	atB := c.lenientPort(c.nodes["B"])("eth_getCode", params).Get("result").Str
	if now := c.lenientPort(a)("eth_getCode", params); now.Get("result").Str != served {
		t.Errorf("A has answered %s, B still answers %s, and A now answers %s", served, atB, now.Raw)
	}
}
