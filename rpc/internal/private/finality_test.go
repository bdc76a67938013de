package private

import (
	"crypto/sha512"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

var abd = []string{"A", "B", "D"}

// finalBoxes starts four parties with a final box for each of modelGroups.
func finalBoxes(t *testing.T) (c *consortium, a, b, d *Node) {
	c = newConsortium(newNetwork(t, allParties...).upgrade(), 0)
	c.createBoxes()
	return c, c.nodes["A"], c.nodes["B"], c.nodes["D"]
}

// withheldWrite has D write to a contract, and keep the payload to itself.
func (c *consortium) withheldWrite(contract common.Address) (marker common.Hash) {
	parties, _ := c.nodes["D"].Contract(contract)
	c.withholding("D", honestParties, func() { marker = c.set(c.nodes["D"], 0, contract, 0, 80, parties...) })
	return marker
}

func (n *network) wantHeld(contract common.Address, executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		if _, err := x.servedStorage(contract, common.Hash{}, x.Block()); ledger.ReasonOf(err) != ledger.ReasonHeld {
			n.Errorf("got %v, want a hold", err)
		}
	}
}

func (n *network) untilFree(executors ...*Node) {
	n.Helper()
	n.commit(executors...)
	defer func() {
		if n.Failed() {
			for _, x := range executors {
				n.Logf("status of %v: %+v", x.Manager.LastIdentity().Keys, x.Status())
			}
		}
	}()
	for _, x := range executors {
		n.until("no group is held", func() bool { return len(x.CurrentHolds()) == 0 && n.isComplete(x) })
	}
}

func (n *network) void(executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		if _, err := x.Void(n.Context(), x.Status().Held[0].ID, true); err != nil {
			n.Fatal(err)
		}
	}
	n.commit(executors...)
}

func TestMissingPayloadHoldsOnlyItsGroupAndComesFromAnyParty(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	account := c.account(0)
	c.edit("D", func(m *fakeManager) { m.account = &account }, a)
	marker := c.withheldWrite(c.contracts[1])
	later := c.set(a, 0, c.contracts[1], 1, 11, abd...)
	c.set(a, 0, c.contracts[2], 0, 5, "B")
	held := c.commit(c.all()...)
	c.set(a, 0, c.contracts[2], 1, 6, "B")
	c.commit(c.all()...)

	c.wantHeld(c.contracts[1], a, b)
	c.wantValue(c.contracts[2], 1, 6, a, b)
	if status := a.Status(); status.Reason != ledger.ReasonHeld || status.Held[0].Block != held || status.Held[0].Sender != "D" ||
		status.Held[0].Transaction != marker || len(c.nodes["C"].Status().Held) > 0 {
		t.Errorf("%+v", status)
	}
	blocks := a.Blocks(t.Context())
	c.deliver("D", "B")
	c.edit("D", func(m *fakeManager) { m.withheld = honestParties })
	c.edit("A", func(m *fakeManager) { m.fetches = true })
	c.untilFree(a, b)
	c.wantValue(c.contracts[1], 0, 80, a, b)
	c.wantReceipt(later, "", a, b, d)
	for len(blocks) > 0 {
		if block := <-blocks; block.Removed {
			t.Error("block", block.Number, "was undone")
		}
	}
}

func TestTransactionWaitsOnlyForTheWiderGroupThatItReads(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.withheldWrite(c.contracts[0])
	c.private(a, 0, nil, summing(c.contracts[0], c.contracts[2], 1), "B")
	stranger, _ := c.private(a, 0, nil, summing(common.Address{9}, c.contracts[1], 1), abd...)
	c.commit(c.all()...)
	c.wantHeld(c.contracts[2], a, b)
	c.wantReceipt(stranger, evm.NotShared, a, b)
	c.deliver("D", "A")
	c.untilFree(a)
	c.wantValue(c.contracts[2], 0, 81, a)
}

