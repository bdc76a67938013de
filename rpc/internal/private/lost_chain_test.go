package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A restore of the whole network loses blocks, and with them the decisions that they had.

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
		c.publishRecord(data)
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

// loseVoteOfA has A vote to void what D withholds, and then restores the chain to a block and A's state from its backup. The
// function that it returns has D publish the lost vote again, and cast its own.
func (c *consortium) loseVoteOfA(saved uint64) (repeat func()) {
	c.Helper()
	a := c.nodes["A"]
	c.wait(a, saved)
	offer, _ := a.Offer(wire.PartiesHash(ad))
	hash, err := a.Void(c.Context(), offer.ID, true)
	if err != nil {
		c.Fatal(err)
	}
	c.commit(a)
	vote, _, _ := c.chain.Client().TransactionByHash(c.Context(), *hash)
	c.stores["A"] = c.copyOf(c.backups["A"].store)
	c.goBack(saved)
	return func() {
		c.publishRecord(vote.Data())
		offer.Decision.Number = 1
		c.nodes["D"].PublishAlone(c.Context(), offer.Motion)
	}
}

func TestVoteDoesNotCountAfterARestoreToItsBlock(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	marker := c.withheldWrite(contract)
	saved := c.commit(c.all()...)
	c.backUp("A")
	repeatVote := c.loseVoteOfA(saved)
	a, d := c.nodes["A"], c.nodes["D"]
	c.deliver("D", "A")
	c.untilFree(a, d)
	c.wantReceipt(marker, "", a)
	c.wantValue(contract, 0, 80, a)
	repeatVote()
	c.commit(a)
	c.untilFree(a)
	c.wantReceipt(marker, "", a)
}

func TestLostVoteDoesNotCountIfTheStateIsOlderThanTheChain(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	c.backUp("A")
	c.commit(c.all()...)
	marker := c.withheldWrite(contract)
	saved := c.commit(c.all()...)
	repeatVote := c.loseVoteOfA(saved)
	a, d := c.nodes["A"], c.nodes["D"]
	c.commit(a)
	c.deliver("D", "A")
	c.untilFree(a, d)
	c.wantReceipt(marker, "", a)
	c.wantValue(contract, 0, 80, a)
	repeatVote()
	c.commit(a)
	c.wantNoAlarm(a)
	c.wantReceipt(marker, "", a)
}

func TestVoteIsWithdrawnAgainIfTheChainHasLostItsWithdrawal(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, contract := c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	marker := c.withheldWrite(contract)
	c.commit(c.all()...)
	offer, _ := a.Offer(wire.PartiesHash(ad))
	c.void(a)
	saved := c.commit(c.all()...)
	c.deliver("D", "A")
	c.untilFree(a)
	c.goBack(saved)
	a = c.nodes["A"]
	c.untilFree(a)
	c.wantValue(contract, 0, 80, a)
	c.stops["D"]()
	offer.Decision.Number = 1
	a.NameBlock(t.Context(), offer.Motion)
	c.signedBy(offer.Motion, "D")
	c.commit(a)
	a = c.rebuild("A")
	c.commit(a)
	c.wantReceipt(marker, "", a)
}

// A decision reaches the disk at once, and the head only some seconds later.
func TestDecisionEndsWithItsChainIfTheStoredHeadIsOlder(t *testing.T) {
	t.Parallel()
	c, _, _, _ := finalBoxes(t)
	c.backUp("C")
	saved := c.commit(c.all()...)
	if err := c.nodes["A"].Keeper.Open(t.Context(), ac, common.Address{}); err != nil {
		t.Fatal(err)
	}
	c.commit(c.all()...)
	c.stores["C"] = c.copyOf(c.backups["C"].store) // the backup has copied C first, with the chain
	c.goBack(saved)
	for range 3 {
		c.commit(c.all()...)
	}
	tx, _ := c.private(c.nodes["A"], 0, nil, box, "C")
	c.commit(c.all()...)
	c.wantReceipt(tx, "", c.nodes["A"], c.nodes["C"])
}

func TestDecisionThatNamesALostBlockDoesNotCount(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	saved := c.commit(c.all()...)
	c.public(1, nil, box)
	opening := a.NewMotion(wire.Decision{Kind: wire.OpenNew, Block: c.commit(c.all()...)}, ac, nil)
	a.NameBlock(t.Context(), opening)
	c.goBack(saved)
	a = c.nodes["A"]
	c.commit(a)
	for _, isOfThisChain := range []bool{false, true} {
		if isOfThisChain {
			a.NameBlock(t.Context(), opening)
		}
		c.signedBy(opening, ac...)
		c.commit(a)
		if a.Ledger.Registry.Standing(wire.PartiesHash(ac)).WasOpened() != isOfThisChain {
			t.Fatal(isOfThisChain)
		}
	}
}

