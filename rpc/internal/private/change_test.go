package private

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func adding(party string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Add: []string{party}}
}

func removing(party string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Remove: []string{party}}
}

func replacing(party, successor string, contracts ...common.Address) wire.ChangeRequest {
	return wire.ChangeRequest{Contracts: contracts, Replace: map[string]string{party: successor}}
}

func hasLeft(m *fakeManager) { m.hasLeft = true }

func (n *network) nodes(parties ...string) map[string]*Node {
	nodes := map[string]*Node{}
	for _, party := range parties {
		nodes[party] = n.running(party)
	}
	return nodes
}

func (n *network) propose(x *Node, request wire.ChangeRequest) (common.Address, *changes.Plan) {
	n.Helper()
	plan, err := x.PlanChange(n.Context(), request)
	if err != nil {
		n.Fatal(err)
	}
	_, address := n.private(x, 0, nil, plan.Data)
	return address, plan
}

func (n *network) changeAt(x *Node, address common.Address) changes.PartyChange {
	n.Helper()
	all, err := x.PartyChanges()
	if err != nil {
		n.Fatal(err)
	}
	for _, change := range all {
		if change.Address == address {
			return change
		}
	}
	return changes.PartyChange{}
}

// change has a party propose a change and all other voters approve it, and waits until it is done on all of them.
func (n *network) change(nodes map[string]*Node, proposer string, request wire.ChangeRequest) {
	n.Helper()
	all := slices.Collect(maps.Values(nodes))
	address, plan := n.propose(nodes[proposer], request)
	n.commit(all...)
	for _, voter := range wire.Without(plan.Voters, proposer) {
		// After a restore, a node may first have to withdraw a vote that it could have cast on the lost chain.
		n.until("the proposal has run on "+voter, func() bool { return nodes[voter].ProposalAt(&address) != nil })
		n.vote(nodes[voter], 0, address, statedb.ExtensionVote(true))
	}
	n.commit(all...)
	for _, voter := range plan.Voters {
		x := nodes[voter]
		n.until("the change is done on "+voter, func() bool { return n.changeAt(x, address).State == ledger.ChangeDone && n.isComplete(x) })
	}
}

func (n *network) wantContract(x *Node, address common.Address, state string, parties ...string) {
	n.Helper()
	contracts, err := x.Contracts(n.Context(), changes.Page{})
	i := slices.IndexFunc(contracts, func(c changes.ContractInfo) bool { return c.Address == address })
	if err != nil || i < 0 || contracts[i].State != state || !slices.Equal(contracts[i].Parties, parties) {
		n.Errorf("got %+v and %v, want %v to be %s with %v", contracts, err, address, state, parties)
	}
}

func TestMemberMustApproveItsRemoval(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	nodes := n.nodes("A", "B", "C")
	a, b, c := nodes["A"], nodes["B"], nodes["C"]
	_, first := n.private(a, 0, nil, box, abc...)
	_, second := n.private(a, 0, nil, box, abc...)
	n.commit(a, b, c)
	n.set(a, 0, first, 1, 11, abc...)
	address, _ := n.propose(a, removing("C", first, second))
	n.commit(a, b, c)
	n.vote(b, 1, address, statedb.ExtensionVote(true))
	n.commit(a, b, c)
	if change := n.changeAt(a, address); change.State != ledger.ChangeOpen || !slices.Equal(change.Missing, []string{"C"}) {
		t.Fatalf("%+v", change)
	}
	if plan, err := b.PlanChange(t.Context(), removing("C", second, first)); err != nil || plan.Open == nil || *plan.Open != address {
		t.Errorf("the open proposal is not found: %+v %v", plan, err)
	}
	n.vote(c, 2, address, statedb.ExtensionVote(true))
	n.commit(a, b, c)
	n.set(a, 0, first, 1, 12, "B")
	n.set(b, 1, second, 1, 22, "A")
	block := n.commit(a, b, c)
	n.wantValue(first, 1, 12, a, b)
	n.wantValue(second, 1, 22, a, b)
	n.wantContract(a, first, changes.ContractActive, "A", "B")

	n.wantContract(c, first, changes.ContractLeft, "A", "B")
	result, err := c.Call(t.Context(), &wire.Transaction{To: &first, Data: word(1), Gas: 1e6}, block)
	if err != nil || !bytes.Equal(result.Return, word(11)) {
		t.Errorf("C does not keep its state: %+v %v", result, err)
	}
	_, err = c.deliverNow(t.Context(), &wire.Transaction{To: &first}, "", ab)
	n.wantError(err, "no longer a party")

	// C comes back, and loses the slots that were cleared meanwhile.
	n.set(a, 0, first, 1, 0, "B")
	n.set(a, 0, first, 2, 5, "B")
	n.change(nodes, "B", adding("C", first, second))
	n.wantValue(first, 1, 0, c)
	n.wantValue(first, 2, 5, c)
	n.wantContract(c, first, changes.ContractActive, abc...)
	n.agree(first, a, b, c)
	n.agree(second, a, b, c)
}

