package private

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A generated life of A, B and C with one or two cheats. It checks the promises of docs/explanation/private-finality.md:
//
//  1. No answer of an honest node changes, in its ledger or at its port. No incident is reported, and no node loses a contract
//     without its operator's approval.
//  2. Honest parties agree.
//  3. Groups without a cheat that read no group with one take every write, and never wait for a cheat.
//  4. A rebuilt node answers like one that never stopped.
//  5. After the cheats' expulsion and one vote, every group takes writes again, without the cheats' payloads.
//
// At the end it damages a payload, and expects the guard to stop its group.

// lives runs more seeds than the usual few: go test ./internal/private -run TestCheats -lives 1000 -timeout 0
var lives = flag.Uint64("lives", 3, "number of generated lives with cheats, from the seed on")

var asksPort = flag.Bool("port", true, "ask the JSON-RPC port in the lives with cheats, which doubles their time")

// lifeCount returns the number of lives of each kind. The run with the race detector is short, as a life takes minutes there.
func lifeCount() uint64 {
	if testing.Short() {
		return 1
	}
	return *lives
}

func TestCheatsBreakNoPromise(t *testing.T) {
	t.Parallel()
	for offset := range lifeCount() {
		t.Run(fmt.Sprint("SEED=", seed()+offset), func(t *testing.T) {
			t.Parallel()
			l := newLife(t, seed()+offset)
			defer l.explainFailure()
			for range 40 {
				l.round()
			}
			l.checkWayOut()
			l.checkRebuild()
			l.checkGuard()
			t.Log(len(l.memory.answers), "answers;", l.counts)
		})
	}
}

// The first of a life's contracts have no cheat as a party, and keep their parties.
const (
	dealBox = iota // reads pricesBox
	pricesBox
	undisturbedBoxes
)

type life struct {
	*indexer
	indexed    string // the party whose port is asked, and whose node is rebuilt in the end
	cheats     []cheat
	isExpelled bool
	groups     [][]string                  // the first parties of each contract
	mayLeave   map[string][]common.Address // the contracts from which each operator has agreed to be removed
	finalFrom  uint64                      // a block in which all groups were final, if they began without tags
	firstBlock uint64                      // after the contracts' creation

	nextStored  *types.Transaction // signed for /storeraw and not sent yet, or sent on a chain that was lost
	undisturbed []common.Hash      // writes to the undisturbed contracts since the last block that was checked

	// The cheats draw from these values.
	published []*types.Transaction
	records   [][]byte
	names     [][]byte
	hashes    []common.Hash
	forged    []*tm.Payload
	claimants [][]string // parties to which a forged change gives a contract, and mostly a chain id
}

func newLife(t *testing.T, seed uint64) *life {
	l := &life{groups: [][]string{ab, abc, allParties, abd, {"B", "C"}, {"C", "D"}}, names: [][]byte{{}}, hashes: []common.Hash{{1}}}
	l.mayLeave = map[string][]common.Address{}
	cheating := []string{"D", "E"}[:1+seed%2]
	if len(cheating) > 1 {
		l.groups = append(l.groups, []string{"A", "C", "D", "E"})
	}
	n := newNetworkOfVersion(t, []int{wire.LatestVersion, wire.Version3}[seed/2%2], slices.Concat(honestParties, cheating)...).withRepeats()
	n.hasOldMember = n.format == wire.Version3
	l.indexer = newIndexer(n, seed)
	l.indexed, l.oneIn = honestParties[seed%3], 30
	for _, party := range cheating {
		l.cheats = append(l.cheats, cheat{life: l, party: party})
	}
	l.publicBox = crypto.CreateAddress(l.account(1), 0)
	l.public(1, nil, box)
	for range 2 { // finality-limits.md states that an invented contract at the address of an unused account can pause its transactions
		l.public(2, &l.publicBox, nil)
	}
	for _, parties := range l.groups {
		_, contract := l.private(l.nodes[parties[0]], 0, nil, box, parties...)
		l.contracts = append(l.contracts, contract)
	}
	created := l.commit(l.all()...)
	if l.signNextStored(); l.hasOldMember {
		old := l.manager(oldMember)
		l.edit("A", func(*fakeManager) { l.managers[oldMember] = old }, l.all()...)
		l.upgradeBesideOldMember()
		l.finalFrom = l.commit(l.all()...)
	} else {
		l.awaitTagsOnly(l.honest()...)
	}
	l.firstBlock = l.commit(l.all()...)
	l.observe(l.blockAt(max(created, l.finalFrom)))
	l.setRecoveryWait(20 * time.Millisecond) // senders refuse at once
	return l
}

