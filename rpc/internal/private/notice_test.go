package private

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A party that is removed unasked gets a notice, and its operator decides.

// removal returns a change that says that some parties are absent and leave. It needs none of their signatures.
func removal(x *Node, parties, absent, after []string, attachment []byte) *wire.Motion {
	id := crypto.Keccak256Hash(attachment)
	m := x.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: x.Block(), Proposal: common.Address(id[:]), Change: id, Attachment: attachment}, parties, absent)
	m.SetFlag(wire.FlagBefore, parties)
	m.SetFlag(wire.FlagAfter, after)
	return m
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
	return c.removedFrom(c.contracts[1], true)
}

// removedFrom has A and B remove D from a contract while it is denied, and lets D return.
func (c *consortium) removedFrom(contract common.Address, takesChainID bool) (change common.Address) {
	c.Helper()
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	request := removing("D", contract)
	request.KeepChainID = &takesChainID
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
	c.wantContract(d, contract, changes.ContractHeld, abd...)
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
	c.waitsForAnswer(change, tx)
	c.wantReceipt(tx, "", a, d)
}

func TestRemovalCannotBeAcceptedAfterTheContractWasUsed(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	contract := c.contracts[1]
	var address common.Address
	c.withholding("D", honestParties, func() { address = c.claimRemoval(contract, abd) })
	c.takeAway("D")
	c.set(b, 0, contract, 0, 80, abd...)
	c.commit(a, b)
	c.wantValue(contract, 0, 80, a, b)
	c.deliver("D", "A")
	_, err := a.AnswerNotice(t.Context(), address, true)
	c.wantError(err, "decline the change")
}

func TestWriteWaitsUntilAFalseNoticeIsDeclined(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	contract, address := c.contracts[1], c.claimRemoval(c.contracts[1], abd)
	c.commit(a, b)
	c.answer(b, address, false)
	c.set(b, 0, contract, 0, 80, abd...)
	c.commit(a, b)
	c.wantHeld(contract, a)
	c.answer(a, address, false)
	c.untilFree(a)
	c.wantValue(contract, 0, 80, a, b)
}