func TestMemberCannotBeDeclaredAbsent(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b := n.running("A"), n.running("B")
	_, contract := n.private(a, 0, nil, box, abc...)
	n.commit(a, b)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: abc, Leave: []wire.Departure{{Party: "C", Absent: true}}}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: abc})
	n.commit(a, b)
	_, err := b.deliverNow(t.Context(), &wire.Transaction{To: &address, Data: statedb.ExtensionVote(true)}, "", nil)
	n.wantError(err, "removes C without its approval")
}

func TestSignedProposalIsCheckedLikeAnyOther(t *testing.T) {
	t.Parallel()
	n, a, _, _, contract := contractOfAAndB(t, wire.Version2)
	n.edit("B", hasLeft, a)
	plan, err := a.PlanChange(t.Context(), removing("B", contract))
	if err != nil {
		t.Fatal(err)
	}
	n.edit("B", func(m *fakeManager) { m.hasLeft = false }, a)
	raw, _ := n.signFor(ab, n.founded(ab).FirstNonce, nil, plan.Data)
	_, err = a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), Signed: raw}, "", ab)
	n.wantError(err, "without its approval")
	stored := types.MustSignNewTx(n.keys[0], types.HomesteadSigner{}, &types.LegacyTx{Data: make([]byte, 64), Gas: 1e6})
	n.wantError(a.DeliverStored(t.Context(), stored, &wire.Transaction{Data: plan.Data}, "", ab), "without its approval")

	unknown := n.account(1)
	_, err = a.deliverNow(t.Context(), &wire.Transaction{From: n.account(0), To: &unknown, Data: statedb.ExtensionVote(true), Message: true}, "", ab)
	n.wantError(err, "no party change")
	if !a.DecidesOnParties(&wire.Transaction{Data: plan.Data}) || a.DecidesOnParties(&wire.Transaction{To: &contract, Data: statedb.ExtensionVote(true)}) {
		t.Error("only proposals, and transactions to them, decide on parties")
	}
}

func TestPartiesObjectToBeingRemovedAsAbsent(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	nodes := n.nodes("B", "C")
	a, b, c := n.running("A"), nodes["B"], nodes["C"]
	_, contract := n.private(a, 0, nil, box, abc...)
	p := &wire.Proposal{Contracts: []common.Address{contract}, Before: abc, Leave: []wire.Departure{{Party: "B", Successor: "", Absent: true}, {Party: "C", Successor: "", Absent: true}}}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: abc})
	n.commit(a, b, c)
	n.wantContract(b, contract, changes.ContractLeft, "A")
	objection := n.vote(b, 1, address, statedb.ExtensionVote(false))
	n.commit(a, b, c)
	n.wantReceipt(objection, "", a, b, c)
	n.wantContract(a, contract, changes.ContractActive, "A")
	n.edit("A", hasLeft, b, c)
	n.change(nodes, "B", removing("A", contract))
	n.set(c, 2, contract, 1, 11, "B")
	n.commit(b, c)
	n.wantValue(contract, 1, 11, b, c)
}