func (l *life) honest() []*Node { return []*Node{l.nodes["A"], l.nodes["B"], l.nodes["C"]} }

func (l *life) cheating() (parties []string) {
	for _, c := range l.cheats {
		parties = append(parties, c.party)
	}
	return parties
}

func (l *life) explainFailure() {
	if l.Failed() {
		l.Log(l.counts)
	}
	for _, party := range honestParties {
		if l.Failed() {
			now, done := l.nodes[party].Inspect()
			done()
			known, _ := l.nodes[party].PartyChanges()
			text, _ := json.Marshal(known)
			l.Logf("%s: %+v\nwaiting changes: %+v\nall changes: %s", party, l.nodes[party].Status(), now.Changing, text)
		}
	}
}

func (l *life) round() {
	first := l.nodes["A"].Block()
	for range 1 + l.IntN(3) {
		oneOf(l.consortium, l.cheats).act()
		l.awaitOldBlocks()
	}
	for range 1 + l.IntN(2) {
		l.honestStep()
		l.awaitOldBlocks()
	}
	head := l.commit(l.all()...)
	l.awaitOldBlocks()
	l.checkUndisturbed()
	blocks := append(l.blocksFrom(min(first+1, head), head), l.blockAt(head-l.Uint64N(head-l.finalFrom)))
	l.observe(blocks...)
	l.askPort(blocks)
	l.accident()
}

func (l *life) honestStep() {
	party := oneOf(l.consortium, honestParties)
	x, contract := l.nodes[party], oneOf(l.consortium, l.contracts[undisturbedBoxes:])
	parties, _ := x.WritableParties(contract)
	switch action := l.IntN(100); {
	case action < 7:
		l.sendSigned()
	case action < 15:
		l.writeUndisturbed(dealBox)
	case action < 20:
		l.writeUndisturbed(pricesBox)
	case action < 32:
		l.sendStored()
	case action < 58 && (slices.Equal(parties, ab) || slices.Equal(parties, abc)): // a write would make an undisturbed group read a cheat's
	case action < 58 && parties != nil:
		l.try(party, nil, summing(oneOf(l.consortium, []common.Address{contract, l.contracts[undisturbedBoxes]}), contract, 1), parties)
	case action < 66 && parties != nil:
		request := adding(oneOf(l.consortium, allParties), contract)
		if slices.Contains(parties, request.Add[0]) {
			request = removing(request.Add[0], contract)
		}
		if plan, err := x.PlanChange(l.Context(), request); err == nil && wire.Overlaps(wire.Without(parties, request.Remove...), honestParties) {
			l.noteApproval(party, request)
			l.try(party, nil, plan.Data, nil)
		}
	case action < 80:
		l.answerChanges(true)
	case action < 90:
		l.voteToVoid()
	default:
		l.exchange(honestParties)
	}
}

func (l *life) noteApproval(party string, request wire.ChangeRequest) {
	if slices.Contains(request.Remove, party) || request.Replace[party] != "" {
		l.mayLeave[party] = append(l.mayLeave[party], request.Contracts...)
	}
}

// try sends a transaction unless the node refuses.
func (l *life) try(sender string, to *common.Address, data []byte, parties []string) {
	patience, cancel := context.WithTimeout(l.Context(), 2*time.Second) // a cheat need not sign an opening
	defer cancel()
	t := &wire.Transaction{From: l.account(0), Nonce: l.nonces[l.account(0)], To: to, Data: data, Gas: 5_000_000}
	if marker, err := l.nodes[sender].deliverNow(patience, t, "", parties); err == nil {
		l.public(0, &wire.MarkerAddress, marker)
		l.counts["sent"]++
	}
}

func (l *life) writeUndisturbed(box int) {
	tx, _ := l.private(l.nodes[oneOf(l.consortium, ab)], 0, nil, summing(l.contracts[pricesBox], l.contracts[box], 1), l.groups[box]...)
	l.undisturbed = append(l.undisturbed, tx)
}

func (l *life) signNextStored() { l.nextStored = l.stored("B", &l.contracts[dealBox], write(1, 80)) }

// sendStored sends a transaction from /storeraw. It is refused if a cheat has announced it first, which the manual states as a limit.
func (l *life) sendStored() {
	tx := l.nextStored
	l.stored("B", &l.contracts[dealBox], write(1, 80)) // a restore may have lost the data
	l.nonces[l.account(2)] = tx.Nonce() + 1
	if err := l.nodes["B"].DeliverStored(l.Context(), tx, &wire.Transaction{Data: write(1, 80)}, "", ab); err == nil {
		l.undisturbed = append(l.undisturbed, tx.Hash())
		l.counts["stored"]++
	} else if !slices.ContainsFunc(l.published, func(marker *types.Transaction) bool {
		return slices.Equal(marker.Data()[:wire.AnnouncedBytes], ledger.AnnouncedName(tx.Hash()))
	}) {
		l.Fatal(err)
	}
	l.publish(tx)
	l.signNextStored()
}

