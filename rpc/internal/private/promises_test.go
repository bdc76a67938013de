package private

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Cases for the four rules that the generated lives reach too rarely, or whose outcome they do not check.

// signedBy publishes a record with some signatures.
func (n *network) signedBy(m *wire.Motion, signers ...string) {
	n.Helper()
	data, _ := json.Marshal(tm.Record{Content: m.Decision.Encode(), Parties: m.Parties, Signers: signers, Secret: []byte{1}})
	if _, err := n.publishRecord(n.Context(), data, common.Address{}); err != nil {
		n.Fatal(err)
	}
}

// removal returns a change that says that some parties are absent and leave. It needs none of their signatures.
func removal(x *Node, parties, absent, after []string, attachment []byte) *wire.Motion {
	id := crypto.Keccak256Hash(attachment)
	m := x.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: x.Block(), Proposal: common.Address(id[:]), Change: id, Attachment: attachment}, parties, absent)
	m.SetFlag(wire.FlagBefore, parties)
	m.SetFlag(wire.FlagAfter, after)
	return m
}

// holdByMarker has D send a tagged marker without a payload.
func (c *consortium) holdByMarker(parties []string) common.Hash {
	hash, secret := make([]byte, tm.HashBytes), c.nodes["D"].Ledger.Registry.Standing(wire.PartiesHash(parties)).Key
	return c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, c.account(1), c.nonces[c.account(1)]))).Hash()
}

func (n *network) untilChange(x *Node, address common.Address, state string) {
	n.Helper()
	n.until("the change is "+state, func() bool { return n.changeAt(x, address).State == state && n.isComplete(x) })
}

func (n *network) answer(x *Node, address common.Address, accepts bool) {
	n.Helper()
	if hash, err := x.AnswerNotice(n.Context(), address, accepts); hash == nil || err != nil {
		n.Fatal(hash, err)
	}
	n.untilChange(x, address, map[bool]string{true: ledger.ChangeDone, false: ledger.ChangeDeclined}[accepts])
	n.commit(x)
}

// removedWhileDenied has A and B remove D from its contract and its chain id, and lets D return.
func (c *consortium) removedWhileDenied() (change common.Address) {
	c.Helper()
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	request, keeps := removing("D", c.contracts[1]), true
	request.KeepChainID = &keeps
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", request)
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b, d)
	c.commit(d)
	c.deliver("A", "D")
	c.deliver("B", "D")
	changes, err := d.PartyChanges()
	if err != nil || len(changes) != 1 || !changes[0].IsNotice || changes[0].State != ledger.ChangeOpen {
		c.Fatal(changes, err)
	}
	return changes[0].Address
}

func TestAbsentPartyGetsANoticeAndItsOperatorDecides(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract, change := c.contracts[1], c.removedWhileDenied()
	c.wantContract(d, contract, changes.ContractActive, abd...)
	_, err := d.deliverNow(t.Context(), &wire.Transaction{To: &contract, Data: write(0, 1)}, "", abd)
	c.wantError(err, "approve or decline the change")

	c.answer(d, change, true)
	c.wantContract(d, contract, changes.ContractLeft, ab...)
	c.answer(d, change, false)
	c.wantContract(d, contract, changes.ContractActive, abd...)
	c.wantContract(a, contract, changes.ContractActive, ab...)
	c.answer(d, change, true)
	c.untilFree(c.rebuild("D"))
	c.wantContract(c.nodes["D"], contract, changes.ContractLeft, ab...)
	c.change(c.nodes, "A", adding("D", contract))
	c.agree(contract, a, c.nodes["D"])
}

func TestTransactionForTheNewChainIDWaitsForTheAnswerToTheNotice(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	change := c.removedWhileDenied()
	g := c.groupAt(a, abd)
	raw, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	marker, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Signed: raw}, "", abd)
	if err != nil {
		t.Fatal(err)
	}
	tx := c.public(0, &wire.MarkerAddress, marker).Hash()
	c.commit(a, d)
	if held := d.Status().Held; len(held) != 1 || held[0].Cause != statedb.CauseNotice || held[0].CanVoid {
		t.Fatal(held)
	}
	c.answer(d, change, true)
	c.untilFree(d)
	c.wantReceipt(tx, "", a, d)
}

