package private

import (
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Isolation: D offers A contracts that it does not have, which A cannot check.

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
	c.must(err)
	c.untilWaitingForState(c.nodes["A"], 1)
	return change
}

// inventedHandover asks A's node to sign a state that D has made up. D publishes it when it likes.
func (c *consortium) inventedHandover(change common.Address) (*wire.Motion, error) {
	c.Helper()
	d, p := c.nodes["D"], c.nodes["A"].ProposalAt(&change)
	h, state := &statedb.Handover{Proposal: p, Address: change}, storedState(d.Store, 0)
	state.AddPart(&statedb.StatePart{Contract: p.Contracts[0], Nonce: 1, Code: []byte{0}}, wire.PartiesHash(p.After()))
	return c.askToSign(h, state, (&statedb.Takeover{Handover: *h}).DigestOf(state))
}

func (c *consortium) askToSign(h *statedb.Handover, state *statedb.State, digest common.Hash) (*wire.Motion, error) {
	c.Helper()
	d, s := c.nodes["D"], &statedb.Snapshot{State: digest}
	m := d.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: c.commit(d), Change: h.ID(h.Address), Digest: s.Digest()}, ad, nil)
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

func (c *consortium) untilState(x *Node, change common.Address, state string) {
	c.Helper()
	c.until("the change is "+state, func() bool { return c.changeAt(x, change).State == state })
	c.commit(x)
	c.commit(x)
}

func (c *consortium) untilWaitingForState(x *Node, count int) {
	c.Helper()
	c.until("the changes wait for their states", func() bool {
		held := x.Status().Held
		return len(held) == count && !slices.ContainsFunc(held, func(h changes.Hold) bool { return h.Cause != statedb.CauseState })
	})
}

func (c *consortium) wantParties(x *Node, contract common.Address, want ...string) {
	c.Helper()
	if parties, _ := x.Contract(contract); !slices.Equal(parties, want) {
		c.Errorf("on %v, the contract of %v now belongs to %v", x.Manager.LastIdentity().Keys, want, parties)
	}
}

func (c *consortium) wantSameStatus(tx common.Hash, block uint64, x, y *Node) {
	c.Helper()
	first, _ := x.Receipt(tx, block)
	second, _ := y.Receipt(tx, block)
	if first == nil || second == nil {
		c.Errorf("receipts %+v and %+v", first, second)
	} else if first.Status != second.Status {
		c.Errorf("honest parties differ: status %d (%s) and %d (%s)", first.Status, first.Reason, second.Status, second.Reason)
	}
}

// handOverFactory has D hand A a factory at an account's address, whose next child gets the address of that account's creation with
// a nonce. The group's nonces say that the child is an account.
func (c *consortium) handOverFactory(account common.Address, nonce uint64) {
	c.Helper()
	a, d := c.nodes["A"], c.nodes["D"]
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{account}, Add: []string{"A"}, Group: common.Hash{1}})
	p := a.ProposalAt(&change)
	h, state := &statedb.Handover{Proposal: p, Address: change}, storedState(d.Store, 0)
	code := program.New().Push(0).Push(0).Push(0).Op(vm.CREATE).Bytes()
	state.AddPart(&statedb.StatePart{Contract: account, Nonce: nonce, Code: code}, wire.PartiesHash(ad))
	forgeDigestAndNonce(state, account, statedb.GroupAfter(p), crypto.CreateAddress(account, nonce))
	digest, _, _ := h.Digest(state)
	m, err := c.askToSign(h, state, digest)
	c.must(err)
	c.signedBy(m, "A", "D")
	c.untilState(a, change, ledger.ChangeDone)
}

func TestOutsiderCannotOverwriteAContract(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	factory := c.account(2)
	c.handOverFactory(factory, 1) // while the account is unused, as A refuses the offer afterwards
	c.private(a, 2, nil, box, "B")
	_, contract := c.private(a, 2, nil, box, "B")
	c.commit(c.all()...)
	c.set(a, 0, contract, 0, 80, "B")
	c.commit(c.all()...)
	c.wantParties(a, contract, ab...)
	c.sendUnchecked(d, wire.Transaction{To: &factory, Parties: ad})
	c.commit(a, b)
	c.wantParties(a, contract, ab...)
	c.wantValue(contract, 0, 80, a, b)
}

func TestOutsiderCannotUndoACreationWithALatePayload(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.private(a, 2, nil, box, "B")
	c.commit(c.all()...)
	factory := c.account(2)
	c.handOverFactory(factory, 1)
	c.withholding("D", honestParties, func() { c.sendUnchecked(d, wire.Transaction{To: &factory, Parties: ad}) })
	c.commit(a, b)
	created, _ := c.private(a, 2, nil, box, "B")
	block := c.commit(a, b)
	c.wantReceipt(created, "", a, b)
	c.deliver("D", "A")
	c.until("nothing is held", func() bool { return len(a.CurrentHolds()) == 0 })
	c.commit(a, b)
	c.commit(a, b)
	c.wantSameStatus(created, block, a, b)
	c.wantNoIncident(a)
}

func TestProposalThatNobodyApprovedDecidesNothing(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract := c.contracts[2]
	c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	past := ledger.Scope{Addresses: []common.Address{contract}, BeforeImport: true}
	extend := func() error {
		_, err := a.Keeper.Changes.UpgradeExtension(t.Context(), a.Manager.LastIdentity(), &wire.Proposal{Contracts: past.Addresses, Add: []string{"C"}})
		return err
	}
	if pastErr, err := a.enter(a.Block(), past), extend(); pastErr != nil || err != nil {
		t.Fatal(pastErr, err)
	}
	p := &wire.Proposal{Contracts: past.Addresses, Add: ad, Imports: []common.Hash{{1}}, IsTagged: true}
	c.sendUnchecked(d, wire.Transaction{Data: p.Encode(), Parties: ad})
	c.commit(a, d)
	c.holdByMarker(ad) // so A cannot decline it
	c.commit(a)
	if err := a.enter(a.Block(), past); err != nil {
		t.Error("the past:", err)
	}
	if err := extend(); err != nil {
		t.Error("an extension:", err)
	}
}