// answerChanges has operators decline each notice of their removal, and approve every other change, whoever has proposed it.
func (l *life) answerChanges(approves bool) {
	for party, x := range l.nodes {
		changes, _ := x.PartyChanges()
		for _, change := range changes {
			switch p := x.ProposalAt(&change.Address); {
			case change.State != ledger.ChangeOpen || l.isExpelled && !slices.Contains(honestParties, party):
			case change.IsNotice:
				x.AnswerNotice(l.Context(), change.Address, false)
			case p == nil: // the node has undone its block since it has listed the changes
			case !approves && !p.IsTagged: // it keeps its parties from becoming a final group
				l.try(party, &change.Address, statedb.ExtensionVote(false), nil)
			case approves && !change.HasApproved && wire.Overlaps(p.After(), honestParties):
				l.noteApproval(party, change.ChangeRequest)
				l.try(party, &change.Address, statedb.ExtensionVote(true), nil)
			}
		}
	}
}

// exchange has some parties pass on what they have, as their transaction managers do.
func (c *consortium) exchange(parties []string) {
	for range 2 {
		for _, from := range parties {
			for _, to := range parties {
				c.deliver(from, to)
			}
		}
	}
}

// voteToVoid has most parties vote on one of their holds. The cheats often agree, and then deliver the payload or not.
func (l *life) voteToVoid() {
	for _, x := range l.honest() {
		for _, held := range x.Status().Held {
			if offer, _ := x.Offer(wire.PartiesHash(held.Parties)); offer != nil && held.CanVoid && l.IntN(5) > 0 {
				x.Void(l.Context(), held.ID, true) // the hold may have ended
				for _, c := range l.cheats {
					if l.IntN(4) > 0 {
						c.agreeToVoid(*offer.Motion)
					}
				}
			}
		}
	}
}

// accident restores or rebuilds a node, restores the whole network, or expels the cheats. Their accounts can still send then.
func (l *life) accident() {
	party := oneOf(l.consortium, honestParties)
	switch action := l.IntN(100); {
	case action < 5:
		l.backUp(party)
	case action < 10:
		l.rebuild(party)
	case action < 14 && l.backups[party].store != "":
		l.restore(party)
		l.edit(party, func(m *fakeManager) { (&fakeManager{payloads: l.everHad[party]}).offerTo(m) })
	case action < 17:
		head := l.commit(l.all()...)
		l.goBack(max(l.firstBlock, head-min(head, 1+l.Uint64N(15))))
		l.awaitDigestsOfThisChain()
		clear(l.backups) // they are of the lost chain
		l.signNextStored()
		l.counts["chains"]++
	case action < 18:
		l.expel()
	default:
		return
	}
	l.commit(l.all()...)
	l.awaitOldBlocks()
	l.untilServed()
}

// awaitDigestsOfThisChain waits until the undisturbed contracts' parties have replaced their digests of lost blocks. Such a digest stops
// its contract for a moment if the new chain reaches that block first.
func (l *life) awaitDigestsOfThisChain() {
	head, _ := l.chain.Client().BlockNumber(l.Context())
	l.until("the digests of lost blocks are replaced", func() bool {
		l.Lock()
		defer l.Unlock()
		for _, party := range honestParties {
			latest := map[common.Address]uint64{}
			for _, each := range l.managers[party].sent {
				latest[each.Contract] = each.Block
			}
			if slices.ContainsFunc(l.contracts[:undisturbedBoxes], func(a common.Address) bool { return latest[a] > head }) {
				return false
			}
		}
		return true
	})
}

func (l *life) untilServed() {
	for _, x := range l.honest() {
		l.until("the undisturbed groups are served", func() bool {
			return x.Judge(x.Block(), ledger.Scope{Parties: ab}) == nil && x.Judge(x.Block(), ledger.Scope{Parties: abc}) == nil
		})
	}
}

func (l *life) expel() {
	l.isExpelled = true
	for _, party := range l.cheating() {
		l.edit(party, func(m *fakeManager) { m.hasLeft, m.withheld, m.isCutOff = true, honestParties, true }, l.honest()...)
	}
}