func TestRemovalCannotBeAcceptedAfterTheContractWasUsed(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract, address := c.contracts[1], common.Address{7}
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: abd, Leave: []wire.Departure{{Party: "A", Successor: "", Absent: true}, {Party: "B", Successor: "", Absent: true}}, IsTagged: true}
	name, _ := statedb.Attach(t.Context(), d.Manager, abd, p.Encode())
	m := removal(d, abd, ab, []string{"D"}, name)
	m.Decision.Proposal, m.Decision.Change = address, wire.DecodeProposal(p.Encode(), nil).ID(address)
	c.signedBy(m, "D")
	c.commit(a, b)
	c.answer(b, address, false)
	c.set(b, 0, contract, 0, 80, abd...)
	c.commit(a, b)
	c.wantValue(contract, 0, 80, a, b)
	_, err := a.AnswerNotice(t.Context(), address, true)
	c.wantError(err, "decline the change")
}

func TestNodeKeepsNoRecordOfAStrangerAndFewOfAParty(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	stored := func() (count int) {
		c.commit(a)
		statedb.Each(a.Store.Db, statedb.Key(statedb.DecisionKey), nil, func(_, _ []byte) (bool, error) { count++; return true, nil })
		return count
	}
	before := stored()
	for i := range statedb.MaxNotices + 5 {
		attachment := fmt.Appendf(nil, "%032d", i)
		c.signedBy(removal(a, []string{"A", "Z"}, []string{"A"}, []string{"Z"}, attachment), "Z")
		c.signedBy(removal(d, abd, ab, []string{"D"}, attachment), "D")
	}
	if kept := stored() - before; kept != statedb.MaxNotices || len(a.Status().Held) > 0 {
		t.Error(kept, a.Status().Held)
	}
	c.edit("A", func(m *fakeManager) {
		if m.verified != before+statedb.MaxNotices {
			t.Errorf("%d records were verified, and %d kept", m.verified, before+statedb.MaxNotices)
		}
	})
}

func TestVotesFromBeforeARestoreDoNotCount(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	contract, saved := c.contracts[1], c.commit(c.all()...)
	c.withheldWrite(contract)
	c.commit(c.all()...)
	offer, _ := a.Offer(wire.PartiesHash(abd))
	var votes [][]byte
	for _, x := range []*Node{a, b} {
		hash, err := x.Void(t.Context(), offer.ID, true)
		if err != nil {
			t.Fatal(err)
		}
		c.commit(a, b)
		tx, _, _ := c.chain.Client().TransactionByHash(t.Context(), *hash)
		votes = append(votes, tx.Data())
	}

	c.goBack(saved)
	a, b = c.nodes["A"], c.nodes["B"]
	paid := c.set(c.nodes["D"], 0, contract, 0, 7, abd...)
	c.untilFree(c.all()...)
	c.wantReceipt(paid, "", a, b)
	for _, data := range votes { // any account can send these bytes again
		c.publishRecord(t.Context(), data, common.Address{})
	}
	offer.Decision.Number = 1
	c.nodes["D"].PublishAlone(t.Context(), offer.Motion)
	c.untilFree(a, b)
	c.wantReceipt(paid, "", a, b)
}

func TestVoidEndsWithTheChainThatHadItsVote(t *testing.T) {
	t.Parallel()
	c, _, _, _ := finalBoxes(t)
	marker := c.withheldWrite(c.contracts[1])
	saved := c.commit(c.all()...)
	offer, _ := c.nodes["A"].Offer(wire.PartiesHash(abd))
	c.void(c.nodes["A"], c.nodes["B"])
	offer.Decision.Number = 1
	c.nodes["D"].PublishAlone(t.Context(), offer.Motion)
	c.untilFree(c.nodes["A"], c.nodes["B"])
	c.wantReceipt(marker, ledger.ReasonVoided, c.nodes["A"], c.nodes["B"])
	c.goBack(saved)
	c.deliver("D", "A")
	c.deliver("D", "B")
	c.untilFree(c.nodes["A"], c.rebuild("B"), c.nodes["D"])
	c.wantReceipt(marker, "", c.nodes["A"], c.nodes["B"], c.nodes["D"])
}

