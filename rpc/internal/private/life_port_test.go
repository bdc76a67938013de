package private

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Parties write to their contracts, leave them, are removed unasked and return, and in most lives C's node gets a new key. Then some
// nodes are restored with a part of their payloads, or run a damaged one. Whatever a node has answered at one of its URLs, it later
// answers the same or refuses.
func TestPortKeepsItsAnswers(t *testing.T) {
	t.Parallel()
	for offset := range lifeCount() {
		t.Run(fmt.Sprint("SEED=", seed()+offset), func(t *testing.T) {
			t.Parallel()
			l := newPortLife(t, seed()+offset)
			renewal := l.IntN(9)
			for round := range 7 {
				if l.round(); round == renewal {
					l.renewKey()
				}
			}

			l.losePayloads(oneOf(l.consortium, l.parties))
			l.losePayloads(oneOf(l.consortium, l.parties[2:])) // they leave most often
			l.damagePayload(oneOf(l.consortium, l.parties))
			t.Log(len(l.memory.answers), "answers;", l.counts)
		})
	}
}

type portLife struct {
	*indexer
	blocks    []*types.Block // that have calls
	parties   []string       // the nodes' present keys
	partiesOf map[common.Address][]string
	noticed   string // the party that has an open notice, if any
}

func newPortLife(t *testing.T, seed uint64) *portLife {
	l := &portLife{indexer: newIndexer(newNetwork(t, allParties...).withRepeats(), seed), parties: allParties}
	l.partiesOf, l.oneIn = map[common.Address][]string{}, 2
	l.awaitTagsOnly(l.all()...)
	l.publicBox = crypto.CreateAddress(l.account(1), 0)
	l.public(1, nil, creationOf(vm.PUSH0, vm.PUSH0, vm.LOG0))
	for range 1 + l.IntN(2) {
		parties := oneOf(l.consortium, [][]string{ab, abc, abc, abd, abd})
		_, contract := l.private(l.nodes["A"], 0, nil, box, parties...)
		l.contracts, l.partiesOf[contract] = append(l.contracts, contract), parties
	}
	l.commit(l.all()...)
	return l
}

// anyContract returns a contract, its parties, and one of them.
func (l *portLife) anyContract() (contract common.Address, parties []string, party string) {
	contract = oneOf(l.consortium, l.contracts)
	return contract, l.partiesOf[contract], oneOf(l.consortium, l.partiesOf[contract])
}

func (l *portLife) round() {
	l.sendAndAsk()
	if party := oneOf(l.consortium, l.parties); l.IntN(3) == 0 {
		l.backUp(party)
		l.commit(l.all()...)
	}
	if l.IntN(2) == 0 || !l.removeUnasked() {
		l.changeParties()
	}
}

func (l *portLife) sendAndAsk() {
	first := l.commit(l.all()...)
	hasSigned := false
	for range 1 + l.IntN(3) {
		contract, parties, party := l.anyContract()
		x, data := l.nodes[party], write(0, 1+l.Uint64N(1000))
		switch action := l.IntN(12); {
		case party == l.noticed: // its node may refuse to send
		case action < 2 && !hasSigned:
			raw, hash := l.signWith(l.groupAt(x, parties).ChainID, l.nextNonce(x, parties), &contract, data)
			l.aliases[l.relay(x, raw, parties)], hasSigned = hash, true
		case action < 4:
			tx := l.stored(party, &contract, data)
			if action == 3 { // otherwise the call is not announced, and fails
				if err := x.DeliverStored(l.Context(), tx, &wire.Transaction{Data: data}, "", parties); err != nil {
					l.Fatal(err)
				}
			}
			l.publish(tx)
		case action < 5:
			l.public(1, &l.publicBox, nil)
		case action < 7 && wire.IsSubset(parties, l.partiesOf[l.contracts[0]]):
			l.private(x, 0, nil, summing(l.contracts[0], contract, 1), parties...)
		default:
			l.private(x, 0, &contract, data, parties...)
		}
	}
	blocks := l.blocksFrom(first+1, l.commit(l.all()...))
	l.blocks = append(l.blocks, blocks...)
	for _, party := range l.parties {
		l.ask(party, party != l.noticed, blocks...)
	}
}

// removeUnasked has the others remove a party that they deny, and go on until it approves its notice. It reports whether they could.
func (l *portLife) removeUnasked() bool {
	contract, parties, proposer := l.anyContract()
	absent := oneOf(l.consortium, parties)
	if absent == proposer {
		return false
	}
	others := wire.Without(l.all(), l.nodes[absent])
	request := removing(absent, contract)
	request.KeepChainID = l.anyChoice()
	l.edit(absent, hasLeft, others...)
	_, err := l.nodes[proposer].PlanChange(l.Context(), request)
	if err == nil {
		l.carryOut(proposer, request)
	}
	if l.edit(absent, isAllowed, l.all()...); err != nil {
		return false
	}
	l.deliverToPresentKey(absent, parties...) // finality-limits.md states that a node without the notice's text can give other answers
	l.untilRead(absent)
	l.Log(absent, "has a notice")
	l.noticed = absent
	if l.sendAndAsk(); l.IntN(3) == 0 {
		l.rebuild(absent)
	}
	l.sendAndAsk()
	x := l.nodes[absent]
	open := x.Ledger.Registry.Unanswered()
	l.answer(x, open[len(open)-1].Address(), true) // the others are for a former key
	l.untilFree(x)
	l.wantNoIncident(x)
	l.noticed = ""
	l.ask(absent, true, l.blocks[max(0, len(l.blocks)-6):]...)
	l.counts["notices"]++
	return true
}