func TestNodeKeepsNoRecordOfAStrangerAndFewOfAParty(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	stored := func() (count int) {
		c.commit(a)
		return a.storedDecisions()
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

func TestTextOfANoticeIsReadOnlyUpToTheSizeOfAProposal(t *testing.T) {
	t.Parallel()
	_, a, _, d := finalBoxes(t)
	// The tests' payloads are tiny, and would take minutes to fill 2 MiB. So most of the limit counts as used.
	used := 2<<20/statedb.AttachmentPartBytes - 3
	rest := 2<<20 - used*statedb.AttachmentPartBytes
	for size, isRead := range map[int]bool{rest: true, rest + 2*statedb.AttachmentPartBytes: false} {
		mayRead := statedb.PayloadsOfAProposal()
		for range used {
			mayRead(nil)
		}
		name, err := statedb.Attach(t.Context(), d.Manager, abd, make([]byte, size))
		if err != nil {
			t.Fatal(err)
		}
		text, missing, err := statedb.ReadAttachment(t.Context(), a.Manager, abd, name, mayRead)
		if (len(text) == size) != isRead || missing != nil || err != nil {
			t.Error(size, len(text), missing, err)
		}
	}
}

func TestOutsiderCannotSuppressANotice(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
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

// waitsForAnswer checks that D runs a transaction only after it has accepted its removal, and then as A has.
func (c *consortium) waitsForAnswer(change common.Address, tx common.Hash) {
	c.Helper()
	a, d := c.nodes["A"], c.nodes["D"]
	block := c.commit(a, d)
	if held := d.Status().Held; len(held) != 1 || held[0].Cause != statedb.CauseNotice || held[0].CanVoid {
		c.Fatal(held)
	}
	c.answer(d, change, true)
	c.untilFree(d)
	onA, _ := a.Receipt(tx, block)
	if onD, _ := d.Receipt(tx, block); onA == nil || !reflect.DeepEqual(onA, onD) {
		c.Error(onA, onD)
	}
	c.wantNoAlarm(d)
}

func TestTransactionThatCanReadTheNewChainIDWaitsForTheAnswerToTheNotice(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	change := c.removedWhileDenied()
	code := program.New().Op(vm.CHAINID).Push(0).Op(vm.SSTORE).ReturnData([]byte{0}).Bytes()
	tx := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Data: code, Gas: 1e6, GroupChain: true}
	marker, err := a.deliverNow(t.Context(), tx, "", abd)
	if err != nil {
		t.Fatal(err)
	}
	c.waitsForAnswer(change, c.public(0, &wire.MarkerAddress, marker).Hash())
	c.agree(crypto.CreateAddress(tx.From, tx.Nonce), a, d)
}

func TestSmallerGroupThatReadsTheContractWaitsForTheAnswerToTheNotice(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, own := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	change := c.removedWhileDenied()
	c.commit(a, d)
	tx, _ := c.private(d, 0, nil, summing(c.contracts[1], own, 7), "A")
	c.waitsForAnswer(change, tx)
}

func TestApprovalGoesToTheNoticeThatTheOperatorHasSeen(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, trifle := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	c.withholding("D", honestParties, func() { c.claimRemoval(c.contracts[1], abd) })
	seen := c.claimRemoval(trifle, ad)
	c.commit(a)
	c.deliver("D", "A")
	c.answer(a, seen, true)
	c.wantContract(a, trifle, changes.ContractLeft, "D")
	c.wantContract(a, c.contracts[1], changes.ContractHeld, abd...) // its notice is still open
}

// claimRemoval has D claim that it has removed all other parties from a contract. All such claims have one proposal address.
func (c *consortium) claimRemoval(contract common.Address, parties []string, further ...common.Address) (notice common.Address) {
	return c.claim(&wire.Proposal{Contracts: append([]common.Address{contract}, further...), Before: parties}, common.Address{7})
}

func (c *consortium) claim(p *wire.Proposal, address common.Address) (notice common.Address) {
	d, absent := c.nodes["D"], wire.Without(p.Before, "D")
	slices.SortFunc(p.Contracts, common.Address.Cmp)
	p.IsTagged = true
	for _, party := range absent {
		p.Leave = append(p.Leave, wire.Departure{Party: party, Absent: true})
	}
	name, _ := statedb.Attach(c.Context(), d.Manager, p.Before, p.Encode())
	m := removal(d, p.Before, absent, []string{"D"}, name)
	m.Decision.Proposal, m.Decision.Change = address, wire.DecodeProposal(p.Encode(), nil).ID(address)
	c.signedBy(m, "D")
	return statedb.Notice{Decided: &wire.Decided{Motion: *m}}.Address()
}

func TestRemovalThatVersion4HasAppliedLastsThroughARebuild(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	c.removedWhileDenied()
	notice := d.Ledger.Registry.Unanswered()[0]
	d.forgeApplied(notice.Content().Change, notice.At.Block())
	c.until("the node has accepted it", func() bool { return len(d.Ledger.Registry.Unanswered()) == 0 })
	d = c.rebuild("D")
	c.untilFree(d)
	c.wantContract(d, c.contracts[1], changes.ContractLeft, ab...)
}

func TestCheatCannotUseWhatItHasTakenFromARemovedNode(t *testing.T) {
	t.Parallel()
	for _, what := range []string{"contract", "chain id"} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			c, a, _, _ := finalBoxes(t)
			g, tx := c.groupAt(a, abd), wire.Transaction{To: &c.contracts[1], Data: write(0, 100), Parties: abd}
			if what == "chain id" {
				tx.Signed, _ = c.signWith(g.ChainID, g.FirstNonce, nil, box)
			}
			change := c.removedWhileDenied()
			c.waitsForAnswer(change, c.sendUnchecked(a, tx))
		})
	}
}