func TestStoredTransactionCanBeSentAgainAfterARestore(t *testing.T) {
	t.Parallel()
	c, _, _, _ := finalBoxes(t)
	contract := c.contracts[2]
	c.backUp("B")
	saved := c.commit(c.all()...)
	tx := c.stored("B", &contract, write(0, 80))
	send := func() {
		if err := c.nodes["B"].DeliverStored(t.Context(), tx, &wire.Transaction{Data: write(0, 80)}, "", ab); err != nil {
			t.Fatal(err)
		}
		c.publish(tx)
		c.commit(c.all()...)
	}
	send()
	c.stores["B"] = c.copyOf(c.backups["B"].store) // the backup has B's state from before the transaction, and A's from after it
	c.goBack(saved)
	for range 3 {
		c.commit(c.all()...)
	}
	send()
	c.wantValue(contract, 0, 80, c.nodes["A"], c.nodes["B"])
}

func TestOneVoteFreesAllGroupsWhileTheCheatGoesOn(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	third := c.nodes["C"]
	for i := range uint64(3) {
		for box, parties := range modelGroups[:2] {
			c.withheldWrite(c.contracts[box])
			c.set(d, 0, c.contracts[box], 1, i, parties...)
		}
	}
	honest := c.set(a, 0, c.contracts[1], 2, 5, abd...)
	c.commit(c.all()...)
	c.edit("D", hasLeft, a, b, third)
	if held := a.Status().Held; len(held) != 2 || held[0].Count != 5 || held[0].OtherGroups != 1 {
		t.Fatalf("%+v", held)
	}
	var later common.Hash
	for _, x := range []*Node{a, b, third} {
		c.void(x)
		if x == a {
			later = c.holdByMarker(abd)
			c.commit(a, b)
		}
	}
	c.deliver("D", "A")
	c.untilFree(a, b, third)
	a = c.rebuild("A")
	c.untilFree(a)
	c.wantReceipt(honest, "", a, b)
	c.wantReceipt(later, ledger.ReasonVoided, a, b)
	c.wantValue(c.contracts[1], 0, 0, a, b)
	c.wantValue(c.contracts[1], 1, 2, a, b)
}

func TestPartyThatWasDeniedJoinsTheWideVoteLater(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	first := c.holdByMarker(abd)
	c.commit(c.all()...)
	c.edit("B", hasLeft, a, d)
	c.void(a, d)
	c.edit("B", func(m *fakeManager) { m.hasLeft = false }, a, b, d)
	c.commit(b)
	c.void(b)
	c.untilFree(a, b, d)
	c.wantReceipt(first, ledger.ReasonVoided, a, b, d)
}

func TestVoteIsNarrowWhileAVoterRunsVersion4(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.withheldWrite(c.contracts[1])
	c.set(d, 0, c.contracts[1], 1, 1, abd...)
	c.withheldWrite(c.contracts[1])
	c.commit(c.all()...)
	c.edit("B", func(m *fakeManager) { m.version = wire.Version4 })
	c.edit("D", hasLeft, a, b)
	if offer, _ := a.Offer(wire.PartiesHash(abd)); offer.IsWide || offer.Count != 1 {
		t.Errorf("%+v", offer)
	}
}

func TestNodeThatNobodyAnswersCannotVoid(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	c.withheldWrite(c.contracts[1])
	c.commit(a)
	c.edit("A", func(m *fakeManager) {
		m.comparisons = map[string]string{"B": tm.ComparisonFailed, "C": tm.ComparisonFailed, "D": tm.ComparisonFailed}
	})
	_, err := a.Void(t.Context(), a.Status().Held[0].ID, true)
	c.wantError(err, "keys are outdated")
}

