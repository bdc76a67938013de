package private

import (
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The model of finality: D cheats, and all nodes miss payloads, lose their stores and return to backups. Every answer that the gate
// gives on an honest node is recorded. None may change, and the parties of a transaction must give the same.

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
					c.remember(party, value.Big(), contract, block)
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
					if c.remember(party, string(text), hash); receipt != nil {
						c.remember(anyParty, string(text), hash)
					}
				}
			}
		}
	}
	return refusals
}

func (c *consortium) live(rounds int) {
	c.setRecoveryWait(20 * time.Millisecond) // senders refuse at once
	for range rounds {
		for range 1 + c.IntN(4) {
			c.step()
		}
		head := c.commit(c.all()...)
		if c.counts["refused"] += c.observe(head, head-1, 1+c.Uint64N(head), 1+c.Uint64N(head)); len(c.memory.changed) > 0 {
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
				c.remember(anyParty, digest, contract)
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
			version := map[bool]int{false: wire.LatestVersion, true: wire.Version3}[isUpgraded]
			c := newConsortium(newNetworkOfVersion(t, version, allParties...).withRepeats(), seed())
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
				c.createBoxes()
			}
			if c.live(80); len(c.memory.changed) == 0 {
				c.heal()
			}
			t.Log(len(c.memory.answers), "answers;", c.counts)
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

// The same life shows that the model can fail.
func TestServedResultsChangeWithoutTags(t *testing.T) {
	t.Parallel()
	c := newConsortium(newOldNetwork(t, allParties...), 2026)
	c.isLife, c.expectsChanges = true, true
	c.createBoxes()
	if c.live(80); len(c.memory.changed) == 0 {
		t.Error("no answer has changed")
	}
}