func TestNodeWithOnlyItsKeyKnowsWhatItLacks(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	failed, _ := c.private(a, 0, nil, []byte{byte(vm.INVALID)}, "B")
	b := c.restore("B")
	c.commit(a, b)
	c.wantHeld(c.contracts[2], b)
	if receipt, err := b.servedReceipt(failed); ledger.ReasonOf(err) != ledger.ReasonHeld {
		t.Error(receipt, err)
	}
	c.deliver("A", "B")
	c.untilFree(b)
	c.wantReceipt(failed, "invalid opcode", a, b)
}

func TestPartiesVoidWhatADeniedPartyWithholdsAndRemoveIt(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	marker := c.withheldWrite(contract)
	later := c.set(a, 0, contract, 1, 11, abd...)
	c.commit(c.all()...)
	secret := d.Ledger.Registry.Standing(wire.PartiesHash(abd)).Key
	c.void(a, b)
	if held := a.Status().Held; len(held) != 1 || !slices.Equal(held[0].Missing, []string{"D"}) {
		t.Fatalf("a member has to be asked: %+v", held)
	}
	c.edit("D", hasLeft, a, b)
	c.void(a, b)
	hash := make([]byte, tm.HashBytes)
	again := c.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, c.account(1), 0))).Hash()
	c.deliver("D", "A")
	c.untilFree(a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", removing("D", contract))

	a = c.rebuild("A") // it meets the payload before the votes
	c.untilFree(a, b)
	c.wantReceipt(marker, ledger.ReasonVoided, a, b)
	c.wantReceipt(again, ledger.ReasonClosed, a, b)
	c.wantReceipt(later, "", a, b)
	c.wantValue(contract, 0, 0, a, b)
	if incidents := a.Status().Incidents; len(incidents) > 0 {
		t.Error(incidents)
	}
}

func TestVoteIsWithdrawnIfThePayloadArrives(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.withheldWrite(c.contracts[1])
	c.commit(c.all()...)
	c.void(a)
	c.deliver("D", "A")
	c.untilFree(a)
	c.wantValue(c.contracts[1], 0, 80, a)
	if c.commit(b); len(b.Status().Held[0].Approved) > 0 {
		t.Error("A's vote still counts")
	}
}

// An operator can vote twice if the node has not run the block with the first vote yet.
func TestRepeatedVoteThatArrivesAfterTheVoidIsNoIncident(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	marker := c.withheldWrite(c.contracts[1])
	c.commit(c.all()...)
	offer, _ := a.Offer(wire.PartiesHash(abd))
	c.void(a, b)
	offer.Decision.Number = 2
	for _, x := range []*Node{d, a} {
		if _, err := x.PublishAlone(t.Context(), offer.Motion); err != nil {
			t.Fatal(err)
		}
		c.untilFree(a)
	}
	c.wantReceipt(marker, ledger.ReasonVoided, a)
	if incidents := a.Status().Incidents; len(incidents) > 0 {
		t.Error(incidents)
	}
}

func TestOnePartyCanNeitherVoidNorErase(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	settled := c.set(a, 0, c.contracts[1], 0, 7, abd...)
	block := c.commit(c.all()...)
	for _, content := range []wire.Decision{
		{Kind: wire.VoidVote, Number: 1, Span: wire.Span{First: 1, Last: wire.PositionOf(block, wire.LastStep)}},
		{Kind: wire.OpenNew, Block: block},
		{Kind: wire.Checkpoint, Block: block, Attachment: make([]byte, statedb.AttachmentNameBytes)},
	} {
		if _, err := d.PublishAlone(t.Context(), d.NewMotion(content, abd, ab)); err != nil {
			t.Fatal(err)
		}
	}
	c.stops["D"]()
	c.commit(a, b)
	if receipt, err := a.Receipt(settled, block); err != nil || receipt.Status != 1 || len(a.Status().Held) > 0 {
		t.Error(receipt, err)
	}
}