// changeBehindMarker has all approve a change, and gets D's marker without a payload into the block of its record.
func (c *consortium) changeBehindMarker(request wire.ChangeRequest, held []string) (change common.Address) {
	c.Helper()
	a := c.nodes["A"]
	change, _ = c.propose(a, request)
	c.commit(c.all()...)
	c.vote(c.nodes["B"], 0, change, statedb.ExtensionVote(true))
	c.vote(c.nodes["D"], 0, change, statedb.ExtensionVote(true))
	c.mining.Lock()
	c.chain.Commit()
	c.holdByMarker(held)
	c.mining.Unlock()
	c.until("the change is on the chain", func() bool { return len(a.CurrentHolds()) > 0 })
	c.commit(c.all()...)
	return change
}

func TestNewPartyOfOneContractCannotHoldTheOthers(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	_, offered := c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.changeBehindMarker(adding("D", offered), abd)
	c.set(a, 0, c.contracts[2], 0, 5, "B")
	c.commit(a, b)
	c.wantValue(c.contracts[2], 0, 5, a, b)
}

func TestLeavingPartyHoldsOnlyTheContractThatItLeaves(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	moved := c.contracts[1]
	change := c.changeBehindMarker(removing("D", moved), abd)
	c.set(a, 0, c.contracts[2], 0, 5, "B")
	c.commit(a, b)
	c.wantValue(c.contracts[2], 0, 5, a, b)
	c.wantHeld(moved, a, b)
	c.void(a, b, d)
	c.untilChange(a, change, ledger.ChangeDone)
	c.set(a, 0, moved, 0, 6, "B")
	c.untilFree(a, b)
	c.wantValue(moved, 0, 6, a, b)
}

// offerInvented has D offer A a contract that never existed, and has A's operator approve that.
func (c *consortium) offerInvented(at common.Address) (change common.Address, handOver func() error) {
	c.Helper()
	a, d, ad := c.nodes["A"], c.nodes["D"], []string{"A", "D"}
	c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	p := &wire.Proposal{Contracts: []common.Address{at}, Before: []string{"D"}, Add: []string{"A"}, IsTagged: true}
	change = crypto.CreateAddress(c.account(1), 0)
	text, _ := (&wire.Transaction{Version: wire.Version4, From: c.account(1), Data: p.Encode(), Parties: ad}).Encode()
	hash, _ := d.Manager.Send(c.Context(), text, "D", []string{"A"}, true)
	c.public(1, &wire.MarkerAddress, d.Ledger.Registry.Standing(wire.PartiesHash(ad)).Key.Tagged(hash, wire.MarkerInput(hash, c.account(1), 0)))
	c.commit(c.all()...)
	c.vote(a, 0, change, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.until("A waits for the state", func() bool { held := a.Status().Held; return len(held) == 1 && held[0].Cause == statedb.CauseState })
	return change, func() error {
		p = a.ProposalAt(&change)
		h, state := &statedb.Handover{Proposal: p, Address: change}, statedb.NewState(d.Store.Db, 0)
		state.AddPart(&statedb.StatePart{Contract: at, Nonce: 1, Code: []byte{0}}, wire.PartiesHash(ad))
		s := &statedb.Snapshot{State: (&statedb.Takeover{Handover: *h}).DigestOf(state)}
		m := d.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: d.Block(), Change: p.ID(change), Digest: s.Digest()}, ad, nil)
		d.NameBlock(c.Context(), m)
		s.AttachTo(c.Context(), d.Manager, m, h, state)
		_, err := d.Ask(c.Context(), "A", changes.ConsentMessage{ID: "1", Content: m.Decision.Encode(), Parties: ad})
		if err == nil {
			c.signedBy(m, "A", "D")
			c.untilChange(a, change, ledger.ChangeDone)
		}
		return err
	}
}

