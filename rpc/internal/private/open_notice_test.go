package private

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A true notice takes a contract from D, and leaves the chain id. Nobody cheats.
func TestCallsThatDependOnANoticeAreRefused(t *testing.T) {
	t.Parallel()
	c, a, _, d := finalBoxes(t)
	_, moved := c.private(a, 0, nil, creationOf(vm.CHAINID, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN), abd...)
	_, reader := c.private(d, 0, nil, sizeReader, "A")
	c.commit(c.all()...)
	path := c.groupAt(a, abd).Path()
	change := c.removedFrom(moved, false)
	block := c.commit(c.all()...)
	questions := [][2]string{
		{path, fmt.Sprintf(`[{"to":"%v"},"0x%x"]`, moved, block)},
		{"/", fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x"]`, reader, common.BytesToHash(moved[:]), block)},
	}
	var first []string
	for _, q := range questions {
		first = append(first, OpenPort(t, d, c.geth, q[0])("eth_call", q[1]).Get("result").Str)
	}
	c.answer(d, change, true)
	c.untilFree(d)
	c.wantNoAlarm(d)
	for i, q := range questions {
		now, atA := OpenPort(t, d, c.geth, q[0])("eth_call", q[1]), OpenPort(t, a, c.geth, q[0])("eth_call", q[1])
		if first[i] != "" && first[i] != now.Get("result").Str {
			t.Errorf("at %s, D has returned %s, and now returns %s; A returns %s", q[0], first[i], now.Raw, atA.Raw)
		}
	}
}

// All three approve that B leaves a contract, but D goes down before the nodes have signed that. A and B deny D and remove it, which
// makes the first change void. D returns, and has the notice with its text. Nobody cheats.
func TestChangeThatDependsOnANoticeWaitsForTheAnswer(t *testing.T) {
	t.Parallel()
	c, a, b, d := finalBoxes(t)
	contract := c.contracts[1]
	c.private(a, 0, nil, box, "D")
	c.commit(c.all()...)
	withoutB, withoutD := removing("B", contract), removing("D", contract)
	withoutB.KeepChainID, withoutD.KeepChainID = new(bool), new(bool)
	first, _ := c.propose(d, withoutB)
	c.commit(c.all()...)
	c.stops["D"]()
	c.vote(a, 0, first, statedb.ExtensionVote(true))
	c.vote(b, 0, first, statedb.ExtensionVote(true))
	c.commit(a, b)
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", withoutD)
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b)
	c.deliver("A", "D")
	c.deliver("B", "D")
	c.startWith("D", c.stores["D"])
	d = c.nodes["D"]
	c.until("the nodes have signed the first change", func() bool { c.commit(c.all()...); return len(d.Ledger.Registry.ChangesFrom(0)) > 0 })
	c.commit(c.all()...)
	if parties, _ := d.Contract(contract); !slices.Equal(parties, abd) {
		t.Fatalf("with an open notice, the contract has got the parties %v", parties)
	}
	c.answer(d, d.Ledger.Registry.Unanswered()[0].Address(), true)
	c.until("D has applied the notice", func() bool {
		c.commit(d)
		parties, _ := d.Contract(contract)
		return slices.Equal(parties, ab) && d.KnowsAllContracts()
	})
	c.wantNoAlarm(d)
}

// A true notice takes the chain id from D. A and B go on at the group's URL, and D is asked at the same URL. Nobody cheats.
func TestGroupURLRefusesWhileANoticeTakesItsChainID(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	g := c.groupAt(a, abd)
	c.removedWhileDenied()
	signed, _ := c.signWith(g.ChainID, g.FirstNonce, nil, program.New().Op(vm.PUSH0, vm.PUSH0, vm.LOG0).Bytes())
	c.relay(a, signed, ab)
	block := c.commit(c.all()...)
	for _, q := range questionsAboutGroup(c, block) {
		c.wantAnswerOfA("D", g.Path(), q[0], q[1], q[2])
	}
}

// wantKeptThroughApproval checks that D refuses a call at the plain URL, or answers as it does after it has approved the notice.
func (c *consortium) wantKeptThroughApproval(change common.Address, call string) {
	c.Helper()
	d := c.nodes["D"]
	first := c.lenientPort(d)("eth_call", call).Get("result").Str
	c.answer(d, change, true)
	c.untilFree(d)
	if now := c.lenientPort(d)("eth_call", call); first != "" && now.Get("result").Str != first {
		c.Errorf("D has returned %s, and now returns %s; A returns %s", first, now.Raw, c.lenientPort(c.nodes["A"])("eth_call", call).Raw)
	}
}