func TestDepartedPartiesAreRemovedAndReplaced(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C", "D")
	nodes := n.nodes("A", "D")
	a, d := nodes["A"], nodes["D"]
	_, contract := n.private(a, 0, nil, box, abc...)
	n.commit(a)
	n.set(a, 0, contract, 1, 11, abc...)
	// An extension of version 1 that can never end must not be in the way.
	n.force(a, 0, wire.Transaction{Data: wire.ExtensionRequest(contract, "D", n.account(3)), Parties: []string{"A", "B", "C", "D"}, Version: wire.Version1})
	n.commit(a)
	n.edit("B", hasLeft)
	n.edit("C", hasLeft, a, d)
	n.wantContract(a, contract, changes.ContractBlocked, abc...)
	_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract}, "", abc)
	n.wantError(err, "remove or replace")
	_, err = a.PlanChange(t.Context(), removing("B", contract))
	n.wantError(err, "C cannot approve")

	request := replacing("C", "D", contract)
	request.Remove = []string{"B"}
	n.change(nodes, "A", request)
	n.set(d, 3, contract, 2, 22, "A")
	n.commit(a, d)
	n.wantValue(contract, 1, 11, a, d)
	n.wantValue(contract, 2, 22, a, d)
	n.wantContract(d, contract, changes.ContractActive, "A", "D")

	// B becomes a member again, fetches its payloads, and learns that it was removed.
	n.edit("B", func(m *fakeManager) { m.hasLeft = false })
	n.deliver("A", "B")
	n.deliver("D", "B")
	b := n.running("B")
	n.commit(b)
	n.wantContract(b, contract, changes.ContractLeft, "A", "D")
	n.wantValue(contract, 2, 0, b)

	// A loses all that it had, and gets only what D has.
	n.edit("A", func(m *fakeManager) { m.payloads = maps.Clone(n.managers["D"].payloads) })
	rebuilt := n.running("A")
	n.commit(rebuilt, d)
	n.wantValue(contract, 1, 11, rebuilt)
	n.agree(contract, rebuilt, d)
}

func TestLastPartyRemovesDepartedPartyAlone(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	a := n.running("A")
	_, contract := n.private(a, 0, nil, box, "B")
	n.commit(a)
	n.edit("B", hasLeft)
	n.propose(a, removing("B", contract))
	n.commit(a)
	n.wantContract(a, contract, changes.ContractActive, "A")
	_, err := a.PlanChange(t.Context(), removing("A", contract))
	n.wantError(err, "at least one party has to remain")
}

func TestOnlyPartyHandsContractToSuccessor(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	nodes := n.nodes("A", "B")
	_, contract := n.private(nodes["A"], 0, nil, box)
	n.commit(nodes["A"])
	n.set(nodes["A"], 0, contract, 1, 11)
	n.change(nodes, "A", replacing("A", "B", contract))
	n.wantValue(contract, 1, 11, nodes["B"])
	n.wantContract(nodes["A"], contract, changes.ContractLeft, "B")
}

func TestMandatoryPartyCanOnlyBeReplaced(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	nodes := n.nodes("A", "B", "C")
	a, b, c := nodes["A"], nodes["B"], nodes["C"]
	_, err := a.deliverNow(t.Context(), &wire.Transaction{Data: box, Mandatory: []string{"C"}}, "", ab)
	n.wantError(err, "must be parties")
	_, contract := n.force(a, 0, wire.Transaction{Data: factory, Parties: ab, Mandatory: []string{"B"}})
	n.force(a, 0, wire.Transaction{To: &contract, Parties: ab})
	n.commit(a, b)
	child := childOf(contract)
	_, err = a.PlanChange(t.Context(), removing("B", child))
	n.wantError(err, "B is a mandatory party")
	p := &wire.Proposal{Contracts: []common.Address{child}, Before: ab, Leave: []wire.Departure{{Party: "B", Absent: true}}}
	_, address := n.force(a, 0, wire.Transaction{Data: p.Encode(), Parties: ab})
	n.commit(a, b)
	if state := n.changeAt(a, address).State; state != ledger.ChangeVoid {
		t.Errorf("the removal is %s", state)
	}
	n.change(nodes, "A", replacing("B", "C", contract, child))
	if mandatory := c.Mandatory(child); !slices.Equal(mandatory, []string{"C"}) {
		t.Error(mandatory)
	}
	n.agree(contract, a, c)
}

func TestOvertakenChangeIsVoidForAllVoters(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B", "C")
	a, b, c := n.running("A"), n.running("B"), n.running("C")
	_, first := n.private(a, 0, nil, box)
	_, second := n.private(a, 0, nil, box)
	n.commit(a)
	winner, _ := n.propose(a, adding("B", first))
	loser, _ := n.propose(a, adding("C", first, second))
	n.commit(a, b, c)
	n.vote(b, 1, winner, statedb.ExtensionVote(true))
	n.vote(c, 1, loser, statedb.ExtensionVote(true))
	n.commit(a, b, c)
	n.until("B has the contract", n.has(b, first))
	n.until("C knows the outcome", func() bool { return n.changeAt(c, loser).State == ledger.ChangeVoid })
	n.wantContract(a, second, changes.ContractActive, "A")
	if c.IsPrivate(first) || c.IsPrivate(second) {
		t.Error("C has got a contract")
	}
}