func TestInventedContractDecidesNothingForAnotherGroup(t *testing.T) {
	t.Parallel()
	for _, isHandedOverFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("first=", isHandedOverFirst), func(t *testing.T) {
			t.Parallel()
			c, a, b, _ := finalBoxes(t)
			future := crypto.CreateAddress(c.account(2), 0)
			_, handOver := c.offerInvented(future)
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

func TestNewPartiesEndAChangeWhoseStateCanNeverCome(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	change, _ := c.offerInvented(common.Address{7})
	c.edit("D", hasLeft, a)
	c.untilChange(a, change, ledger.ChangeVoid)
	if held := a.Status().Held; len(held) > 0 {
		t.Error(held)
	}
}

func TestHeldWiderGroupHidesNoNewerContractOfAnother(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	_, prices := c.private(a, 0, nil, box, "B", "C")
	c.commit(c.all()...)
	tx, _ := c.private(a, 0, nil, summing(prices, c.contracts[2], 1), "B")
	c.commit(a, b)
	c.wantReceipt(tx, "", a, b)
}

func TestPayloadsWithoutTagsEndForGoodAndEarlierOnesStillCount(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	c.createBoxes()
	a, d, contract := c.nodes["A"], c.nodes["D"], c.contracts[2]
	c.set(a, 0, contract, 0, 5, "B")
	message, _ := c.force(c.nodes["C"], 0, wire.Transaction{To: &common.Address{1}, Message: true, Parties: []string{"A", "C"}})
	var late common.Hash
	c.edit("D", func(m *fakeManager) { m.isCutOff = true }) // its digest would name the contract
	c.withholding("D", honestParties, func() { late, _ = c.force(d, 1, wire.Transaction{Data: box, Parties: []string{"A", "D", "Z"}}) })
	c.commit(c.all()...)
	if a.Status().TagsOnly {
		t.Fatal("no member has upgraded")
	}
	c.upgrade(c.all()...).awaitTagsOnly(a)

	blocks := a.Blocks(t.Context())
	c.edit("C", func(m *fakeManager) { m.version = wire.Version3 }, a)
	c.deliver("D", "A")
	c.untilFree(a)
	for len(blocks) > 0 {
		if block := <-blocks; block.Removed {
			t.Error("block", block.Number, "was undone")
		}
	}
	a = c.rebuild("A")
	c.untilFree(a)
	c.wantReceipt(message, "", a)
	c.wantValue(contract, 0, 5, a)
	if receipt, err := a.servedReceipt(late); receipt != nil || err != nil {
		t.Error(receipt, err)
	}
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", []string{"C"})
	c.wantError(err, "upgrade C")
}

func TestNewNetworkTakesNoPayloadsWithoutTagsWhateverAMemberClaims(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "D")
	n.managers["A"].version = wire.LatestVersion
	a := n.node("A", t.TempDir())
	a.ExcludesEarlier = func() bool { return true }
	n.start(a)
	n.commit(a)
	n.awaitTagsOnly(a)
}

func TestListWithALineBreakIsNoOtherList(t *testing.T) {
	if joined := []string{"A\nB", "D"}; wire.PartiesHash(joined) == wire.PartiesHash(abd) || wire.IsSet(joined) || wire.PartiesHash([]string{""}) == wire.PartiesHash(nil) {
		t.Error("a malformed list passes for a set of parties")
	}
}

// B has passed the opening with a release from before the tags, from a backup of the time before.
func TestNodeThatHasPassedTheOpeningGetsNoSecondSecret(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ab...), 0)
	a := c.nodes["A"]
	c.private(a, 0, nil, box, "B")
	c.commit(c.all()...)
	c.backUp("B")
	c.upgrade(c.all()...).untilFinal(c.all()...)
	c.stops["B"]()
	block := c.commit(a)
	b := c.node("B", c.backups["B"].store)
	header, _ := evm.HeaderAt(t.Context(), a.Chain.Geth, block)
	statedb.Save(b.Store.Db, statedb.Key(statedb.HeadKey), statedb.Head{Number: block, Hash: header.Hash(), Scanned: block}, nil)
	b.Close()
	c.startWith("B", c.backups["B"].store)
	c.commit(c.all()...)
	c.until("B knows the way out", func() bool {
		return slices.ContainsFunc(c.nodes["B"].Status().NotFinal, func(n changes.NotFinal) bool { return strings.Contains(n.Text, "node repair") })
	})
	c.untilFree(c.rebuild("B"))
	c.untilFinal(c.all()...)
}