// A true notice takes one contract of A, B and D. Another one, which stays, looks at it. Nobody cheats.
func TestCallOfTheSameGroupThatReadsANoticedContractIsRefused(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	_, reader := c.private(a, 0, nil, sizeReader, abd...)
	c.commit(c.all()...)
	change := c.removedFrom(c.contracts[1], false)
	block := c.commit(c.all()...)
	c.wantKeptThroughApproval(change, fmt.Sprintf(`[{"to":"%v","data":"%v"},"0x%x"]`, reader, common.BytesToHash(c.contracts[1][:]), block))
}

// As TestCallToASignerWaitsForTheAnswerToTheNotice, for eth_call at the plain URL.
func TestReadThatCallsASignerIsRefusedWhileANoticeIsOpen(t *testing.T) {
	t.Parallel()
	c, a, _, _ := finalBoxes(t)
	code := program.New().Call(nil, c.account(3), 0, 0, 0, 0, 0).Op(vm.PUSH0, vm.MSTORE).Return(0, 32).Bytes()
	_, caller := c.private(a, 0, nil, program.New().ReturnViaCodeCopy(code).Bytes(), abd...)
	g := c.groupAt(a, abd)
	raw, _ := c.signWith(g.ChainID, g.FirstNonce, &c.contracts[1], write(0, 1))
	c.relay(a, raw, abd)
	c.commit(c.all()...)
	change := c.removedWhileDenied()
	block := c.commit(c.all()...)
	c.wantKeptThroughApproval(change, fmt.Sprintf(`[{"to":"%v"},"0x%x"]`, caller, block))
}

// D publishes a false notice and keeps its text back, so no operator sees it. D then leaves the contract, with its consent, and has a
// withheld transaction of another group in the block of that change. It delivers both payloads when A and B have gone on alone.
func TestRemovedPartyCannotUndoItsRemovalWithALateNotice(t *testing.T) {
	t.Parallel()
	for _, hasNotice := range []bool{false, true} {
		t.Run(fmt.Sprint("notice: ", hasNotice), func(t *testing.T) {
			t.Parallel()
			c, a, b, d := finalBoxes(t)
			contract := c.contracts[1]
			_, trifle := c.private(d, 0, nil, box, "A")
			c.commit(c.all()...)
			if hasNotice {
				// The further address has no contract, so D's own node does not apply the change.
				c.withholding("D", honestParties, func() { c.claimRemoval(contract, abd, common.MaxAddress) })
			}
			request := removing("D", contract)
			request.KeepChainID = new(bool)
			change, _ := c.propose(a, request)
			c.commit(c.all()...)
			c.vote(b, 0, change, statedb.ExtensionVote(true))
			c.vote(d, 0, change, statedb.ExtensionVote(true))
			land := c.delaying(func() {
				c.commit(c.all()...)
				c.untilDelayed(1)
			})
			c.withheldWrite(trifle)
			land()
			c.commit(c.all()...)
			c.until("the change is done", func() bool { return c.changeAt(a, change).State == ledger.ChangeDone })
			paid := c.set(b, 0, contract, 0, 42, ab...)
			c.commit(c.all()...)
			c.wantReceipt(paid, "", a, b)
			if len(a.Status().Held) != 1 {
				t.Fatal("the scene is wrong:", a.Status().Held)
			}

			c.deliver("D", "A")
			c.until("D's transaction has run", func() bool {
				c.commit(a)
				return !slices.ContainsFunc(a.Status().Held, func(h changes.Hold) bool { return h.Cause == statedb.CausePayload })
			})
			c.commit(a)
			if parties, _ := a.Contract(contract); !slices.Equal(parties, ab) {
				t.Errorf("the contract has the parties %v again", parties)
			}
			if _, err := a.servedReceipt(paid); err != nil {
				t.Error("the receipt of A and B's own transaction:", err)
			}
			if _, err := a.servedStorage(c.contracts[2], common.Hash{}, a.Block()); err != nil {
				t.Error("a contract that never had D as a party:", err)
			}
			if hasNotice { // the operator's way out works
				c.answer(a, a.Ledger.Registry.Unanswered()[0].Address(), false)
				c.until("the group goes on", func() bool { c.commit(a); return a.KnowsAllContracts() })
				c.wantReceipt(paid, "", a, b)
				c.wantNoAlarm(a)
			}
		})
	}
}

// The call names the noticed contract as its sender, and the callee looks at its caller. Nobody cheats.
func TestCallFromANoticedContractIsRefused(t *testing.T) {
	t.Parallel()
	c, _, _, d := finalBoxes(t)
	_, reader := c.private(d, 0, nil, creationOf(vm.CALLER, vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN), "A")
	c.commit(c.all()...)
	change := c.removedFrom(c.contracts[1], false)
	block := c.commit(c.all()...)
	c.wantKeptThroughApproval(change, fmt.Sprintf(`[{"from":"%v","to":"%v"},"0x%x"]`, c.contracts[1], reader, block))
}

