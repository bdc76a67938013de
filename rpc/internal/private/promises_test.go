package private

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Cases for the four rules that the generated lives reach too rarely, or whose outcome they do not check.

var ac, ad = []string{"A", "C"}, []string{"A", "D"}

// signedBy publishes a record with some signatures.
func (n *network) signedBy(m *wire.Motion, signers ...string) {
	n.Helper()
	data, _ := json.Marshal(tm.Record{Content: m.Decision.Encode(), Parties: m.Parties, Signers: signers, Secret: []byte{1}})
	if _, err := n.publishRecord(data); err != nil {
		n.Fatal(err)
	}
}

// sendUnchecked has a node send a tagged transaction without the checks of an honest sender.
func (n *network) sendUnchecked(x *Node, t wire.Transaction) common.Hash {
	n.Helper()
	t.Version, t.From, t.Gas, t.Seen = wire.Version4, n.account(1), 5_000_000, cmp.Or(t.Seen, x.Block())
	text, _ := t.Encode()
	own := x.Manager.LastIdentity().Keys[0]
	hash, err := x.Manager.Send(n.Context(), text, own, wire.Without(t.Parties, own), true)
	if err != nil {
		n.Fatal(err)
	}
	secret := x.Ledger.Registry.Standing(wire.PartiesHash(t.Parties)).Key
	return n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, t.From, n.nonces[t.From]))).Hash()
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

func TestNewPartiesEndAChangeWhoseStateCanNeverCome(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{{7}}, Add: []string{"A"}})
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
	b.forgeHead(block, header.Hash())
	b.Close()
	c.startWith("B", c.backups["B"].store)
	c.commit(c.all()...)
	c.until("B knows the way out", func() bool {
		return slices.ContainsFunc(c.nodes["B"].Status().NotFinal, func(n changes.NotFinal) bool { return strings.Contains(n.Text, "node repair") })
	})
	c.untilFree(c.rebuild("B"))
	c.untilFinal(c.all()...)
}

func TestWitnessCannotEraseTheContractThatItHasHandedOver(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	contract := crypto.CreateAddress(c.account(2), 0)
	change := c.approvedOffer(&wire.Proposal{Contracts: []common.Address{contract}, Add: []string{"A"}})
	if err := c.handOverInvented(change); err != nil {
		t.Fatal(err)
	}
	c.edit("D", hasLeft, a)
	c.change(map[string]*Node{"A": a}, "A", removing("D", contract))
	text, _ := (&wire.Transaction{Version: wire.Version4, From: c.account(2), Data: box, Gas: 5_000_000, Parties: ad}).Encode()
	hash, _ := d.Manager.Send(c.Context(), text, "D", []string{"A"}, true)
	tx := c.public(2, &wire.MarkerAddress, d.Ledger.Registry.Standing(wire.PartiesHash(ad)).Key.Tagged(hash, wire.MarkerInput(hash, c.account(2), 0)))
	c.commit(a)
	c.wantClash(a, tx.Hash())
	c.wantContract(a, contract, changes.ContractActive, "A")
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

func TestRetiredKeyCannotBlockItsOwnersVote(t *testing.T) {
	t.Parallel()
	for _, trick := range []string{"the last number", "the same vote", "the last number before the new key"} {
		t.Run(trick, func(t *testing.T) {
			t.Parallel()
			n, b, _ := beforeNewKeys(t, "N")
			stolen := b.NewMotion(wire.Decision{Kind: wire.VoidVote, Number: math.MaxUint64}, ab, nil)
			if trick == "the last number before the new key" {
				n.signedBy(stolen, "A")
			}
			x := n.rotate("A", "N", b)
			n.until("the key is retired", func() bool { n.commit(x, b); return x.Ledger.Registry.AreRetired([]string{"A"}) })
			group := wire.PartiesHash(ab)
			hash, secret := make([]byte, tm.HashBytes), b.Ledger.Registry.Standing(group).Key
			n.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, n.account(1), 0)))
			n.commit(x, b)
			if trick == "the same vote" {
				offer, _ := b.Offer(group)
				stolen, offer.Decision.Number = offer.Motion, 1
				b.NameBlock(t.Context(), stolen)
			}
			n.signedBy(stolen, "A")
			n.commit(x, b)
			n.void(b, x)
			n.untilFree(b, x)
		})
	}
}

func TestChainIDOfAGroupWithADeniedPartyCannotBeClaimed(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, offered := c.private(d, 0, nil, box)
	c.private(d, 0, nil, box, "A")
	c.commit(c.all()...)
	c.edit("B", hasLeft, a, d)
	p := &wire.Proposal{Contracts: []common.Address{offered}, Before: []string{"D"}, Add: []string{"A"}, Group: wire.PartiesHash(abd), IsTagged: true}
	change := crypto.CreateAddress(c.account(1), 0)
	c.sendUnchecked(d, wire.Transaction{Data: p.Encode(), Parties: ad})
	c.commit(a)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &change, Data: statedb.ExtensionVote(true)}, "", nil)
	c.wantError(err, "claims the chain id")
}

