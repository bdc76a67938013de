package private

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The model of finality: D cheats, and all nodes miss payloads, lose their stores and return to backups. Every answer that the gate
// gives on an honest node is recorded. None may change, and the parties of a transaction must give the same.

var (
	honestParties = []string{"A", "B", "C"}
	allParties    = []string{"A", "B", "C", "D"}
	modelGroups   = [][]string{{"A", "B", "C", "D"}, {"A", "B", "D"}, {"A", "B"}, {"C", "D"}}
)

type consortium struct {
	*network
	*rand.Rand
	nodes     map[string]*Node
	stops     map[string]func()
	stores    map[string]string
	backups   map[string]backup
	everHad   map[string]map[string]*tm.Payload // payloads that a party has lost
	contracts []common.Address
	markers   []*types.Transaction
	answers   map[string]string
	askedAt   map[string]uint64 // the latest block when a question was first answered
	changed   []string          // answers that differ from an earlier one
	counts    map[string]int
}

type backup struct {
	store    string
	payloads map[string]*tm.Payload
	digests  []tm.Digest
}

func newConsortium(n *network, seed uint64) *consortium {
	c := &consortium{
		network: n, Rand: rand.New(rand.NewPCG(seed, 0)), nodes: map[string]*Node{}, stops: map[string]func(){}, stores: map[string]string{},
		backups: map[string]backup{}, everHad: map[string]map[string]*tm.Payload{}, answers: map[string]string{},
		askedAt: map[string]uint64{}, counts: map[string]int{},
	}
	for party := range n.managers {
		c.everHad[party] = map[string]*tm.Payload{}
		c.startWith(party, n.TempDir())
	}
	n.commit(c.all()...)
	return c
}

func (c *consortium) all() []*Node { return slices.Collect(maps.Values(c.nodes)) }

func (c *consortium) startWith(party, store string) {
	c.nodes[party], c.stores[party] = c.node(party, store), store
	c.stops[party] = c.start(c.nodes[party])
}

func (c *consortium) copyOf(store string) string {
	folder := c.TempDir()
	for _, suffix := range []string{"", statedb.JournalSuffix} {
		if err := os.CopyFS(folder+suffix, os.DirFS(store+suffix)); err != nil {
			c.Fatal(err)
		}
	}
	return folder
}

func (c *consortium) backUp(party string) {
	c.stops[party]()
	c.edit(party, func(m *fakeManager) {
		c.backups[party] = backup{c.copyOf(c.stores[party]), maps.Clone(m.payloads), slices.Clone(m.digests)}
	})
	c.startWith(party, c.stores[party])
}

// restore returns to the party's backup. Without one, the party has only its key.
func (c *consortium) restore(party string) *Node {
	c.stops[party]()
	c.edit(party, func(m *fakeManager) {
		maps.Copy(c.everHad[party], m.payloads)
		m.payloads = map[string]*tm.Payload{}
		maps.Copy(m.payloads, c.backups[party].payloads)
	})
	if store := c.backups[party].store; store != "" {
		c.startWith(party, c.copyOf(store))
	} else {
		c.startWith(party, c.TempDir())
	}
	return c.nodes[party]
}

// rebuild starts a party without its private state, as a repair does.
func (c *consortium) rebuild(party string) *Node {
	c.stops[party]()
	if err := os.RemoveAll(c.stores[party]); err != nil {
		c.Fatal(err)
	}
	c.startWith(party, c.stores[party])
	return c.nodes[party]
}

// withholding runs a function while a party's payloads do not reach some others.
func (n *network) withholding(party string, from []string, do func()) {
	n.edit(party, func(m *fakeManager) { m.withheld = from })
	defer n.edit(party, func(m *fakeManager) { m.withheld = nil })
	do()
}

func oneOf[T any](c *consortium, list []T) T { return list[c.IntN(len(list))] }

// try sends a transaction unless the node refuses, and lets some parties miss it.
func (c *consortium) try(sender string, to *common.Address, data []byte, parties []string) {
	missed := slices.DeleteFunc(wire.Without(allParties, sender), func(string) bool { return c.IntN(8) > 0 })
	if sender == "D" && c.IntN(3) == 0 {
		missed = honestParties
	}
	t := &wire.Transaction{From: c.account(0), Nonce: c.nonces[c.account(0)], To: to, Data: data, Gas: 5_000_000}
	c.withholding(sender, missed, func() {
		if marker, err := c.nodes[sender].deliverNow(c.Context(), t, "", parties); err == nil {
			c.markers = append(c.markers, c.public(0, &wire.MarkerAddress, marker))
			c.counts["sent"]++
		}
	})
}

// summing returns creation code that adds a number to the slot 0 of one box, and writes the sum into another.
func summing(from, to common.Address, number uint64) []byte {
	code := program.New().Call(nil, from, 0, 0, 32, 32, 32).Push(32).Op(vm.MLOAD).Push(number).Op(vm.ADD).Push(32).Op(vm.MSTORE)
	return code.Call(nil, to, 0, 0, 64, 0, 0).Bytes()
}

