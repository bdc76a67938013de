package private

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// D withholds payloads in one group, and the others vote to void them. Their votes reach the chain late, D repeats any of them at any
// time, and it is denied and allowed again. In every third life, so is C; in the others the network is restored. No
// receipt may change, not even in a rebuild, the honest
// parties must agree, and their votes must free the group once D is expelled.
func TestVotesKeepReceipts(t *testing.T) {
	t.Parallel()
	for offset := range lifeCount() {
		t.Run(fmt.Sprint("SEED=", seed()+offset), func(t *testing.T) {
			t.Parallel()
			l := newVoteLife(t, seed()+offset)
			for left := 60; left > 0; left-- {
				if l.step(); !l.nodes["A"].Ledger.Registry.Standing(wire.PartiesHash(l.parties)).IsOpen() {
					left = min(left, 8) // D's later markers do not count
				}
				l.observe()
			}
			l.wayOut()
			for _, party := range l.honest {
				l.observe()
				l.untilFree(l.rebuild(party))
			}
			if refusals := l.observe(); refusals > 0 {
				t.Error(refusals, "receipts are refused in the end")
			}
			t.Log(len(l.memory.answers), "answers;", l.counts)
		})
	}
}

type voteLife struct {
	*consortium
	honest, parties  []string
	deniesC          bool
	cast             []wire.Motion // by the honest parties
	onTheirWay, sent []func()      // each puts a vote into a block
	firstBlock       uint64        // after the contract's creation
}

func newVoteLife(t *testing.T, seed uint64) *voteLife {
	l := &voteLife{honest: [][]string{{"A"}, ab, abc}[seed%3], deniesC: seed%3 == 2}
	l.parties = wire.Union(l.honest, []string{"D"})
	l.consortium = newConsortium(newNetwork(t, l.parties...).withRepeats(), seed)
	l.edit("D", func(m *fakeManager) { m.isCutOff = true }) // its digests would stop the contract, as it runs what the others void
	_, contract := l.private(l.nodes["A"], 0, nil, box, l.parties...)
	l.contracts = []common.Address{contract}
	l.firstBlock = l.commit(l.all()...)
	l.setRecoveryWait(20 * time.Millisecond)
	return l
}

func (l *voteLife) step() {
	switch action := l.IntN(100); {
	case len(l.onTheirWay) > 0 && l.IntN(2) == 0: // D sees the votes in the pool, and gets ahead of them
		l.repeatVote()
		l.write(l.honest)
	case action < 6 || action < 25 && len(l.nodes["A"].CurrentHolds()) == 0:
		// A denied party that has a payload runs it, whatever the others vote. finality-limits.md states that limit.
		l.write(slices.DeleteFunc(slices.Clone(l.honest), func(string) bool { return l.deniesC || l.IntN(4) > 0 }))
	case action < 20:
		l.write(l.honest)
	case action < 24 && !l.deniesC:
		l.deliver(oneOf(l.consortium, l.parties), oneOf(l.consortium, l.honest))
	case action < 55:
		for _, party := range l.honest {
			if l.IntN(5) > 0 {
				l.vote(party)
			}
		}
	case action < 60 && len(l.cast) > 0:
		l.repeatVote()
	case action < 80 && len(l.onTheirWay) > 0:
		l.onTheirWay[0]()
		l.onTheirWay = l.onTheirWay[1:]
	case action < 90:
		l.edit("D", func(m *fakeManager) { m.hasLeft = !m.hasLeft }, l.all()...)
	case action < 93:
		l.edit("D", func(m *fakeManager) { m.version = oneOf(l.consortium, []int{wire.Version4, wire.LatestVersion}) }, l.all()...)
	case !l.deniesC:
		l.restoreNetwork()
	default:
		l.landAll() // a vote without C that ends after its return is like one that was cast then
		l.edit("C", func(m *fakeManager) { m.hasLeft = !m.hasLeft }, l.all()...)
	}
	l.commit(l.all()...)
}