func TestSignedHashKeepsItsFirstMarkerIfAnotherGroupGetsItsChainID(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	g := c.groupAt(a, abd)
	raw, hash := c.signWith(g.ChainID, g.FirstNonce, nil, box)
	first := c.sendUnchecked(d, wire.Transaction{Signed: raw, Parties: abd})
	c.private(d, 0, nil, box, "A")
	block := c.commit(c.all()...)
	a.forgeOrigin(ad, wire.PartiesHash(abd), block)
	c.sendUnchecked(d, wire.Transaction{Signed: raw, Parties: ad})
	c.commit(a)
	if marker, _ := a.Marker(hash); marker != first {
		t.Error(marker, first)
	}
}

// signsForD asks for a signature in the name of D, whose node has stopped, and reports whether all have given it.
func (c *consortium) signsForD(m *wire.Motion, parties ...string) bool {
	c.Helper()
	for _, party := range parties {
		request, answer := changes.ConsentMessage{ID: rand.Text(), Content: m.Decision.Encode(), Parties: m.Parties}, changes.ConsentMessage{}
		body, _ := json.Marshal(request)
		c.edit(party, func(to *fakeManager) { to.messages = append(to.messages, tm.Message{From: "D", Body: body}) })
		c.until(party+" has answered", func() bool {
			c.Lock()
			defer c.Unlock()
			return slices.ContainsFunc(c.managers["D"].messages, func(each tm.Message) bool {
				answer = changes.ConsentMessage{}
				return json.Unmarshal(each.Body, &answer) == nil && answer.ID == request.ID
			})
		})
		if answer.Signatures[party] == nil {
			c.Log(party, "refuses:", answer.Refusal)
			return false
		}
	}
	return true
}

func TestPausedGroupGetsNoNewSecret(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.stops["D"]()
	closing := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: a.Block(), Number: 1, Span: wire.Span{First: 1, Last: 1}}, abd, ab)
	a.NameBlock(t.Context(), closing)
	c.signedBy(closing, "D")
	kept := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: c.commit(a, b), Number: 1}, abd, nil)
	if a.NameBlock(t.Context(), kept); c.signsForD(kept, ab...) {
		t.Error("the nodes have signed an opening that D can publish after their vote")
	}
}

// A node knows the end of a secret while the block still runs, and so before it knows whether that block pauses the group.
func TestOpeningIsSignedOnlyAfterTheBlockThatEndsTheSecret(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	c.stops["D"]()
	before := a.Block()
	closing := a.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: before, Number: 1, Span: wire.Span{First: 1, Last: 1}}, abd, ab)
	a.NameBlock(t.Context(), closing)
	c.signedBy(closing, "D")
	for _, block := range []uint64{before, c.commit(a, b)} {
		opening := a.NewMotion(wire.Decision{Kind: wire.OpenAgain, Block: block, Number: 1}, abd, nil)
		if a.NameBlock(t.Context(), opening); c.signsForD(opening, ab...) != (block > before) {
			t.Error("the answer is wrong for an opening at block", block, "after the secret was in use at block", before)
		}
	}
}

// D shares no group with A. It puts the name of a payload into many blocks, and then sends that payload again and again.
func TestStrangerCannotStopAGroupWithArrivals(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, abd...).upgrade()
	a, b := n.inNewNetwork("A"), n.inNewNetwork("B")
	_, contract := n.private(a, 0, nil, box, "B")
	name := tm.NameOf("D", common.Hash{1})
	for range 100 {
		n.public(1, &wire.MarkerAddress, name[:tm.HashBytes])
		n.commit()
	}
	n.commit(a, b)
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			n.edit("A", func(m *fakeManager) { m.take(name, &tm.Payload{Payload: []byte{1}, Sender: "D"}) })
		}
	}()
	for value := range uint64(5) {
		n.set(b, 0, contract, 0, value, "A")
		n.commit(a, b)
		n.wantValue(contract, 0, value, a, b)
	}
}

func TestWideVoteReplacesAnEarlierOneThatTheGroupHasNotReached(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	c.holdByMarker(allParties)
	c.commit(c.all()...)
	c.sendUnchecked(d, wire.Transaction{Data: summing(c.contracts[0], c.contracts[1], 1), Parties: abd})
	next := c.commit(c.all()...) + 1
	for _, x := range []*Node{a, b} { // as after a vote on a chain that was lost
		lost := statedb.Promise{Number: 1, Span: wire.Span{First: wire.PositionOf(next, 0), Last: wire.PositionOf(next, wire.LastStep)}}
		x.forgePromise(abd, lost)
	}
	delivered := c.sendUnchecked(d, wire.Transaction{To: &c.contracts[1], Data: write(0, 7), Parties: abd})
	c.commit(c.all()...)
	c.holdByMarker(abd)
	c.commit(c.all()...)
	c.edit("D", hasLeft, a, b, c.nodes["C"])
	if held := a.Status().Held; len(held) != 2 || held[0].OtherGroups != 1 || held[1].Cause != statedb.CauseGroup {
		t.Fatalf("%+v", held)
	}
	c.void(a, b, c.nodes["C"])
	c.untilFree(a, b)
	c.wantReceipt(delivered, "", a, b)
}