// plant publishes a marker without a tag, whose payload only D has.
func (c *consortium) plant(contract common.Address, parties []string) (marker common.Hash) {
	c.withholding("D", honestParties, func() {
		marker, _ = c.force(c.nodes["D"], 1, wire.Transaction{Data: summing(contract, contract, 666), Parties: parties, Version: wire.Version2})
	})
	return marker
}

func (c *consortium) step() {
	party, contract := oneOf(c, allParties), oneOf(c, c.contracts)
	x := c.nodes[party]
	c.wait(x, 0)
	parties, _ := x.WritableParties(contract)
	switch action := c.IntN(100); {
	case action < 40 && parties != nil:
		c.try(party, nil, summing(oneOf(c, []common.Address{contract, c.contracts[0]}), contract, c.Uint64N(100)), parties)
	case action < 44 && slices.Contains(parties, "D"):
		c.plant(contract, parties)
	case action < 47 && len(c.markers) > 0: // repeats a marker, from its own account or another
		c.public(c.IntN(2), &wire.MarkerAddress, oneOf(c, c.markers).Data())
	case action < 51 && parties != nil:
		request := wire.ChangeRequest{Contracts: []common.Address{contract}, Add: []string{oneOf(c, allParties)}}
		if slices.Contains(parties, request.Add[0]) {
			request.Add, request.Remove = nil, request.Add
		}
		if plan, err := x.PlanChange(c.Context(), request); err == nil && len(parties)-len(request.Remove) > 1 {
			c.try(party, nil, plan.Data, nil)
		}
	case action < 58:
		c.approveChanges()
	case action < 68:
		c.voteToVoid()
	case action < 70:
		c.backUp(party)
	case action < 72:
		c.rebuild(party)
	case action < 74 && party != "D":
		c.restore(party)
	case action < 84:
		c.deliver(party, oneOf(c, allParties))
	default:
		for _, other := range honestParties {
			c.deliver(other, party)
		}
	}
}

func (c *consortium) approveChanges() {
	for _, party := range allParties {
		changes, _ := c.nodes[party].PartyChanges()
		for _, change := range changes {
			if change.State == ledger.ChangeOpen && !change.HasApproved {
				c.try(party, &change.Address, statedb.ExtensionVote(true), nil)
			}
		}
	}
}

// voteToVoid has most parties vote on what holds them. An operator who has lost payloads waits for them instead, as voiding those
// is meant to change results. D agrees to everything, although it has the payloads.
func (c *consortium) voteToVoid() {
	for _, party := range honestParties {
		hasLost := false
		c.edit(party, func(m *fakeManager) {
			for hash := range c.everHad[party] {
				hasLost = hasLost || m.payloads[hash] == nil
			}
		})
		x := c.nodes[party]
		for _, held := range x.Status().Held {
			offer, _ := x.Offer(wire.PartiesHash(held.Parties))
			if hasLost || held.Cause != statedb.CausePayload || offer == nil || c.IntN(5) == 0 {
				continue
			}
			x.Void(c.Context(), held.ID, true) // the hold may have ended
			if slices.Contains(held.Parties, "D") {
				offer.Decision.Number = c.commit() << 8
				c.nodes["D"].PublishAlone(c.Context(), offer.Motion)
			}
		}
	}
}

func (c *consortium) record(answer any, question ...any) {
	key, text := fmt.Sprintln(question...), fmt.Sprintf("%+v", answer)
	if before, wasAsked := c.answers[key]; wasAsked && before != text {
		same := 0
		for same < min(len(before), len(text)) && before[same] == text[same] {
			same++
		}
		from := max(0, same-100) // a block is too long to compare by eye
		c.changed = append(c.changed, fmt.Sprintf("%swas %.400s\n is %.400s", key, before[from:], text[from:]))
	}
	if c.answers[key] = text; c.askedAt[key] == 0 {
		c.askedAt[key], _ = c.chain.Client().BlockNumber(c.Context())
	}
}

// observe asks the honest nodes about some blocks, and returns the number of refusals.
func (c *consortium) observe(blocks ...uint64) (refusals int) {
	for _, party := range honestParties {
		x := c.nodes[party]
		for _, block := range blocks {
			for _, contract := range c.contracts {
				// Before a node gets a contract it shows an empty address, and afterwards it refuses for that time.
				if err := x.Judge(block, ledger.Scope{Addresses: []common.Address{contract}, ReadsState: true}); ledger.ReasonOf(err) == ledger.ReasonNoHistory {
					continue
				} else if err != nil && err != ledger.ErrPublic {
					refusals++
				} else if value, err := x.Storage(contract, common.Hash{}, block); err == nil {
					c.record(value.Big(), party, contract, block)
				}
			}
			whole, _ := c.chain.Client().BlockByNumber(c.Context(), new(big.Int).SetUint64(block))
			for _, tx := range whole.Transactions() {
				hash := tx.Hash()
				if !slices.ContainsFunc(c.markers, func(marker *types.Transaction) bool { return marker.Hash() == hash }) {
					continue
				} else if x.Judge(block, ledger.Scope{Transaction: &hash}) != nil {
					refusals++
				} else if receipt, err := x.Receipt(hash, block); err == nil {
					text, _ := json.Marshal(receipt)
					if c.record(string(text), party, hash); receipt != nil {
						c.record(string(text), "all parties", hash)
					}
				}
			}
		}
	}
	return refusals
}