func TestNoticeWithoutItsTextHoldsNothing(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	m := removal(d, abd, ab, []string{"D"}, make([]byte, 32))
	c.signedBy(m, "D")
	c.commit(c.all()...)
	g := statedb.GroupLeftBehind(&wire.Proposal{Before: abd}, m.Decision.Proposal).Describe(c.config.ChainID, abd)
	raw, _ := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	tx := c.sendUnchecked(d, wire.Transaction{Signed: raw, Parties: abd})
	c.commit(a)
	c.wantReceipt(tx, "not signed for the chain id", a)
}

func TestOneAuthorCannotSuppressANoticeThatAnotherHasSigned(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	attachment := make([]byte, 32)
	c.signedBy(removal(a, abd, []string{"B", "D"}, ab, attachment), "A")
	c.signedBy(removal(a, abd, []string{"D"}, ab, attachment), "A", "B")
	c.commit(d)
	if kept := d.Ledger.Registry.Unanswered(); len(kept) != 2 {
		t.Error(kept)
	}
}

// Whether an address counts as an account depends on the nonces, which the change takes along.
func TestCallToASignerWaitsForTheAnswerToTheNotice(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	g := c.groupAt(a, abd)
	raw, _ := c.signWith(g.ChainID, g.FirstNonce, &c.contracts[1], write(0, 1))
	c.relay(a, raw, abd)
	c.commit(c.all()...)
	change := c.removedWhileDenied()
	tx, _ := c.private(a, 0, nil, program.New().Call(nil, c.account(3), 0, 0, 0, 0, 0).Bytes(), abd...)
	c.commit(a, d)
	if onD, _ := d.servedReceipt(tx); onD != nil && onD.Status != c.receipt(a, tx).Status {
		t.Errorf("D serves status %d, and A %d (%s)", onD.Status, c.receipt(a, tx).Status, c.receipt(a, tx).Reason)
	}
	c.answer(d, change, true)
	c.wantNoAlarm(d)
}

// A and B have removed D while it was denied, and go on with a transaction from /storeraw. Nobody cheats.
func TestStoredCallHasOneReceiptWhileANoticeIsOpen(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	change := c.removedWhileDenied()
	tx := c.storedCallWithoutD()
	port := c.lenientPort(d)
	atA, first := c.statusAt(c.lenientPort(a), tx.Hash()), c.statusAt(port, tx.Hash())
	c.answer(d, change, true)
	c.untilFree(d)
	c.wantNoAlarm(d)
	c.wantOneStatus("A, D, D after its approval", atA, first, c.statusAt(port, tx.Hash()))
}

// D's node answers for a fixed block after a true notice, whose text it has. Its operator then approves the notice. Nobody cheats.
func TestReadsKeepTheirAnswersWhenANoticeIsApproved(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, allParties...).upgrade()
	for party, m := range n.managers {
		m.name = party
	}
	c := newConsortium(n, 0)
	c.createBoxes()
	a, d := c.nodes["A"], c.nodes["D"]
	_, reader := c.private(a, 0, nil, creationOf(vm.CHAINID, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN), abd...)
	g := c.groupAt(a, abd)
	raw, _ := c.signWith(g.ChainID, g.FirstNonce, &c.contracts[1], write(0, 1))
	c.relay(a, raw, abd)
	c.commit(c.all()...)
	change := c.removedWhileDenied()
	block := c.commit(c.all()...)
	questions := map[string]string{
		"eth_call":                fmt.Sprintf(`[{"to":"%v"},"0x%x"]`, reader, block),
		"eth_getTransactionCount": fmt.Sprintf(`["%v","0x%x"]`, c.account(3), block),
	}
	ask := func(x *Node, method string) string {
		return OpenURLs(t, x, c.geth, false)("/private/A,B,D")(method, questions[method]).Get("result").Str
	}
	c.backUp("D") // the restart has the node read the notice's text again
	d = c.nodes["D"]
	c.untilFree(d)
	first := map[string]string{}
	for _, failure := range []string{"the database is busy", ""} {
		c.edit("D", func(m *fakeManager) { m.failure = failure })
		for method := range questions {
			first[method] = cmp.Or(first[method], ask(d, method))
		}
	}
	c.answer(d, change, true)
	c.untilFree(d)
	c.wantNoAlarm(d)
	for method := range questions {
		atA, now := ask(a, method), ask(d, method)
		if atA == "" {
			t.Fatal("the scene is wrong:", method)
		} else if first[method] != "" && now != "" && now != first[method] {
			t.Errorf("%s at block %d has returned %s at D, and now returns %s; at A %s", method, block, first[method], now, atA)
		}
	}
}