// write has D send a write with a valid tag, and give its payload to some parties.
func (l *voteLife) write(recipients []string) {
	t := &wire.Transaction{Version: wire.Version4, From: l.account(1), Gas: 1e6, Parties: l.parties, To: &l.contracts[0], Data: write(0, l.Uint64())}
	text, _ := t.Encode()
	d := l.nodes["D"]
	hash, _ := d.Manager.Send(l.Context(), text, "D", recipients, true)
	secret := d.Ledger.Registry.Standing(wire.PartiesHash(l.parties)).Key
	l.markers = append(l.markers, l.public(1, &wire.MarkerAddress, secret.Tagged(hash, wire.MarkerInput(hash, t.From, l.nonces[t.From]))))
}

func (l *voteLife) vote(party string) {
	x := l.nodes[party]
	offer, _ := x.Offer(wire.PartiesHash(l.parties))
	if held := x.Status().Held; offer == nil || len(held) == 0 || !held[0].CanVoid {
		return
	}
	before := len(l.cast)
	land := l.delaying(func() {
		if hash, _ := x.Void(l.Context(), offer.ID, true); hash != nil { // the hold may have ended
			l.cast = append(l.cast, *offer.Motion)
			l.counts[fmt.Sprint("wide: ", offer.IsWide)]++
		}
	})
	if l.sent = append(l.sent, land); len(l.cast) == before || l.IntN(4) == 0 || !offer.IsWide && l.IntN(3) > 0 {
		land()
	} else {
		l.onTheirWay = append(l.onTheirWay, land)
	}
}

// repeatVote has D cast one of the latest votes of the others, or one with another end or other voters.
func (l *voteLife) repeatVote() {
	vote := oneOf(l.consortium, l.cast[max(0, len(l.cast)-2*len(l.honest)):])
	vote.Decision.Number, vote.Decision.Flags = l.nodes["D"].Block()<<8, slices.Clone(vote.Decision.Flags)
	switch l.IntN(8) {
	case 0:
		vote.Decision.Span.Last = vote.Decision.Span.First
	case 1:
		vote.SetFlag(wire.FlagAbsent, l.honest)
	}
	l.nodes["D"].PublishAlone(l.Context(), &vote)
}

// restoreNetwork loses the latest blocks. D can send the latest votes again.
func (l *voteLife) restoreNetwork() {
	head := l.commit(l.all()...)
	l.goBack(max(l.firstBlock, head-min(head, 1+l.Uint64N(8))))
	l.markers = slices.DeleteFunc(l.markers, func(marker *types.Transaction) bool { return marker.Nonce() >= l.nonces[l.account(1)] })
	l.onTheirWay = append(l.onTheirWay, l.sent[max(0, len(l.sent)-2*len(l.honest)):]...)
	l.counts["chains"]++
}

func (l *voteLife) landAll() {
	for _, land := range l.onTheirWay {
		land()
	}
	l.onTheirWay = nil
	l.commit(l.all()...)
}

// observe asks the honest parties for all receipts, and returns the number of refusals.
func (l *voteLife) observe() (refusals int) {
	for _, party := range l.honest {
		x := l.nodes[party]
		for _, marker := range l.markers {
			if receipt, refusal := l.receiptThroughGate(x, marker.Hash(), l.publicReceipt(marker.Hash()).BlockNumber.Uint64()); refusal != nil || receipt == nil {
				refusals++
			} else {
				l.remember(anyParty, fmt.Sprint(receipt.Status, " ", receipt.Reason), marker.Hash())
			}
		}
		if l.wantNoIncident(x); l.Failed() {
			l.Fatalf("%s: %+v", party, x.Status())
		}
	}
	return refusals
}

// wayOut expels D. Each party then needs one vote, and C one more for each vote that it has missed.
func (l *voteLife) wayOut() {
	l.landAll()
	l.takeAway("D")
	l.edit("D", hasLeft, l.all()...)
	rounds := 1
	if l.deniesC {
		l.edit("C", isAllowed, l.all()...)
		rounds += len(l.cast)
	}
	for range rounds {
		l.settle(l.honest)
		for _, party := range slices.Backward(l.honest) { // C first, as the others may wait for it in a later vote
			l.vote(party)
			l.landAll()
		}
	}
	l.untilFree(l.all()...)
}
