package private

import (
	"fmt"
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

func TestOfferOfAnAccountsAddressIsRefused(t *testing.T) {
	t.Parallel()
	c, _, _, _ := finalBoxes(t)
	_, err := c.offer(&wire.Proposal{Contracts: []common.Address{c.account(0)}, Add: []string{"A"}})
	c.wantError(err, "is an account")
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
			if len(p.Leave) > 0 { // the creation fails on A alone
				c.wantClash(a, created)
			} else {
				c.wantNoAlarm(a)
			}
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
	if err != nil {
		c.Fatal(err)
	}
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
	c.wantNoAlarm(a)
}

func TestKeptHandoverCannotUndoAProposal(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	future := crypto.CreateAddress(c.account(2), 0)
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{future}, Leave: []wire.Departure{{Party: "D", Successor: "A"}}})
	kept, err := c.inventedHandover(change)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := a.PlanChange(t.Context(), removing("B", c.contracts[2]))
	if err != nil {
		t.Fatal(err)
	}
	proposed, _ := c.private(a, 2, nil, plan.Data)
	block := c.commit(c.all()...)
	served, _ := a.servedReceipt(proposed)

	c.signedBy(kept, "A", "D")
	c.untilState(a, change, ledger.ChangeDone)
	c.commit(a, b)
	if now, _ := a.Receipt(proposed, block); served != nil && served.Status != now.Status {
		t.Errorf("A has served status %d, and now has %d (%s)", served.Status, now.Status, now.Reason)
	}
	c.untilFree(a)
	c.wantClash(a, proposed) // the proposal fails on A alone
}

func TestHandoversOfOneAddressTakeTurns(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	_, contract := c.private(b, 0, nil, box)
	c.commit(c.all()...)
	honest, _ := c.propose(b, adding("A", contract))
	c.commit(c.all()...)
	var change common.Address
	c.withholding("B", []string{"A"}, func() { // B's state is slow to arrive
		c.vote(a, 0, honest, statedb.ExtensionVote(true))
		c.commit(c.all()...)
		c.untilWaitingForState(a, 1)
		var err error
		if change, err = c.offer(&wire.Proposal{Contracts: []common.Address{contract}, Add: []string{"A"}}); err != nil {
			t.Fatal(err)
		}
		c.untilWaitingForState(a, 2)
		_, err = c.inventedHandover(change) // D would keep the signature until B's contract is in use
		c.wantError(err, "earlier change")
	})
	c.untilState(a, honest, ledger.ChangeDone)
	c.wantError(c.handOverInvented(change), "refuses")
	c.wantParties(a, contract, ab...)
	c.wantNoAlarm(a)
}

// leftByD has D's account create a contract of two parties, in which another party then replaces D.
func (c *consortium) leftByD(party, successor string) (contract common.Address, signed []byte) {
	c.Helper()
	d, parties, keeps := c.nodes["D"], []string{party, "D"}, false
	c.private(d, 0, nil, box, party)
	c.commit(c.all()...)
	g := c.groupAt(d, parties)
	signed, _ = c.signWith(g.ChainID, g.FirstNonce, nil, box)
	c.sendUnchecked(d, wire.Transaction{Signed: signed, Parties: parties})
	c.commit(c.all()...)
	contract = crypto.CreateAddress(c.account(3), g.FirstNonce)
	request := replacing("D", successor, contract)
	request.KeepChainID = &keeps
	c.change(c.nodes, party, request)
	c.set(c.nodes[successor], 0, contract, 0, 80, party)
	c.commit(c.all()...)
	return contract, signed
}

func TestFormerPartyCannotEraseAContractByASecondCreation(t *testing.T) {
	t.Parallel()
	t.Run("claimed chain id", func(t *testing.T) {
		t.Parallel()
		c, a, b, d := finalBoxes(t)
		contract, signed := c.leftByD("B", "A")
		bd := wire.PartiesHash([]string{"B", "D"})
		// D's own node must not object.
		d.forgeOrigin([]string{"B", "D"}, common.Hash{1}, d.Block())
		change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7}}, Add: []string{"A"}, Group: bd})
		if err := c.handOverInvented(change); err != nil {
			t.Fatal(err)
		}
		c.sendUnchecked(d, wire.Transaction{Signed: signed, Parties: ad})
		c.commit(a, b)
		c.wantParties(a, contract, ab...)
		c.wantValue(contract, 0, 80, a, b)
	})
	// D would search for its own key. It is quicker to search for those of the others.
	t.Run("shared range of nonces", func(t *testing.T) {
		t.Parallel()
		chainID := newNetwork(t).config.ChainID
		firstNonce := func(party string) uint64 {
			hash := wire.PartiesHash([]string{party, "D"})
			return statedb.Lineage{Parties: hash, Origin: hash}.FirstNonce(chainID)
		}
		var first, second string
		for i, seen := 0, map[uint64]string{}; first == ""; i++ {
			second = fmt.Sprintf("B%06d", i)
			nonce := firstNonce(second)
			first, seen[nonce] = seen[nonce], second
		}
		c := newConsortium(newNetwork(t, first, second, "D").upgrade(), 0)
		a, b, d := c.nodes[first], c.nodes[second], c.nodes["D"]
		contract, _ := c.leftByD(second, first)
		c.private(d, 0, nil, box, first)
		c.commit(c.all()...)
		g := c.groupAt(d, []string{first, "D"})
		signed, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
		c.sendUnchecked(d, wire.Transaction{Signed: signed, Parties: g.Parties})
		c.commit(a, b)
		c.wantParties(a, contract, first, second)
		c.wantValue(contract, 0, 80, a, b)
	})
}

func TestChainIDOfAnOpenGroupWithoutContractsCannotBeClaimed(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	third := c.nodes["C"]
	if err := third.Open(t.Context(), ac, common.Address{}); err != nil {
		t.Fatal(err)
	}
	c.commit(c.all()...)
	c.edit("C", hasLeft, a)
	_, err := c.offer(&wire.Proposal{Contracts: []common.Address{{7}}, Add: []string{"A"}, Group: wire.PartiesHash(ac)})
	c.wantError(err, "claims the chain id")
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
