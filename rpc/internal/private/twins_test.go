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

// The seller has searched for its key, so that two of its groups with the buyer A have the same range of nonces.
const trader, bystander, seller = "B18", "B23", "D36840"

var trading, decoy = []string{"A", trader, seller}, []string{"A", bystander, seller}

// newTwins opens the twins and some further groups. The seller's node then passes on no payload unless the test delivers it.
func newTwins(t *testing.T, seed uint64, further ...[]string) *consortium {
	c := newConsortium(newNetwork(t, "A", trader, bystander, seller).upgrade(), seed)
	if c.founded(trading).FirstNonce != c.founded(decoy).FirstNonce {
		t.Fatal("the groups are no twins")
	}
	c.awaitTagsOnly(c.all()...)
	for _, parties := range append(further, trading, decoy) {
		if err := c.nodes["A"].Open(t.Context(), parties, common.Address{}); err != nil {
			t.Fatal(err)
		}
	}
	c.commit(c.all()...)
	c.edit(seller, func(m *fakeManager) { m.isCutOff = true })
	return c
}

// sendWithholding is sendUnchecked for a payload that some parties may not get.
func (c *consortium) sendWithholding(sender string, t wire.Transaction, withheld ...string) (marker common.Hash) {
	c.withholding(sender, withheld, func() { marker = c.sendUnchecked(c.nodes[sender], t) })
	return marker
}

// signedAfter returns a user's transaction for a group in which it has sent some number of others.
func (c *consortium) signedAfter(count uint64, parties []string, to *common.Address, data []byte) wire.Transaction {
	raw, _ := c.signFor(parties, c.founded(parties).FirstNonce+count, to, data)
	return wire.Transaction{Signed: raw, Parties: parties}
}

// wantAtPort checks a field of a port's result, such as ".status", or its refusal, such as "refused: held". Any other error fails.
func (c *consortium) wantAtPort(port Port, want, field, method, params string, values ...any) {
	c.Helper()
	answer := port(method, fmt.Sprintf(params, values...))
	got := answer.Get("result" + field).String()
	if answer.Get("error").Exists() {
		got = "refused: " + answer.Get("error.data.reason").Str
	} else if answer.Get("result").Raw == "null" {
		got = "null"
	}
	if got != want {
		c.Errorf("%s %s: want %s, got %.400s", method, fmt.Sprintf(params, values...), want, answer.Raw)
	}
}

// wantClash checks that a node's only incident is the clash of a transaction, and returns its id.
func (c *consortium) wantClash(x *Node, marker common.Hash) common.Hash {
	c.Helper()
	incidents := x.Status().Incidents
	if len(incidents) != 1 || incidents[0].Kind != ledger.IncidentClash || incidents[0].Transaction != marker {
		c.Fatal("want one clash, got", incidents)
	}
	c.wantAtPort(c.lenientPort(x), "refused: stopped", "", "eth_getTransactionReceipt", `["%v"]`, marker)
	return incidents[0].ID
}

// The seller withholds a creation in one twin. In the other it creates the bond at the same address, and gives the buyer 80.
func TestBuyerSeesNoBondsThatATwinCouldTakeBack(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"the payload arrives", "the payload is voided"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			c := newTwins(t, 0)
			a, g := c.nodes["A"], c.founded(trading)
			bond, port := crypto.CreateAddress(c.account(3), g.FirstNonce), OpenURLs(t, a, c.geth, false)(g.Path())
			c.sendWithholding(seller, c.signedAfter(0, decoy, nil, box), "A", bystander)
			c.commit(c.all()...)
			unsigned := c.sendWithholding(seller, wire.Transaction{Data: box, Parties: trading})
			c.sendWithholding(seller, c.signedAfter(0, trading, nil, box))
			transfer := c.sendWithholding(seller, c.signedAfter(1, trading, &bond, write(0, 80)))
			c.commit(c.all()...)
			c.wantReceipt(unsigned, "", a, c.nodes[trader])
			wantBonds := func(status, bonds string) {
				t.Helper()
				c.wantAtPort(port, status, ".status", "eth_getTransactionReceipt", `["%v"]`, transfer)
				c.wantAtPort(port, bonds, "", "eth_call", `[{"to":"%v","data":"0x%x"},"latest"]`, bond, word(0))
				c.wantAtPort(port, bonds, "", "eth_getStorageAt", `["%v","0x0","latest"]`, bond)
			}
			wantBonds("refused: held", "refused: held")

			if end == "the payload is voided" {
				c.edit(seller, hasLeft, a, c.nodes[bystander])
				c.void(a, c.nodes[bystander])
			}
			c.deliver(seller, "A")
			c.untilFree(a)
			if end == "the payload is voided" {
				wantBonds("0x1", common.Hash{31: 80}.Hex())
				c.wantNoAlarm(a)
			} else { // the address now has the other twin's contract
				wantBonds("refused: stopped", "refused: stopped")
				c.wantAtPort(port, "refused: stopped", "", "eth_getCode", `["%v","latest"]`, bond)
				c.wantAtPort(port, "refused: stopped", "", "eth_getLogs", `[{"address":"%v"}]`, bond)
			}
		})
	}
}