// damageLastPayload changes the value that a node's last payload writes, and has the node run its blocks again.
func (c *consortium) damageLastPayload(party string, data []byte) *Node {
	c.edit(party, func(m *fakeManager) {
		hash := string(m.arrivals[len(m.arrivals)-1])
		damaged := *m.payloads[hash]
		t := wire.Decode(damaged.Payload)
		t.Data = data
		damaged.Payload, _ = t.Encode()
		m.payloads = maps.Clone(m.payloads)
		m.payloads[hash], m.isCutOff = &damaged, true
	})
	x := c.rebuild(party)
	c.commit(x)
	return x
}

func TestGuardStopsOnlyItsGroupUntilTheOperatorAcknowledges(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ab...).upgrade(), 0)
	a := c.nodes["A"]
	_, shared := c.private(a, 0, nil, box, "B")
	_, own := c.private(a, 0, nil, box)
	c.commit(a)
	tx := c.set(a, 0, own, 0, 80)
	block := c.commit(a)
	c.damageLastPayload("A", write(0, 81))

	c.backUp("A") // a restart
	a = c.nodes["A"]
	c.commit(a)
	incidents := a.Status().Incidents
	if len(incidents) != 1 || incidents[0].Kind != ledger.IncidentDiffers || incidents[0].Block != block {
		t.Fatal(incidents)
	}
	_, readErr := a.servedStorage(own, common.Hash{}, a.Block())
	_, receiptErr := a.servedReceipt(tx)
	_, writeErr := a.deliverNow(t.Context(), &wire.Transaction{Data: box}, "", nil)
	for _, err := range []error{readErr, receiptErr, writeErr, a.Judge(a.Block(), ledger.Scope{AllGroups: true})} {
		c.wantError(err, fmt.Sprint("in block ", block))
	}
	c.wantContract(a, own, changes.ContractStopped, "A")
	c.wantValue(shared, 0, 0, a)

	if existed, err := a.Acknowledge(t.Context(), incidents[0].ID); !existed || err != nil {
		t.Fatal(existed, err)
	}
	c.wantValue(own, 0, 81, a)
	a = c.rebuild("A")
	c.commit(a)
	c.wantValue(own, 0, 81, a)
}

func TestRebuiltNodeRefusesUntilItHasTheBlockThatItHadBefore(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A").upgrade(), 0)
	_, contract := c.private(c.nodes["A"], 0, nil, box)
	block := c.commit(c.all()...)
	c.stops["A"]()
	stopped := c.node("A", c.stores["A"])
	statedb.Save(stopped.Journal.Db, statedb.Key(statedb.LastServedKey), statedb.Head{Number: block + 2}, nil) // as if geth had lost two blocks
	stopped.Close()
	a := c.rebuild("A")
	c.until("the node has run geth's blocks", func() bool { return a.Block() == block })
	c.wantError(a.Judge(block, ledger.Scope{Addresses: []common.Address{contract}}), "blocks that it had before")
	c.commit()
	c.commit(a)
	c.wantValue(contract, 0, 0, a)
}

func (c *consortium) wantNoAlarm(nodes ...*Node) {
	c.Helper()
	for _, x := range nodes {
		if found := x.Status().Incidents; len(found) > 0 {
			c.Errorf("alarm on %v: %s", x.Manager.LastIdentity().Keys, found[0].Text)
		}
	}
}

func TestGuardAcceptsWritesThatCancelOutInABlockThatRanInParts(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.set(a, 0, c.contracts[2], 7, 5, "B")
	c.withholding("B", []string{"A"}, func() { c.set(b, 0, c.contracts[2], 7, 0, "A") })
	c.commit(a, b)
	c.deliver("B", "A")
	c.untilFree(a)
	c.wantNoAlarm(a)
	a = c.rebuild("A")
	c.commit(a)
	c.wantNoAlarm(a)
}