// A second answer can change results, which the guard must report.
func TestCorrectedAnswerToANoticeStopsTheGroupsThatItChanges(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, own := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	change := c.removedWhileDenied()
	c.answer(d, change, false)
	tx, _ := c.private(d, 0, nil, summing(c.contracts[1], own, 7), "A")
	c.commit(c.all()...)
	c.wantReceipt(tx, "", d)
	if _, err := d.AnswerNotice(t.Context(), change, true); err != nil {
		t.Fatal(err)
	}
	c.untilStopped(d)
	if _, err := d.servedReceipt(tx); ledger.ReasonOf(err) != ledger.ReasonStopped {
		t.Error("the node has not refused the changed receipt:", err)
	}
}

// The operator approves a false notice by mistake, and declines it while the approval is on its way to a block.
func TestAnswerThatIsCorrectedBeforeTheNextBlockCounts(t *testing.T) {
	t.Parallel()
	for _, hasDeclinedBefore := range []bool{false, true} {
		t.Run(fmt.Sprint("declined before: ", hasDeclinedBefore), func(t *testing.T) {
			t.Parallel()
			c, a, _, _ := finalBoxes(t)
			change := c.claimRemoval(c.contracts[1], abd)
			if c.commit(a); hasDeclinedBefore {
				c.answer(a, change, false)
			}
			var answers sync.WaitGroup
			port := c.lenientPort(a)
			vote := func(approves bool) {
				if answer := port("quorumkit_votePartyChange", fmt.Sprintf(`["%v",%v]`, change, approves)); answer.Get("result").Str == "" {
					t.Error(approves, answer.Raw)
				}
			}
			c.delaying(func() {
				answers.Go(func() { vote(true) })
				c.untilDelayed(1)
				answers.Go(func() { vote(false) })
				time.Sleep(200 * time.Millisecond) // the second request has no effect to wait for
			})()
			answers.Wait()
			c.untilChange(a, change, ledger.ChangeDeclined)
		})
	}
}

func (c *consortium) untilStopped(x *Node) {
	c.until("the guard has stopped a group", func() bool { c.commit(x); return x.Status().Reason == ledger.ReasonStopped })
}

// D declines a true notice by mistake, and its application writes once. Nobody cheats.
func TestPartyThatHasDeclinedARightfulRemovalCanBeAddedAgain(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	change := c.removedFrom(contract, false)
	c.answer(d, change, false)
	c.set(d, 0, contract, 0, 80, abd...)
	c.set(a, 0, contract, 0, 42, ab...)
	c.commit(c.all()...)
	if _, err := d.AnswerNotice(t.Context(), change, true); err != nil {
		t.Fatal(err)
	}
	c.untilStopped(d)
	for _, incident := range d.Status().Incidents {
		if _, err := d.Acknowledge(t.Context(), incident.ID); err != nil {
			t.Fatal(err)
		}
	}
	c.change(c.nodes, "A", adding("D", contract))
	c.set(d, 0, contract, 1, 7, abd...)
	c.untilFree(a, b, d)
	c.wantValue(contract, 0, 42, a, b, d)
	c.wantValue(contract, 1, 7, a, b, d)
}