func TestOutsiderCannotHoldAGroup(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	payload, err := a.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), Nonce: 99, Data: box}, "", ab)
	if err != nil {
		t.Fatal(err)
	}
	c.public(1, &wire.MarkerAddress, payload)
	m := d.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: d.Block(), Attachment: make([]byte, statedb.AttachmentNameBytes)}, abd, ab)
	m.SetFlag(wire.FlagBefore, ab)
	d.PublishAlone(t.Context(), m)
	if c.commit(a, b); len(a.Status().Held)+len(b.Status().Held) > 0 {
		t.Error(a.Status().Held, b.Status().Held)
	}
}

func TestLatePayloadWithoutATagIsALastingIncident(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	c.createBoxes()
	marker := c.plant(c.contracts[1], abd)
	c.commit(c.all()...)
	c.commit(c.all()...)
	if outdated := c.nodes["A"].Status().NotFinal; len(outdated) != 3 || !slices.Contains(outdated[0].Outdated, "B") {
		t.Error(outdated)
	}
	c.stops["B"]() // a node that was down meanwhile has served the old results too
	c.deliver("D", "A")
	c.deliver("D", "B")
	c.startWith("B", c.stores["B"])
	c.untilFree(c.all()...)
	c.backUp("A")
	for _, x := range []*Node{c.nodes["A"], c.nodes["B"]} {
		found := x.Status().Incidents
		if len(found) != 1 || found[0].Kind != ledger.IncidentRewritten || found[0].Sender != "D" || found[0].Transaction != marker {
			t.Fatal(found)
		}
		if existed, err := x.Acknowledge(t.Context(), found[0].ID); !existed || err != nil || len(x.Status().Incidents) > 0 {
			t.Error(existed, err)
		}
	}
}

func TestContractWithoutTheRegulatorIsAnIncident(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "R").upgrade()
	n.managers["A"].always = []string{"R"}
	a, b, r := n.running("A"), n.running("B"), n.running("R")
	n.commit(a, b, r)
	n.private(b, 0, nil, box, "A", "R")
	marker, _ := n.private(b, 0, nil, box, "A")
	n.commit(a)
	if found := a.Status().Incidents; len(found) != 1 || found[0].Kind != ledger.IncidentLeftOut || found[0].Transaction != marker {
		t.Error(found)
	}
}

func TestGroupThatReadsAWiderOneWaitsForItsUpgrade(t *testing.T) {
	t.Parallel()
	n, a, b, c, _ := contractOfAAndB(t, wire.Version3)
	_, shared := n.private(a, 0, nil, box, "B", "C")
	n.private(a, 0, nil, creationOf(vm.PUSH0, vm.EXTCODESIZE), "B")
	_, alone := n.private(a, 0, nil, box)
	n.commit(a, b, c)
	for _, party := range ab {
		n.edit(party, func(m *fakeManager) { m.version = wire.Version4 }, a, b)
	}
	n.until("A's own group is final", func() bool { return len(a.NotFinal()) == 2 })
	for _, each := range a.Status().NotFinal {
		if !slices.Equal(each.Outdated, []string{"C"}) {
			t.Error(each)
		}
	}
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: summing(shared, alone, 1), Gas: 1e6}, "", nil)
	n.wantError(err, "its own group is final")
	n.upgrade(a, b, c).untilFinal(a, b, c)
	tx, _ := n.private(a, 0, nil, summing(shared, alone, 1))
	n.commit(a)
	n.wantReceipt(tx, "", a)
}

// stored returns a transaction as a client signs it after /storeraw.
func (n *network) stored(party string, to *common.Address, data []byte) *types.Transaction {
	hash := tm.StoredHash(data, storedSecret, party)
	n.edit(party, func(m *fakeManager) { m.payloads[string(hash)] = &tm.Payload{Payload: data, Sender: party} })
	return n.sign(2, to, hash)
}

