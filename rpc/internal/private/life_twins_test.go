package private

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The seller sends creations, calls and reads of wider groups with any options, signed or not, and delivers some of them late. No answer
// changes, and the honest parties give the same. In the end only a clash is a reason to refuse.
func TestTwinsChangeNoAnswer(t *testing.T) {
	t.Parallel()
	for offset := range lifeCount() {
		t.Run(fmt.Sprint("SEED=", seed()+offset), func(t *testing.T) {
			t.Parallel()
			honest := []string{"A", trader, bystander}
			groups := [][]string{{"A", seller}, {"A", trader}, {"A", trader, bystander, seller}}
			l := &twinLife{consortium: newTwins(t, seed()+offset, groups...), used: []common.Address{{9}}}
			for _, parties := range append(groups, trading, decoy) {
				l.groups = append(l.groups, &twinGroup{parties: parties})
			}
			for range 20 {
				first := len(l.sent)
				for range 3 {
					l.send(oneOf(l.consortium, l.groups), oneOf(l.consortium, [][]string{nil, nil, nil, {"A"}, {trader}, honest}))
				}
				block := l.commit(l.all()...)
				for i := range l.sent[first:] {
					l.sent[first+i].block = block
				}
				l.ask(l.sent[max(0, first-6):], "refused: held")
				party := oneOf(l.consortium, honest)
				if action := l.IntN(10); action == 0 {
					l.commit(l.rebuild(party))
				} else if action < 6 {
					l.deliverTo(party)
				}
			}
			for _, party := range honest {
				l.deliverTo(party)
				for _, incident := range l.nodes[party].Status().Incidents {
					if l.counts["clashes"]++; party != "A" || incident.Kind != ledger.IncidentClash {
						t.Error(party, incident)
					}
				}
			}
			l.ask(l.sent)
			t.Log(len(l.memory.answers), "answers;", l.counts)
		})
	}
}

type twinLife struct {
	*consortium
	groups []*twinGroup
	used   []common.Address // of present and future contracts
	sent   []twinTransaction
}

type twinGroup struct {
	parties          []string
	signed           uint64
	boxes, factories []common.Address
}

type twinTransaction struct {
	parties []string
	marker  common.Hash
	written common.Address
	block   uint64
}

// send sends any transaction to a group. If the seller is its sender, some parties do not get it.
func (l *twinLife) send(g *twinGroup, withheld []string) {
	c, tx, isSigned := l.consortium, wire.Transaction{Parties: g.parties}, l.IntN(2) == 0
	address := crypto.CreateAddress(l.account(1), l.nonces[l.account(1)])
	if isSigned {
		address = crypto.CreateAddress(l.account(3), l.founded(g.parties).FirstNonce+g.signed)
	}
	switch kind := l.IntN(10); {
	case kind == 0 || len(g.boxes) == 0:
		tx.Data, g.boxes, l.used = box, append(g.boxes, address), append(l.used, address)
	case kind == 1:
		tx.Data, g.factories, l.used = factory, append(g.factories, address), append(l.used, childOf(address))
	case kind == 2 && len(g.factories) > 0:
		to := oneOf(c, g.factories)
		tx.To, address = &to, childOf(to)
	case kind <= 3:
		tx.Data = program.New().Push(oneOf(c, l.used)).Op(vm.EXTCODEHASH, vm.PUSH0, vm.SSTORE).Bytes()
	case kind <= 7:
		address = oneOf(c, g.boxes)
		tx.To, tx.Data = &address, write(0, l.Uint64N(99))
	default:
		address = oneOf(c, g.boxes)
		tx.Data = summing(oneOf(c, l.used), address, 1)
	}
	if isSigned {
		tx = l.signedAfter(g.signed, g.parties, tx.To, tx.Data)
		g.signed++
	}
	sender := seller
	if tx.Seen = l.nodes["A"].Block(); !slices.Contains(g.parties, seller) || l.IntN(3) == 0 {
		sender, withheld = "A", nil
	} else {
		tx.Seen, tx.Message = oneOf(c, []uint64{tx.Seen, tx.Seen, l.Uint64N(tx.Seen), 1 << 60}), l.IntN(12) == 0
	}
	l.sent = append(l.sent, twinTransaction{parties: g.parties, marker: l.sendWithholding(sender, tx, withheld...), written: address})
}

// deliverTo gives a party the seller's payloads, and waits until they have run.
func (l *twinLife) deliverTo(party string) {
	l.deliver(seller, party)
	l.until("no group is held", func() bool { return len(l.nodes[party].CurrentHolds()) == 0 })
	l.commit(l.all()...)
}

// ask asks the honest parties about some transactions. They may refuse for some reasons, and as stopped once a node in both twins has
// reported a clash.
func (l *twinLife) ask(sent []twinTransaction, reasons ...string) {
	for _, tx := range sent {
		path := l.founded(tx.parties).Path()
		for _, party := range wire.Without(tx.parties, seller) {
			for _, q := range [][3]string{
				{"/", "eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx.marker)},
				{path, "eth_getStorageAt", fmt.Sprintf(`["%v","0x0","%#x"]`, tx.written, tx.block)},
				{path, "eth_getLogs", logsOfBlock(tx.block)},
			} {
				r := l.portOf(l.nodes[party]).at(q[0]).ask(q[1], "%s", q[2])
				if r.hasResult() {
					l.remember(anyParty, r.result().Raw, q)
				} else if l.counts[r.text("")]++; l.nodes[seller].HasStoppedGroup() {
					r.want("", append(reasons, "refused: stopped")...)
				} else {
					r.want("", reasons...)
				}
				l.endIfFailed()
			}
		}
	}
}