// A has the first creation, and lacks the second, with which the trader's node has got another contract at that address.
func TestPausedGroupsURLShowsNoContractOfItsTwin(t *testing.T) {
	t.Parallel()
	c := newTwins(t, 0)
	_, unrelated := c.private(c.nodes["A"], 0, nil, box, trader)
	c.sendWithholding(seller, c.signedAfter(0, decoy, nil, box))
	c.sendWithholding(seller, c.signedAfter(0, trading, nil, box), "A")
	c.commit(c.all()...)
	urls, taken := OpenURLs(t, c.nodes["A"], c.geth, false), crypto.CreateAddress(c.account(3), c.founded(decoy).FirstNonce)
	const slot = `["%v","0x0","latest"]`
	c.wantAtPort(urls(c.founded(trading).Path()), "refused: held", "", "eth_getStorageAt", slot, taken)
	c.wantAtPort(urls(c.founded(trading).Path()), common.Hash{}.Hex(), "", "eth_getStorageAt", slot, unrelated)
	c.wantAtPort(urls(c.founded(decoy).Path()), common.Hash{}.Hex(), "", "eth_getStorageAt", slot, taken)
}

// Nothing is withheld. A is in both twins, so the second creation fails there, and succeeds on the trader's node.
func TestNodeInBothTwinsReportsATakenAddress(t *testing.T) {
	t.Parallel()
	parent := program.New().Push(0).Push(0).Push(0).Op(vm.CREATE, vm.PUSH0, vm.SSTORE, vm.ADDRESS, vm.SELFDESTRUCT).Bytes()
	proposal := &wire.Proposal{Contracts: []common.Address{{1}}, Before: []string{trader, seller}, Add: []string{"A"}, IsTagged: true}
	for name, codes := range map[string][2][]byte{
		"a contract": {box, box}, "the child of a contract that destroys itself": {parent, parent}, "a proposal": {box, proposal.Encode()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTwins(t, 0)
			first := c.sendWithholding(seller, c.signedAfter(0, decoy, nil, codes[0]))
			second := c.sendWithholding(seller, c.signedAfter(0, trading, nil, codes[1]))
			c.commit(c.all()...)
			c.wantReceipt(second, "", c.nodes[trader])
			var incident common.Hash
			for _, accident := range []func(){func() {}, func() { c.backUp("A") }, func() { c.rebuild("A") }} {
				accident()
				c.untilFree(c.nodes["A"])
				c.wantReceipt(first, "", c.nodes["A"], c.nodes[bystander])
				incident = c.wantClash(c.nodes["A"], second)
			}

			if _, err := c.nodes["A"].Acknowledge(t.Context(), incident); err != nil {
				t.Fatal(err)
			}
			later := c.sendWithholding(trader, c.signedAfter(1, trading, nil, box))
			c.untilFree(c.rebuild("A"), c.nodes[trader])
			c.wantReceipt(later, "", c.nodes["A"], c.nodes[trader])
			if incidents := c.nodes["A"].Status().Incidents; len(incidents) > 0 {
				t.Error("a rebuild reports the acknowledged clash again:", incidents)
			}
		})
	}
}

// The seller sends creations, calls and reads of wider groups with any options, signed or not, and delivers some of them late. No answer
// changes, and the honest parties give the same. In the end only a clash is a reason to refuse.
func TestTwinsChangeNoAnswer(t *testing.T) {
	t.Parallel()
	for offset := range lifeCount() {
		t.Run(fmt.Sprint("SEED=", seed()+offset), func(t *testing.T) {
			t.Parallel()
			honest := []string{"A", trader, bystander}
			groups := [][]string{{"A", seller}, {"A", trader}, {"A", trader, bystander, seller}}
			l := &twinLife{consortium: newTwins(t, seed()+offset, groups...), ports: map[*Node]func(string) Port{}, used: []common.Address{{9}}}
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
				l.ask(l.sent[max(0, first-6):], ledger.ReasonHeld)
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
			t.Log(len(l.answers), "answers;", l.counts)
		})
	}
}

type twinLife struct {
	*consortium
	groups []*twinGroup
	used   []common.Address // of present and future contracts
	sent   []twinTransaction
	ports  map[*Node]func(path string) Port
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
			x := l.nodes[party]
			if l.ports[x] == nil {
				l.ports[x] = OpenURLs(l.T, x, l.geth, false)
			}
			for _, q := range [][3]string{
				{"/", "eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, tx.marker)},
				{path, "eth_getStorageAt", fmt.Sprintf(`["%v","0x0","%#x"]`, tx.written, tx.block)},
				{path, "eth_getLogs", logsOfBlock(tx.block)},
			} {
				answer := l.ports[x](q[0])(q[1], q[2])
				switch reason := answer.Get("error.data.reason").Str; {
				case answer.Get("result").Exists():
					if l.record(answer.Get("result").Raw, q); len(l.changed) > 0 {
						l.Fatal(party, l.changed[0])
					}
				case slices.Contains(reasons, reason), reason == ledger.ReasonStopped && l.nodes[seller].HasStoppedGroup():
					l.counts[reason]++
				default:
					l.Fatal(party, q, answer.Raw)
				}
			}
		}
	}
}