func TestStoredTransactionCountsOnlyWithItsAnnouncement(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract := c.contracts[1]
	send := func(value, claimed uint64) common.Hash {
		tx := c.stored("D", &contract, append(word(0), word(value)...))
		if err := d.DeliverStored(t.Context(), tx, &wire.Transaction{Data: append(word(0), word(claimed)...)}, "", abd); err != nil {
			t.Fatal(err)
		}
		c.publish(tx)
		return tx.Hash()
	}
	forged := send(1, 2)
	c.withholding("D", honestParties, func() { send(3, 3) })
	planted := c.stored("D", &contract, append(word(0), word(4)...))
	c.publish(planted)
	c.commit(a, d)
	c.wantHeld(contract, a)
	if _, err := d.Manager.SendSigned(t.Context(), planted.Data(), planted.Hash(), ab, nil, false); err != nil {
		t.Fatal(err)
	}
	c.deliver("D", "A")
	c.untilFree(a, d)
	c.wantReceipt(forged, ledger.ReasonMismatch, a, d)
	c.wantValue(contract, 0, 3, a, d)
}

func TestFinalGroupKeepsItsChainIDAndLogIndexesThroughChanges(t *testing.T) {
	t.Parallel()
	c, _, b, d := finalBoxes(t)
	contract, parties := c.contracts[3], []string{"B", "C", "D"}
	raw, _ := c.signFor(modelGroups[3], c.founded(modelGroups[3]).FirstNonce, &contract, append(word(0), word(5)...))
	marker, err := d.deliverNow(t.Context(), &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], Signed: raw}, "", modelGroups[3])
	if err != nil {
		t.Fatal(err)
	}
	c.public(0, &wire.MarkerAddress, marker)
	written := c.commit(c.all()...)
	c.change(c.nodes, "D", adding("B", contract))
	c.wantValue(contract, 0, 5, b, d)
	g := c.groupAt(b, parties)
	if next, _ := b.GroupNonce(parties, c.account(3), b.Block()); g.ChainID.Cmp(c.founded(modelGroups[3]).ChainID) != 0 || next != g.FirstNonce+1 {
		t.Error(g, next)
	}
	if chain, err := d.ChainOf(g); err != nil || !chain.IsOrdered(written) {
		t.Error(chain, err)
	}
	if err := b.Judge(written, ledger.Scope{Addresses: []common.Address{contract}, ReadsState: true}); ledger.ReasonOf(err) != ledger.ReasonNoHistory {
		t.Error(err)
	}
}

func TestContractsWithoutTagsBecomeFinalWhenADepartedPartyIsRemoved(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 0)
	c.createBoxes()
	a, b, contract := c.nodes["A"], c.nodes["B"], c.contracts[1]
	c.plant(contract, abd)
	c.set(a, 0, contract, 1, 11, abd...)
	c.edit("D", hasLeft, a, b)
	c.upgrade(a, b).commit(a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", removing("D", contract))
	// The late payload still creates a contract in the old group, so B learns of it from A's digest and fetches it.
	c.edit("B", func(m *fakeManager) { m.fetches = true })
	c.deliver("D", "A")
	for _, x := range []*Node{a, b} {
		c.until("the late payload has run", func() bool { _, exists := x.Contract(crypto.CreateAddress(c.account(1), 0)); return exists })
	}
	c.untilFree(a, b)
	c.wantValue(contract, 0, 0, a, b)
	c.wantValue(contract, 1, 11, a, b)
}

// beforeNewKeys returns a final contract of A and B. A has stopped, and its node may go on with the later keys.
func beforeNewKeys(t *testing.T, later ...string) (n *network, b *Node, contract common.Address) {
	n = newNetwork(t, slices.Concat(ab, later)...).upgrade()
	for _, key := range append([]string{"A"}, later...) {
		n.managers[key].name = "node1"
	}
	a, b := n.node("A", t.TempDir()), n.running("B")
	stop := n.start(a)
	n.commit(a, b)
	_, contract = n.private(a, 0, nil, box, "B")
	n.commit(a, b)
	stop()
	return n, b, contract
}