func TestPartyThatWasAddedOnTheLostChainIsLeftWithoutADigest(t *testing.T) {
	t.Parallel()
	c, _, _, _ := finalBoxes(t)
	saved := c.commit(c.all()...)
	c.change(c.nodes, "A", adding("C", c.contracts[2]))
	c.agree(c.contracts[2], c.nodes["A"], c.nodes["B"], c.nodes["C"])
	c.goBack(saved)
	for range 12 { // past the block of the lost digests
		c.commit(c.all()...)
	}
	c.untilFree(c.nodes["C"])
}

// A cheat could publish such a decision again after a restore that has lost what it is about.
func TestNodeSignsNoDecisionThatNamesTooOldABlock(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract, third, saved := c.contracts[1], c.nodes["C"], c.commit(c.all()...)
	c.set(a, 0, contract, 0, 80, abd...)
	change, _ := c.propose(a, adding("C", contract))
	c.commit(c.all()...)
	c.vote(b, 0, change, statedb.ExtensionVote(true))
	c.vote(d, 0, change, statedb.ExtensionVote(true))
	c.commit(c.all()...)
	c.stops["D"]()
	c.vote(third, 0, change, statedb.ExtensionVote(true))
	c.commit(a, b, third)

	p := a.ProposalAt(&change)
	apply := a.NewMotion(wire.Decision{Kind: wire.ApplyVote, Block: saved, Proposal: change, Change: p.ID(change)}, allParties, nil)
	apply.SetFlag(wire.FlagBefore, abd)
	apply.SetFlag(wire.FlagAfter, allParties)
	apply.Decision.Attachment, _ = statedb.Attach(t.Context(), d.Manager, allParties, p.Encode())
	if a.NameBlock(t.Context(), apply); c.signsForD(apply, "A") {
		t.Error("A has signed a change that names a block before its approval")
	}
	apply.Decision.Block = a.Block()
	if a.NameBlock(t.Context(), apply); !c.signsForD(apply, honestParties...) {
		t.Fatal("the change was refused")
	}
	c.signedBy(apply, allParties...)
	h := &statedb.Handover{Proposal: p, Address: change, Block: c.commit(a, b, third)}
	state, done, _ := a.At(h.Block)
	digest, _, _ := h.Digest(state)
	s := &statedb.Snapshot{State: digest}
	handover := a.NewMotion(wire.Decision{Kind: wire.HandedOver, Block: saved, Change: p.ID(change), Digest: s.Digest()}, allParties, nil)
	s.AttachTo(t.Context(), d.Manager, handover, h, state)
	done()
	if a.NameBlock(t.Context(), handover); c.signsForD(handover, "A") {
		t.Error("A has signed a handover that names a block before its change")
	}
}

// D gives up the secret, and the group gets its second. D then has A sign that opening again, with a block from before all that.
// The network is restored to this block. D pauses the group and is expelled, and publishes the opening after A's vote.
func TestKeptOpeningGivesAnExpelledPartyNoSecret(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, ad...).upgrade(), 0)
	c.awaitTagsOnly(c.all()...)
	a, d, group := c.nodes["A"], c.nodes["D"], wire.PartiesHash(ad)
	_, contract := c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	saved := c.commit(c.all()...)

	c.withheldWrite(contract)
	c.commit(c.all()...)
	at := a.CurrentHolds()[group].At
	c.castByD(*d.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: d.Block(), Span: wire.Span{First: at, Last: at}}, ad, []string{"A"}), 1)
	c.commit(c.all()...)
	c.deliver("D", "A")
	c.untilFree(a)
	if err := a.Open(t.Context(), ad, common.Address{}); err != nil || a.Ledger.Registry.Standing(group).Secrets != 2 {
		t.Fatal("the scene is wrong:", err)
	}
	kept := d.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: saved, Number: 1}, ad, nil)
	d.NameBlock(t.Context(), kept)
	signatures, err := d.Ask(t.Context(), "A", changes.ConsentMessage{ID: "1", Content: kept.Decision.Encode(), Parties: ad})
	if signatures["A"] == nil {
		t.Fatal("the scene is wrong:", err)
	}

	c.goBack(saved)
	a = c.nodes["A"]
	c.holdByMarker(ad)
	c.commit(c.all()...)
	c.edit("D", hasLeft, a)
	c.void(a)
	c.untilFree(a)

	c.wantNoAlarm(a)
	c.signedBy(kept, ad...)
	c.commit(c.all()...)
	c.holdByMarker(ad) // with the latest secret that D's node has
	c.commit(a)
	if h, isHeld := a.CurrentHolds()[group]; isHeld {
		t.Error("after the expulsion and the vote,", a.Agreement.Describe(h))
	}
}