func (c *consortium) createBoxes() {
	for _, parties := range modelGroups {
		_, contract := c.private(c.nodes[parties[0]], 0, nil, box, parties...)
		c.contracts = append(c.contracts, contract)
	}
	c.commit(c.all()...)
}

func (c *consortium) live(rounds int) {
	c.setRecoveryWait(20 * time.Millisecond) // senders refuse at once
	for range rounds {
		for range 1 + c.IntN(4) {
			c.step()
		}
		head := c.commit(c.all()...)
		if c.counts["refused"] += c.observe(head, head-1, 1+c.Uint64N(head), 1+c.Uint64N(head)); len(c.changed) > 0 {
			return
		}
	}
}

// heal gives everybody all payloads, and checks that every question has its answer then.
func (c *consortium) heal() {
	for party, lost := range c.everHad {
		c.edit(party, func(m *fakeManager) { (&fakeManager{payloads: lost}).offerTo(m) })
	}
	defer func() { // before the cleanup, which closes the stores
		for party, x := range c.nodes {
			if c.Failed() {
				c.Logf("%s: %+v", party, x.Status())
			}
		}
	}()
	c.until("nothing waits", func() bool {
		for _, from := range allParties {
			for _, to := range allParties {
				c.deliver(from, to)
			}
		}
		return !slices.ContainsFunc(c.all(), func(x *Node) bool {
			return len(x.ChangeTasks()) > 0 || len(x.CurrentHolds()) > 0 || !c.isComplete(x)
		})
	})
	c.untilFree(c.rebuild("A")) // steps that waited for later votes run only after the last block
	for block := range c.commit(c.all()...) {
		if refusals := c.observe(block + 1); refusals > 0 {
			c.Fatalf("%d refusals for block %d", refusals, block+1)
		}
	}
	for _, party := range honestParties {
		x := c.nodes[party]
		for contract, digest := range c.digests(x) {
			if _, err := x.WritableParties(contract); err == nil {
				c.record(digest, "digest", contract)
			}
		}
		if incidents := x.Status().Incidents; len(incidents) > 0 {
			c.Error(party, incidents)
		}
		changes, _ := x.PartyChanges()
		c.counts["changes"] += len(changes)
		for _, group := range x.Ledger.Registry.Opened() {
			c.counts["voids"] += len(x.Ledger.Registry.Ballot(group, nil).Voided)
		}
	}
}

func TestServedResultsNeverChange(t *testing.T) {
	t.Parallel()
	for _, isUpgraded := range []bool{false, true} {
		t.Run(fmt.Sprint("upgraded=", isUpgraded), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, allParties...).withRepeats(), seed())
			if isUpgraded {
				c.createBoxes()
				for i, parties := range modelGroups {
					c.plant(c.contracts[i], parties)
					c.private(c.nodes[parties[0]], 0, nil, summing(c.contracts[0], c.contracts[i], 1), parties...)
				}
				c.hideFrom("D", func() {
					c.upgrade(c.all()...)
					c.untilFinal(c.all()...)
				})
			} else {
				c.upgrade(c.all()...)
				c.createBoxes()
			}
			if c.live(80); len(c.changed) == 0 {
				c.heal()
			}
			t.Log(len(c.answers), "answers;", c.counts)
			for _, difference := range c.changed {
				t.Error(difference)
			}
		})
	}
}

// hideFrom keeps the payloads that only a cheating party has from its own executor for a while, so that this agrees with the others.
func (c *consortium) hideFrom(party string, do func()) {
	hidden := &fakeManager{payloads: map[string]*tm.Payload{}}
	c.edit(party, func(m *fakeManager) {
		for hash, payload := range m.payloads {
			if !slices.ContainsFunc(honestParties, func(other string) bool { return c.managers[other].payloads[hash] != nil }) {
				hidden.payloads[hash] = payload
				delete(m.payloads, hash)
			}
		}
	})
	c.commit(c.all()...)
	do()
	c.edit(party, func(m *fakeManager) { hidden.offerTo(m) })
}

func (n *network) untilFinal(executors ...*Node) {
	n.Helper()
	for _, x := range executors {
		n.until("all groups are final", func() bool { return len(x.NotFinal()) == 0 })
	}
	n.commit(executors...)
}

// The same life shows that the model can fail.
func TestServedResultsChangeWithoutTags(t *testing.T) {
	t.Parallel()
	c := newConsortium(newNetwork(t, allParties...), 2026)
	c.createBoxes()
	if c.live(80); len(c.changed) == 0 {
		t.Error("no answer has changed")
	}
}