func TestChangeWarnsOfLinkedContractsAndKeepsThePast(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "A", "B")
	nodes := n.nodes("A", "B")
	a, b := nodes["A"], nodes["B"]
	_, implementation := n.private(a, 0, nil, box)
	_, proxy := n.private(a, 0, nil, forwarder(vm.DELEGATECALL, implementation))
	n.private(a, 0, nil, box)
	n.commit(a)
	n.set(a, 0, proxy, 1, 11)
	past := n.commit(a)
	for want, contracts := range map[string][]common.Address{
		"no longer call it": {proxy}, "no longer change it": {implementation}, "": {proxy, implementation},
	} {
		plan, err := a.PlanChange(t.Context(), adding("B", contracts...))
		if err != nil {
			t.Fatal(err)
		}
		w := plan.Warnings
		if want == "" && len(w) > 0 || want != "" && (len(w) != 1 || w[0].Contract != proxy || !strings.Contains(w[0].Message, want)) {
			t.Errorf("got %+v, want %q", w, want)
		}
	}
	n.change(nodes, "A", adding("B", proxy))
	if b.IsPrivate(implementation) {
		t.Error("B has got more than was asked")
	}
	result, err := a.Call(t.Context(), &wire.Transaction{To: &proxy, Data: word(1), Gas: 1e6}, past)
	if err != nil || !bytes.Equal(result.Return, word(11)) {
		t.Errorf("%+v %v", result, err)
	}
}

func TestHandoverEndsWhenSilentWitnessLeaves(t *testing.T) {
	t.Parallel()
	n, a, b, c, contract := contractOfAAndB(t, wire.Version3)
	address, _ := n.propose(a, adding("C", contract))
	n.commit(a, b, c)
	n.vote(b, 1, address, statedb.ExtensionVote(true))
	n.vote(c, 2, address, statedb.ExtensionVote(true))
	n.edit("B", func(m *fakeManager) { m.withheld = []string{"A", "C"} })
	n.commit(a, b, c)
	n.until("A has sent the state", func() bool {
		found, err := c.Manager.Payloads(t.Context(), [][]byte{tm.NameOf("A", (&statedb.Handover{Address: address}).Label(0))})
		return err == nil && found[0] != nil
	})
	n.commit(c)
	n.commit(c) // C has read the arrivals
	if state := n.changeAt(c, address).State; state != ledger.ChangeApproved {
		t.Fatalf("the change is %s without the statement of B", state)
	}
	n.edit("B", hasLeft)
	n.until("C has the contract", func() bool { return c.IsPrivate(contract) })
}

func TestHandoverOfVersion1SurvivesItsProposer(t *testing.T) {
	t.Parallel()
	n, a, b, c, contract := contractOfAAndB(t, wire.Version1)
	n.set(a, 0, contract, 1, 11, "B")
	extension := n.ask(a, 0, contract, "C", 2)
	n.commit(a, b, c)
	n.vote(b, 1, extension, statedb.ExtensionVote(true))
	n.vote(c, 2, extension, statedb.ExtensionVote(true))
	n.edit("A", func(m *fakeManager) { m.withheld, m.hasLeft = []string{"C"}, true }, b, c)
	n.commit(b, c)
	// The block of the handover may run once more, and the contract is gone meanwhile.
	n.until("C has the contract's state", func() bool {
		value, _ := c.servedStorage(contract, common.BytesToHash(word(1)), c.Block())
		return value == common.BytesToHash(word(11))
	})
}

func TestCallAtOldPrivateURLNamesTheNewOne(t *testing.T) {
	t.Parallel()
	n, a, b, c, contract := contractOfAAndB(t, wire.Version3)
	nodes := map[string]*Node{"A": a, "B": b, "C": c}
	call := func() error {
		_, err := a.deliverNow(t.Context(), &wire.Transaction{To: &contract, GroupChain: true}, "", []string{"B"})
		return err
	}
	n.change(nodes, "A", adding("C", contract))
	n.wantError(call(), "is private to A, B and C: their group has the URL "+n.founded(ab).Path()+", or use this node's private URL /private/B,C")
	n.change(nodes, "A", wire.ChangeRequest{Contracts: []common.Address{contract}, Remove: []string{"B", "C"}})
	n.wantError(call(), "is private to A: ", "use this node's private URL /private/A")
}