func TestOutdatedCopyDoesNotStopAContractThatIsHandedBack(t *testing.T) {
	t.Parallel()
	n, b, contract := beforeNewKeys(t, "L", "N")
	lost := n.running("L")
	n.edit("A", hasLeft, b, lost)
	n.withholding("B", []string{"A"}, func() {
		n.change(map[string]*Node{"L": lost, "B": b}, "B", replacing("A", "L", contract))
	})
	n.set(b, 0, contract, 1, 21, "L")
	n.commit(lost, b)

	// The node returns from a backup with its first key, and knows nothing of the contract's move.
	n.edit("L", hasLeft, b)
	x := n.rotate("A", "N", b)
	n.untilFree(x)
	n.change(map[string]*Node{"N": x, "B": b}, "B", replacing("L", "N", contract))
	n.wantValue(contract, 1, 21, x, b)
}

func TestImportIsFinalAndSurvivesARebuild(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	contract := common.Address{1}
	for _, x := range []*Node{a, b} {
		c.stageBox(x, contract, 11, ab...)
	}
	c.change(c.nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Import: true})
	b = c.restore("B")
	c.commit(b)
	c.wantHeld(contract, b)
	c.deliver("A", "B")
	c.untilFree(b)
	c.wantValue(contract, 1, 11, a, b)
}

func TestNewKeyTakesOverFinalContractsAndTheOldOneCannotVoidThem(t *testing.T) {
	t.Parallel()
	n, b, contract := beforeNewKeys(t, "N")
	x := n.rotate("A", "N", b)
	n.change(map[string]*Node{"A": x, "N": x, "B": b}, "A", replacing("A", "N", contract))
	n.set(x, 0, contract, 1, 21, "B")
	n.commit(x, b)
	n.wantValue(contract, 1, 21, x, b)

	n.until("the old key is retired", func() bool { return x.Ledger.Registry.AreRetired([]string{"A"}) })
	thief := n.running("A")
	block := n.commit(thief)
	thief.PublishAlone(t.Context(), x.NewMotion(wire.Decision{Kind: wire.VoidVote, Number: 1, Span: wire.Span{First: 1, Last: wire.PositionOf(block, 0)}}, ab, []string{"B"}))
	n.commit(x, b)
	n.wantValue(contract, 1, 21, x, b)
}

func TestNodeIsAskedToVoidInAGroupOfItsFormerKey(t *testing.T) {
	t.Parallel()
	n, b, _ := beforeNewKeys(t, "N")
	hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(wire.PartiesHash(ab)).Key
	lost := n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), 0))).Hash()
	x := n.rotate("A", "N", b)
	n.commit(x, b)
	if held := x.Status().Held; len(held) != 1 || !slices.Equal(held[0].Missing, []string{"B", "N"}) {
		t.Fatalf("both have to be asked: %+v", held)
	}
	n.void(b, x)
	n.untilFree(x, b)
	n.wantReceipt(lost, ledger.ReasonVoided, x, b)
}

func TestUntaggedProposalCannotTouchAFinalContract(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, allParties...).upgrade()
	n.managers["X"] = n.manager("X") // it has not upgraded, so the nodes still take payloads without tags
	c := newConsortium(n, 0)
	c.createBoxes()
	a, d, contract := c.nodes["A"], c.nodes["D"], c.contracts[1]
	parties := []string{"A", "B", "D", "X"}
	before := c.digests(a)[contract]
	tx, _ := c.force(d, 0, wire.Transaction{Data: wire.ExtensionRequest(contract, "X", c.account(1)), Parties: parties, Version: wire.Version1})
	c.commit(a)
	if c.wantReceipt(tx, "have become final", a); c.digests(a)[contract] != before {
		t.Error("the contract has changed")
	}
}