// storedCallWithoutD has A and B run a call from /storeraw on the contract from which they have removed D.
func (c *consortium) storedCallWithoutD() *types.Transaction {
	a, data := c.nodes["A"], write(0, 4)
	tx := c.stored("A", &c.contracts[1], data)
	if err := a.DeliverStored(c.Context(), tx, &wire.Transaction{Data: data}, "", ab); err != nil {
		c.Fatal(err)
	}
	c.publish(tx)
	c.commit(c.all()...)
	c.wantValue(c.contracts[1], 0, 4, a, c.nodes["B"])
	return tx
}

// D declines a true notice, and so shows the others' call from /storeraw as failed. Then it corrects its answer. Nobody cheats.
func TestCorrectedAnswerIsReportedOnce(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	change := c.removedFrom(c.contracts[1], false)
	c.answer(d, change, false)
	c.wantOneStatus("the failure, D", "0x0", c.statusAt(c.lenientPort(d), c.storedCallWithoutD().Hash()))
	c.answer(d, change, true)
	if incidents := d.Status().Incidents; len(incidents) != 1 || incidents[0].Kind != ledger.IncidentRewritten {
		t.Error(incidents)
	}
	c.untilFree(c.rebuild("D"))
	c.wantNoAlarm(c.nodes["D"])
}

// D's operator takes a true notice for false, and so declines it, and removes its authors. Nobody cheats.
func TestAnswerCanBeCorrectedAfterTheAuthorsWereRemoved(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	contract := c.contracts[1]
	notice := c.removedFrom(contract, false)
	c.answer(d, notice, false)
	for _, party := range ab {
		c.takeAway(party)
		c.edit(party, hasLeft, d)
	}
	c.change(map[string]*Node{"D": d}, "D", wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: ab, KeepChainID: new(bool)})
	for _, party := range ab {
		c.edit(party, isAllowed, d)
	}
	c.answer(d, notice, true)
	if parties, _ := d.Contract(contract); !slices.Equal(parties, ab) {
		t.Error("the contract has the parties", parties)
	}
}

// D keeps the text of a false notice back, until B has left the contract and A has written to it.
func TestFirstAnswerCannotUndoAChangeAndAWrite(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract := c.contracts[1]
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	var change common.Address
	c.withholding("D", honestParties, func() { change = c.claimRemoval(contract, abd) })
	c.commit(c.all()...)
	// All three agree that B leaves. The record is made by hand, as D's unchanged node has applied its own claim.
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: abd, IsTagged: true, Leave: []wire.Departure{{Party: "B"}}}
	name, _ := statedb.Attach(t.Context(), a.Manager, abd, p.Encode())
	m := removal(d, abd, nil, ad, name)
	m.Decision.Change = wire.DecodeProposal(p.Encode(), nil).ID(m.Decision.Proposal)
	c.signedBy(m, abd...)
	c.commit(c.all()...)
	paid := c.set(a, 0, contract, 0, 42, ad...)
	c.commit(c.all()...)
	c.wantReceipt(paid, "", a)
	c.deliver("D", "A")
	_, err := a.AnswerNotice(t.Context(), change, true)
	c.wantError(err, "an approval would undo them")
}

func TestDeclinedRemovalIsADisputeUntilItsAuthorsAreDeniedOrItIsApproved(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	change := c.removedWhileDenied()
	want := func(count int) {
		t.Helper()
		if all := d.Status().Disputes; len(all) != count || count > 0 && all[0].Change != change {
			t.Error(all)
		}
	}
	want(0)
	c.answer(d, change, false)
	want(1)
	c.edit("A", hasLeft, d)
	want(1)
	c.edit("B", hasLeft, d)
	want(0)
	c.edit("A", isAllowed, d)
	c.answer(d, change, true)
	want(0)
}