func TestVoteDoesNotCountAfterARestoreToItsBlock(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	marker := c.withheldWrite(contract)
	saved := c.commit(c.all()...)
	c.backUp("A")
	a = c.nodes["A"]
	c.wait(a, saved)
	offer, _ := a.Offer(wire.PartiesHash([]string{"A", "D"}))
	hash, err := a.Void(t.Context(), offer.ID, true)
	if err != nil {
		t.Fatal(err)
	}
	c.commit(a)
	vote, _, _ := c.chain.Client().TransactionByHash(t.Context(), *hash)
	c.stores["A"] = c.copyOf(c.backups["A"].store)
	c.goBack(saved)
	a, d = c.nodes["A"], c.nodes["D"]
	c.deliver("D", "A")
	c.untilFree(a, d)
	c.wantReceipt(marker, "", a)
	c.wantValue(contract, 0, 80, a)
	c.publishRecord(t.Context(), vote.Data(), common.Address{})
	offer.Decision.Number = 1
	d.PublishAlone(t.Context(), offer.Motion)
	c.commit(a)
	c.untilFree(a)
	c.wantReceipt(marker, "", a)
}

func TestGuardStillWatchesAfterAVoidInAWiderGroup(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	_, own := c.private(a, 0, nil, box)
	c.commit(c.all()...)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.set(a, 0, own, 0, 80)
	c.commit(c.all()...)
	c.wantValue(own, 0, 80, a)
	c.void(a, b, d)
	c.untilFree(a)
	a = c.damageLastPayload("A", write(0, 81))
	if len(a.Status().Incidents) == 0 {
		t.Error("no alarm; the value is now", c.value(a, own, 0))
	}
}

func TestGuardAcceptsAReceiptThatComesBeforeThatOfAnEarlierStep(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	old := d.Ledger.Registry.Standing(wire.PartiesHash(abd)).Key
	d.PublishAlone(t.Context(), d.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: d.Block(), Number: 1, Span: wire.Span{First: 1, Last: 1}}, abd, ab))
	c.commit(c.all()...)
	c.set(a, 0, c.contracts[1], 0, 1, abd...) // opens the group again
	c.commit(c.all()...)
	c.withheldWrite(c.contracts[1])
	hash := make([]byte, 64)
	c.public(0, &wire.MarkerAddress, old.Tagged(hash, wire.MarkerInput(hash, c.account(0), c.nonces[c.account(0)])))
	c.commit(c.all()...)
	c.deliver("D", "A")
	c.until("A has run it", func() bool { return len(a.CurrentHolds()) == 0 })
	c.wantNoAlarm(a)
}

func TestWitnessCannotEraseTheContractThatItHasHandedOver(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract, ad := crypto.CreateAddress(c.account(2), 0), []string{"A", "D"}
	_, handOver := c.offerInvented(contract)
	if err := handOver(); err != nil {
		t.Fatal(err)
	}
	c.edit("D", hasLeft, a)
	c.change(map[string]*Node{"A": a}, "A", removing("D", contract))
	text, _ := (&wire.Transaction{Version: wire.Version4, From: c.account(2), Data: box, Gas: 5_000_000, Parties: ad}).Encode()
	hash, _ := d.Manager.Send(c.Context(), text, "D", []string{"A"}, true)
	tx := c.public(2, &wire.MarkerAddress, d.Ledger.Registry.Standing(wire.PartiesHash(ad)).Key.Tagged(hash, wire.MarkerInput(hash, c.account(2), 0)))
	c.commit(a)
	c.wantReceipt(tx.Hash(), "collision", a)
	c.wantContract(a, contract, changes.ContractActive, "A")
}