// Markers and records stay on the chain, so these values must never change.
func TestTagsAndDecisionsAreStable(t *testing.T) {
	key, hash := wire.NewTagKey([]byte{1}, wire.PartiesHash(ab), 1), make([]byte, tm.HashBytes)
	content := wire.Decision{Kind: 1, Chain: [8]byte{2}, Block: 3, Number: 4, Span: wire.Span{First: 5, Last: 6}, Proposal: common.Address{7}, Change: common.Hash{8}, Digest: common.Hash{9}, Attachment: []byte{10}, Flags: []byte{11}}
	state := statedb.Snapshot{Contracts: []common.Address{{1}}, State: common.Hash{2}, Origin: common.Hash{3}, Nonces: []statedb.AccountNonce{{Account: common.Address{4}, Next: 5}}, Markers: []wire.Position{wire.PositionOf(6, 7)}, Parts: nil}
	got := crypto.Keccak256Hash(
		key.Tagged(hash, wire.MarkerInput(hash, common.Address{2}, 3)), key.Tagged(hash, wire.AnnouncementInput(hash)), ledger.AnnouncedName(common.Hash{4}),
		content.Encode(), state.Digest().Bytes(),
	)
	if got != common.HexToHash("0x46f2e1f0a42723a1d382594ca338c7aced11159dc50c483b918efce2476116b2") {
		t.Error(got)
	}
}

func (c *consortium) untilRead(party string) {
	x := c.nodes[party]
	c.until("the node has read the arrivals", func() bool {
		cursor, _ := x.Store.Cursor()
		c.Lock()
		defer c.Unlock()
		return int(*cursor) == len(c.managers[party].arrivals)
	})
	c.commit(x)
}

// D has not upgraded, and has left a factory before its group became final. It delivers an old call of that factory late.
func TestFormerPartyCannotPlantAnOldChild(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, abd...), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	_, factory := c.private(a, 0, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.PUSH0, vm.CREATE, vm.PUSH0, vm.SSTORE), "D")
	c.commit(a, b, d)
	account := c.account(1)
	late, _ := (&wire.Transaction{Version: wire.Version2, From: account, Nonce: c.nonces[account], To: &factory, Data: []byte{1}, Gas: 1e6, Parties: ad}).Encode()
	lateHash := sha512.Sum512(late)
	c.public(1, &wire.MarkerAddress, lateHash[:])
	c.commit(a, b, d)
	c.change(c.nodes, "A", replacing("D", "B", factory))
	c.commit(a, b, d)
	for _, party := range ab {
		c.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, a, b)
	}
	c.until("the group is final", func() bool {
		_, atA := a.GroupFacts(ab)
		_, atB := b.GroupFacts(ab)
		return atA && atB
	})
	c.commit(a, b, d)
	c.commit(a, b, d)

	settled, _ := c.private(a, 0, &factory, []byte{1}, "B")
	block := c.commit(a, b, d)
	c.wantReceipt(settled, "", a, b)
	c.wantParties(a, crypto.CreateAddress(factory, 1), ab...)
	if c.receipt(a, settled).Group != wire.PartiesHash(ab) || t.Failed() {
		t.Fatal("the scene is wrong")
	}

	c.edit("A", func(m *fakeManager) { m.take(lateHash[:], &tm.Payload{Payload: late, Sender: "D"}) })
	c.untilRead("A")
	c.commit(a, b)
	if now, err := a.Receipt(settled, block); err != nil || now.Status != 1 {
		t.Errorf("A has served status 1, and now has %d (%s), %v", now.Status, now.Reason, err)
	}
	c.wantParties(a, crypto.CreateAddress(factory, 1), ab...)
	if _, err := a.servedReceipt(settled); err != nil {
		t.Errorf("a member outside the group has stopped it: %v", err)
	}
}