// checkUndisturbed checks the third promise.
func (l *life) checkUndisturbed() {
	for _, tx := range l.undisturbed {
		// A cheat may have repeated the marker that a lost chain had for the same signed transaction, which has then run with that one.
		if hash, isSigned := l.aliases[tx]; isSigned {
			if first, _ := l.nodes["A"].Marker(hash); l.aliases[first] == hash {
				tx = first
			}
		}
		l.wantReceipt(tx, "", l.nodes["A"], l.nodes["B"])
		for _, party := range ab {
			if hash, isSigned := l.aliases[tx]; isSigned {
				if marker, _ := l.nodes[party].Marker(hash); marker != tx {
					l.Errorf("on %s, the signed transaction behind %v has the marker %v", party, tx, marker)
				}
			}
		}
	}
	l.undisturbed = nil
	l.checkChainIDs()
	for _, x := range l.honest() {
		if x.IsPrivate(l.publicBox) {
			l.Error("a public contract has become private")
		}
	}
	for box, contract := range l.contracts[:undisturbedBoxes] {
		for _, party := range l.groups[box] {
			x := l.nodes[party]
			parties, _ := x.Contract(contract)
			if _, err := x.servedStorage(contract, common.Hash{}, x.Block()); err != nil || !slices.Equal(parties, l.groups[box]) {
				l.Errorf("%s, the contract of %q: %v", party, parties, err)
			}
		}
	}
	if l.Failed() {
		l.FailNow()
	}
}

// observe asks the honest nodes about some blocks, and checks the first two promises. It returns the refusals.
func (l *life) observe(blocks ...*types.Block) (refusals []error) {
	for _, block := range blocks {
		refusals = append(refusals, l.observeBlock(block)...)
	}
	return refusals
}

func (l *life) observeBlock(whole *types.Block) (refusals []error) {
	block := whole.NumberU64()
	for _, party := range honestParties {
		x := l.nodes[party]
		isRefused := func(err error) bool {
			if err != nil {
				refusals = append(refusals, fmt.Errorf("%s, block %d: %w", party, block, err))
			}
			return err != nil
		}
		for _, contract := range l.contracts {
			if l.isInvented(party, contract) {
				continue
			}
			if parties, digest, refusal := l.servedDigest(x, contract, block); !isRefused(refusal) && digest != nil {
				if l.remember(party, fmt.Sprintf("%q %x", parties, digest), contract, whole.Hash()); slices.Contains(parties, party) {
					l.remember(anyParty, fmt.Sprintf("%x", digest), parties, contract, whole.Hash())
				}
			}
			if parties, isKnown := x.Contract(contract); isKnown && !slices.Contains(parties, party) && !slices.Contains(l.mayLeave[party], contract) {
				l.Errorf("%s has lost %v to %q without its consent", party, contract, parties)
			}
		}
		for _, tx := range whole.Transactions() {
			hash := tx.Hash()
			receipt, refusal := l.receiptThroughGate(x, hash, block)
			if isRefused(refusal) {
				continue
			} else if receipt != nil && receipt.Group == (common.Hash{}) && !l.hasOldMember && !l.isOfHonestParty(party, tx) {
				l.Errorf("%s has a receipt for a payload without a tag: %+v", party, receipt)
			} else if receipt != nil && (receipt.Group == (common.Hash{}) || l.hasOldMember && !isOfFinalGroup(x, receipt)) {
				receipt = nil // it is of no final group, like the note that a node shows for a copy of its own marker
			}
			text, _ := json.Marshal(receipt)
			if l.remember(party, string(text), hash, whole.Hash()); receipt != nil {
				l.remember(anyParty, string(text), hash, whole.Hash())
			}
		}
		if incidents := l.incidents(x); len(incidents) > 0 {
			l.Error(party, incidents)
		}
	}
	for _, tx := range whole.Transactions() {
		if isPrivateLike(tx) && !slices.ContainsFunc(l.published, func(known *types.Transaction) bool { return known.Hash() == tx.Hash() }) {
			l.published = append(l.published, tx)
		}
	}
	l.counts["refused"] += len(refusals)
	l.endIfFailed()
	return refusals
}

func (l *life) askPort(blocks []*types.Block) {
	if *asksPort {
		l.ask(l.indexed, false, blocks...)
	}
}

func (l *life) isOfHonestParty(party string, tx *types.Transaction) bool {
	l.Lock()
	defer l.Unlock()
	payload := l.managers[party].find(tx.Data())
	return payload != nil && payload.Sender == party
}