// anyChoice returns whether a chain id goes with its contract, or nil for the default.
func (l *portLife) anyChoice() *bool {
	yes, no := true, false
	return oneOf(l.consortium, []*bool{nil, nil, &yes, &no})
}

// changeParties has up to two parties leave a contract or join it.
func (l *portLife) changeParties() {
	contract, parties, proposer := l.anyContract()
	request := wire.ChangeRequest{Contracts: []common.Address{contract}, KeepChainID: l.anyChoice()}
	for _, party := range wire.Union([]string{oneOf(l.consortium, l.parties), oneOf(l.consortium, l.parties[2:])}) {
		if !slices.Contains(parties, party) {
			request.Add = append(request.Add, party)
		} else if party != proposer {
			request.Remove = append(request.Remove, party)
		}
	}
	if slices.Contains(request.Add, "N") { // the other parties of its former key's copy have to be asked; see 77 in finality-limits.md
		outdated, _ := l.nodes["N"].WritableParties(contract)
		request.Add = wire.Union(request.Add, wire.Without(wire.Without(outdated, "C"), parties...))
	}
	if _, err := l.nodes[proposer].PlanChange(l.Context(), request); err == nil {
		l.carryOut(proposer, request)
	}
}

func (l *portLife) carryOut(proposer string, request wire.ChangeRequest) {
	text, _ := json.Marshal(request)
	l.Logf("after block %d, with %q, %s proposes %s", l.nodes[proposer].Block(), l.partiesOf[request.Contracts[0]], proposer, text)
	l.change(l.nodes, proposer, request)
	for _, contract := range request.Contracts {
		parties := wire.Union(l.partiesOf[contract], request.Add, slices.Collect(maps.Values(request.Replace)))
		l.partiesOf[contract] = wire.Without(parties, slices.Concat(request.Remove, slices.Collect(maps.Keys(request.Replace)))...)
	}
	l.commit(l.all()...)
}

// renewKey gives C's node the key N. The others remove the old key from some contracts while the node is away, and it gets no notice
// of that. The remaining contracts get the new key in its place.
func (l *portLife) renewKey() {
	l.takeAway("C")
	l.edit("C", hasLeft, l.all()...)
	for _, contract := range l.contracts {
		if others := wire.Without(l.partiesOf[contract], "C"); len(others) > 0 && len(others) < len(l.partiesOf[contract]) && l.IntN(2) == 0 {
			l.carryOut(oneOf(l.consortium, others), removing("C", contract))
		}
	}
	l.giveNewKey("C", "N")
	l.parties, l.everHad["N"] = []string{"A", "B", "N", "D"}, l.everHad["C"]
	l.startWith("N", l.stores["C"])
	l.Log("after block", l.commit(l.all()...), "C has the key N")
	for _, contract := range l.contracts {
		if parties := l.partiesOf[contract]; slices.Contains(parties, "C") {
			proposer := oneOf(l.consortium, parties)
			l.carryOut(strings.Replace(proposer, "C", "N", 1), replacing("C", "N", contract))
		}
	}
	l.counts["new keys"]++
}

// losePayloads restores a node, which first gets its newest payloads back, then some of the older ones, and then all.
func (l *portLife) losePayloads(party string) {
	l.ask(party, true, l.blocks...)
	var arrivals [][]byte
	l.edit(party, func(m *fakeManager) { arrivals = slices.Clone(m.arrivals) })
	l.Log("restoring", party)
	l.restore(party)
	newest := l.IntN(len(arrivals) + 1)
	for _, share := range []int{0, 7, 10} {
		l.edit(party, func(m *fakeManager) {
			part := &fakeManager{payloads: map[string]*tm.Payload{}}
			for i, hash := range arrivals {
				if payload := l.everHad[party][string(hash)]; payload != nil && (i >= newest || l.IntN(10) < share) {
					part.payloads[string(hash)] = payload
				}
			}
			part.offerTo(m)
		})
		l.untilRead(party)
		if share == 10 {
			l.untilFree(l.nodes[party])
		}
		l.ask(party, share == 10, l.blocks...)
	}
}

// damagePayload changes a write in a node's store, so that the guard stops its group in a rebuild.
func (l *portLife) damagePayload(party string) {
	l.ask(party, true, l.blocks...)
	l.edit(party, func(m *fakeManager) {
		writes := slices.DeleteFunc(slices.Sorted(maps.Keys(m.payloads)), func(hash string) bool {
			t := wire.Decode(m.payloads[hash].Payload)
			return t == nil || t.To == nil || !slices.Contains(l.contracts, *t.To) || len(t.Data) != len(write(0, 0))
		})
		if len(writes) > 0 {
			hash := oneOf(l.consortium, writes)
			damaged, t := *m.payloads[hash], wire.Decode(m.payloads[hash].Payload)
			t.Data = write(1, 1)
			damaged.Payload, _ = t.Encode()
			m.payloads[hash], m.isCutOff = &damaged, true
			l.counts["damaged"]++
		}
	})
	l.rebuild(party)
	l.untilRead(party)
	l.ask(party, false, l.blocks...)
}