// deliverToPresentKey is deliver without the payloads for a party's former keys.
func (c *consortium) deliverToPresentKey(party string, senders ...string) {
	var former []string
	c.edit(party, func(m *fakeManager) { former, m.former = m.former, nil })
	for _, sender := range senders {
		c.deliver(sender, party)
	}
	c.edit(party, func(m *fakeManager) { m.former = former }, c.nodes[party])
}

// As TestGroupURLRefusesWhileANoticeTakesItsChainID, on a node that has had the group's chain id with a former key too. Nobody cheats.
func TestGroupURLOfAReturnedKeyRefusesWhileANoticeTakesItsChainID(t *testing.T) {
	t.Parallel()
	for _, asksBefore := range []bool{false, true} {
		t.Run(fmt.Sprint("the URL was used before the return: ", asksBefore), func(t *testing.T) {
			t.Parallel()
			c, g, contract, _, _ := returnWithANewKey(t, "N", asksBefore)
			a, b, n := c.nodes["A"], c.nodes["B"], c.nodes["N"]
			c.edit("N", hasLeft, a, b)
			c.change(map[string]*Node{"A": a, "B": b}, "A", removing("N", contract))
			c.edit("N", func(m *fakeManager) { m.hasLeft = false }, a, b, n)
			c.commit(n)
			c.deliverToPresentKey("N", "A", "B")
			if err := n.CheckNoNotice(t.Context(), []string{"A", "B", "N"}); err == nil || c.groupAt(a, ab).Path() != g.Path() {
				t.Fatal("the scene is wrong")
			}
			signed, _ := c.signWith(g.ChainID, g.FirstNonce+2, &contract, []byte{7})
			c.relay(a, signed, ab)
			block := c.commit(c.all()...)
			for _, q := range questionsAboutGroup(c, block) {
				c.wantAnswerOfA("N", g.Path(), q[0], q[1], q[2])
			}
		})
	}
}

// A contract of A, B, C and D loses C, whose key has left, and then D. C's node returns with the key N. D, who is no party of the
// group of A, B and N, then sends a false notice for the first group.
func TestRemovedPartyCannotCloseTheURLOfAReturnedKeyWithANotice(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, "A", "B", "C", "D", "N").upgrade(), 0)
	a, b, d := c.nodes["A"], c.nodes["B"], c.nodes["D"]
	c.takeAway("N")
	_, contract := c.private(a, 0, nil, box, allParties...)
	c.commit(c.all()...)
	path := c.groupAt(a, allParties).Path()
	c.takeAway("C")
	c.edit("C", hasLeft, a, b, d)
	c.change(c.nodes, "A", removing("C", contract))
	c.edit("D", hasLeft, a, b)
	c.change(map[string]*Node{"A": a, "B": b}, "A", removing("D", contract))
	c.continueCAs("N")
	n := c.nodes["N"]
	OpenPort(t, n, c.geth, path)("eth_blockNumber", "[]")
	c.change(map[string]*Node{"A": a, "B": b, "N": n}, "A", adding("N", contract))
	c.set(a, 0, contract, 0, 42, "A", "B", "N")
	c.edit("D", func(m *fakeManager) { m.hasLeft = false }, a, b, d, n)
	c.commit(c.all()...)
	questions := [][2]string{{"eth_blockNumber", "[]"}, {"eth_call", fmt.Sprintf(`[{"to":"%v"},"latest"]`, contract)}}
	for _, q := range questions {
		if answer := OpenPort(t, n, c.geth, path)(q[0], q[1]); !answer.Get("result").Exists() || c.groupAt(n, []string{"A", "B", "N"}).Path() != path {
			t.Fatal("the scene is wrong:", answer.Raw)
		}
	}

	p := &wire.Proposal{Contracts: []common.Address{common.MaxAddress}, Before: allParties, IsTagged: true, Group: wire.PartiesHash(allParties)}
	for _, party := range abc {
		p.Leave = append(p.Leave, wire.Departure{Party: party, Absent: true})
	}
	c.edit("D", func(m *fakeManager) { m.payloads = map[string]*tm.Payload{} }) // so that N gets no text but that of the false notice
	name, _ := statedb.Attach(c.Context(), d.Manager, allParties, p.Encode())
	m := removal(d, allParties, abc, []string{"D"}, name)
	m.Decision.Change = wire.DecodeProposal(p.Encode(), nil).ID(m.Decision.Proposal)
	c.signedBy(m, "D")
	c.deliver("D", "N")
	c.commit(c.all()...)
	for _, party := range []string{"A", "N"} {
		for _, q := range questions {
			if answer := OpenPort(t, c.nodes[party], c.geth, path)(q[0], q[1]); !answer.Get("result").Exists() {
				t.Errorf("%s at %s: %s", q[0], party, answer.Raw)
			}
		}
	}
}