// settle waits until some parties have passed their payloads on, and have run all that they can.
func (c *consortium) settle(parties []string) {
	var before string
	c.until("the nodes have come to rest", func() bool {
		c.exchange(parties)
		c.commit(c.all()...)
		var now []any
		for _, party := range parties {
			x := c.nodes[party]
			now = append(now, x.Ledger.Registry.Latest(), x.Status().Held)
			if !c.isComplete(x) || slices.ContainsFunc(x.Status().Held, func(h changes.Hold) bool { return h.Cause == statedb.CauseVote }) {
				before = ""
				return false
			}
		}
		last := before
		before = fmt.Sprint(now...)
		return before == last
	})
}

// checkWayOut checks the fifth promise.
func (l *life) checkWayOut() {
	for range 4 { // so that some group lacks more than one run of payloads
		oneOf(l.consortium, l.cheats).withholdWrite()
	}
	l.commit(l.all()...)
	l.expel()
	for _, party := range l.cheating() {
		l.stops[party]()
		delete(l.nodes, party)
	}
	l.setRecoveryWait(time.Minute)
	l.answerChanges(false)
	l.settle(honestParties)
	for _, cheat := range l.cheating() {
		for _, x := range l.honest() {
			held := x.Status().Held
			if i := slices.IndexFunc(held, func(h changes.Hold) bool {
				return h.CanVoid && !h.HasApproved && h.Cause != statedb.CauseState && slices.Contains(h.Parties, cheat)
			}); i >= 0 {
				if _, err := x.Void(l.Context(), held[i].ID, true); err != nil { // the vote about the other cheat may have ended the hold
					l.Log(err)
				}
				l.counts["last votes"]++
			}
			l.commit(l.honest()...)
		}
	}
	l.commit(l.honest()...)
	for _, party := range honestParties {
		x := l.nodes[party]
		l.until("one vote has freed all groups", func() bool { return len(x.Status().Held) == 0 && len(x.ChangeTasks()) <= l.blockedChanges(party) })
		l.until("the gate has learnt of the expulsion, which it polls for", func() bool {
			return !slices.ContainsFunc(x.Status().Stopped, func(s ledger.Stopped) bool { return slices.Contains(l.cheating(), s.Party) })
		})
	}
	for _, contract := range l.contracts {
		l.commit(l.honest()...)
		for _, party := range honestParties {
			parties, err := l.nodes[party].WritableParties(contract)
			if err == nil && !l.isInvented(party, contract) && !l.isSplitByForgery(party, contract, parties) {
				l.checkWrite(party, contract, parties)
				break
			}
		}
	}
}

// checkWrite removes the cheats from a contract, and writes to it.
func (l *life) checkWrite(party string, contract common.Address, parties []string) {
	remaining := wire.Without(parties, l.cheating()...)
	if l.hasForgedPast(party, remaining) {
		return
	} else if len(remaining) < len(parties) {
		l.change(l.nodes, party, wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: wire.Without(parties, remaining...)})
	}
	tx := l.set(l.nodes[party], 0, contract, 2, 42, remaining...)
	l.untilFree(l.honest()...)
	for _, other := range remaining {
		l.wantReceipt(tx, "", l.nodes[party], l.nodes[other])
	}
}

// checkRebuild checks the fourth promise, on a node that has meanwhile got all that the cheats have withheld.
func (l *life) checkRebuild() {
	observeAll := func() []*types.Block {
		l.untilFree(l.honest()...)
		blocks := l.blocksFrom(l.finalFrom+1, l.nodes["A"].Block())
		if refusals := l.observe(blocks...); len(refusals) > 0 {
			l.Fatal(len(refusals), "questions are refused in the end, first on", refusals[0])
		}
		return blocks
	}
	observeAll()
	for _, cheat := range l.cheating() {
		l.deliver(cheat, l.indexed)
	}
	l.rebuild(l.indexed)
	l.askPort(observeAll())
}

// checkGuard changes a payload in a node's store, as a fault of the protocol might, and has the node run its blocks again.
func (l *life) checkGuard() {
	marker, _ := l.private(l.nodes["A"], 0, &l.contracts[dealBox], write(3, 1), ab...)
	block := l.commit(l.honest()...)
	l.wantReceipt(marker, "", l.nodes["A"])
	a := l.damageWrite("A", marker, write(3, 2))
	var incidents []statedb.Incident
	// A late payload without a tag can make the node run its blocks once more. It is syncing then, and the guard checks afterwards.
	l.until("the guard has stopped a group", func() bool {
		incidents = l.incidents(a)
		return len(incidents) > 0 && len(a.CurrentHolds()) == 0
	})
	if len(incidents) != 1 || incidents[0].Block != block {
		l.Errorf("the guard has not named block %d: %v", block, incidents)
	}
}