func TestOldBlockDoesNotEndThePayloadsWithoutTags(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A").upgrade()
	n.commit()
	a := n.node("A", t.TempDir())
	a.UntaggedNeeded = time.Now().Add(-time.Hour)
	a.Manager.Refresh(t.Context(), nil)
	defer a.Close()
	for _, age := range []time.Duration{2 * time.Hour, 0} {
		next := &statedb.Fetched{Header: &types.Header{Number: common.Big1, Time: uint64(time.Now().Add(-age).Unix())}}
		if err := a.EndUntagged(next); err != nil || a.Journal.IsTagsOnly.Load() != (age == 0) {
			t.Error(age, err)
		}
	}
}

// A is the cheat here, as its key sorts first.
func TestExpelledPartyCannotNarrowTheWideVote(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	for range 3 {
		c.holdByMarker(abd)
	}
	c.commit(c.all()...)
	var at []wire.Position
	b.Store.EachWaiting(wire.PartiesHash(abd), func(w statedb.Waiting) bool { at = append(at, w.At); return true })
	m := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: a.Block(), Number: 1, Span: wire.Span{First: at[0], Last: at[0]}}, abd, []string{"A"})
	m.SetFlag(wire.FlagExpelled, []string{"A"})
	a.NameBlock(t.Context(), m)
	c.stops["A"]()
	c.signedBy(m, "A")
	c.commit(b, d)
	c.edit("A", hasLeft, b, d)
	c.void(b, d)
	c.untilFree(b, d)
}

func TestRetiredKeyGivesUpTheSecretOnAllNodes(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "N").upgrade()
	a, b := n.running("A"), n.running("B")
	n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	x := n.rotate("A", "N", b)
	n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
	group := wire.PartiesHash(ab)
	secret := b.Ledger.Registry.Standing(group).Key
	n.signedBy(b.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: b.Block(), Number: 1, Span: wire.Span{First: 1, Last: 1}}, ab, []string{"B"}), "A")
	n.commit(x, b)
	hash := make([]byte, 64)
	n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), 0)))
	n.commit(x, b)
	if len(x.CurrentHolds()) != len(b.CurrentHolds()) {
		t.Errorf("held on the new key: %+v; on B: %+v", x.Status().Held, b.Status().Held)
	}
}

func TestOutsiderCannotSuppressANotice(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	ad := []string{"A", "D"}
	c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	forged, real := removal(d, ad, []string{"A"}, []string{"D"}, make([]byte, 32)), removal(b, ab, []string{"A"}, []string{"B"}, common.Hash{1}.Bytes())
	forged.Decision.Proposal = real.Decision.Proposal
	c.signedBy(forged, "D")
	c.commit(a)
	c.signedBy(real, "B")
	c.commit(a)
	if all := a.Ledger.Registry.NoticesFor(a.Manager.LastIdentity()); len(all) != 2 {
		t.Error("notices:", len(all), all[0].Authors())
	}
}

func TestLostVoteDoesNotCountIfTheStateIsOlderThanTheChain(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	c.backUp("A")
	c.commit(c.all()...)
	marker := c.withheldWrite(contract)
	saved := c.commit(c.all()...)
	a = c.nodes["A"]
	c.wait(a, saved)
	offer, _ := a.Offer(wire.PartiesHash([]string{"A", "D"}))
	hash, err := a.Void(t.Context(), offer.ID, true)
	if err != nil {
		t.Fatal(err)
	}
	c.commit(a)
	vote, _, _ := c.chain.Client().TransactionByHash(t.Context(), *hash)
	c.stores["A"] = c.copyOf(c.backups["A"].store)
	c.goBack(saved)
	a, d = c.nodes["A"], c.nodes["D"]
	c.commit(a)
	c.deliver("D", "A")
	c.untilFree(a, d)
	c.wantReceipt(marker, "", a)
	c.wantValue(contract, 0, 80, a)
	c.publishRecord(t.Context(), vote.Data(), common.Address{})
	offer.Decision.Number = 1
	d.PublishAlone(t.Context(), offer.Motion)
	c.commit(a)
	c.wantNoAlarm(a)
	c.wantReceipt(marker, "", a)
}
