package private

import (
	"crypto/sha512"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Half of the lives with cheats begin under an earlier release, and have a member that never upgrades. All nodes then go on taking
// payloads without tags. Those have no signature, so a cheat can write one in any member's name, and deliver it at any time.

// oldMember is a party of no contract, and so needs no node.
const oldMember = "O"

var inventedCode = []byte{0, 0}

// upgradeBesideOldMember has the cheats publish markers whose payloads they keep back, and then makes all groups final.
func (l *life) upgradeBesideOldMember() {
	for range 6 {
		c := oneOf(l.consortium, l.cheats)
		c.isPlausible = true
		oneOf(l.consortium, []func(){c.forgeChange, c.forgeChange, c.forgeWrite})()
		l.commit(l.all()...)
	}
	for party := range l.nodes {
		l.edit(party, func(m *fakeManager) { m.version = wire.LatestVersion }, l.all()...)
	}
	l.untilFinal(l.all()...)
}

// awaitOldBlocks waits while the nodes run old blocks again. finality-limits.md states that a late payload without a tag costs that time.
func (l *life) awaitOldBlocks() {
	if !l.hasOldMember {
		return
	}
	for _, party := range honestParties {
		x := l.nodes[party]
		l.until("the node has run the late payloads", func() bool {
			cursor, _ := x.Store.Cursor()
			status := x.Status()
			l.Lock()
			defer l.Unlock()
			return int(*cursor) == len(l.managers[party].arrivals) && status.Block == status.Head
		})
	}
	l.untilServed()
}

// forge publishes a marker without a tag for a payload in some member's name. No node gets the payload yet.
func (c cheat) forge(sender string, t wire.Transaction) {
	t.Version, t.From, t.Nonce, t.Gas = wire.Version3, c.account(1), c.nonces[c.account(1)], 1e6
	text, _ := t.Encode()
	hash := sha512.Sum512(text)
	c.forged = append(c.forged, &tm.Payload{Payload: text, Sender: sender})
	c.public(1, &wire.MarkerAddress, hash[:])
}

// deliverForged gives a party the payloads that the cheats have forged so far, and the states that they have invented.
func (c cheat) deliverForged() {
	party := oneOf(c.consortium, honestParties)
	c.deliverLateTo(party)
	c.edit(party, func(m *fakeManager) {
		for _, payload := range c.forged {
			if hash := sha512.Sum512(payload.Payload); m.payloads[string(hash[:])] == nil && !c.isExpelled {
				m.take(hash[:], payload)
			}
		}
	})
}

// anyOrigin returns the origin of a chain id that a group has now, had at first, or gets if a change moves its present one.
func (c cheat) anyOrigin() common.Hash {
	parties := oneOf(c.consortium, c.groups)
	state, done := c.nodes[parties[0]].LatestState()
	defer done()
	g, _ := state.Group(wire.PartiesHash(parties))
	change := crypto.CreateAddress(c.account(0), c.nonces[c.account(0)]+c.Uint64N(3))
	return oneOf(c.consortium, []common.Hash{g.Origin, g.Parties, statedb.GroupLeftBehind(&wire.Proposal{Before: parties}, change).Origin})
}

// forgeChange forges a whole change without tags: the proposal, the approvals of all voters, and the state for the new parties. It
// mostly offers an invented contract, and claims a chain id for it.
func (c cheat) forgeChange() {
	p := c.anyProposal()
	if c.IntN(3) > 0 {
		invented := oneOf(c.consortium, []common.Address{common.BytesToAddress(c.random(8)), oneOf(c.consortium, c.contracts)})
		p = &wire.Proposal{Contracts: []common.Address{invented}, Before: []string{c.party}, Group: c.anyOrigin()}
		p.Add = wire.Union(c.someOf(honestParties), []string{oneOf(c.consortium, honestParties)})
		if c.IntN(3) == 0 { // only honest members get the id then
			p.Leave, p.Add = []wire.Departure{{Party: c.party, Successor: p.Add[0]}}, p.Add[1:]
		}
	}
	if p.IsTagged, p.IsExtension = false, false; len(p.Contracts) == 0 {
		return
	}
	c.claimants = append(c.claimants, p.After())
	h := statedb.Handover{Proposal: p, Address: c.nextCreation(1), Block: c.node().Block() + 1}
	c.forge(c.party, wire.Transaction{Data: p.Encode(), Parties: p.Audience()})
	for _, voter := range wire.Without(p.Voters(), c.party) {
		c.forge(voter, wire.Transaction{To: &h.Address, Data: statedb.ExtensionVote(true), Parties: p.Audience()})
	}
	var nonces []statedb.AccountNonce
	if p.MovesGroup() && len(p.Contracts) == 1 {
		nonces = []statedb.AccountNonce{{Account: c.account(3), Next: 1 << 60}}
	}
	c.inventState(c.party, h, nonces)
}

// forgeWrite forges a write to any contract, in the name of one of its first parties.
func (c cheat) forgeWrite() {
	box := c.IntN(len(c.contracts))
	parties := oneOf(c.consortium, [][]string{c.groups[box], c.groups[box], c.anyParties()})
	c.forge(oneOf(c.consortium, parties), wire.Transaction{To: &c.contracts[box], Data: write(0, c.Uint64N(1000)), Parties: parties})
}

// copySigned puts the signed write that A and B send next behind a marker without a tag, for parties that claim some chain id.
func (c cheat) copySigned() {
	signed, _ := c.nextSigned()
	parties := oneOf(c.consortium, append(slices.Clone(c.claimants), ab))
	if len(parties) == 0 { // the claim was malformed
		return
	}
	c.forge(oneOf(c.consortium, parties), wire.Transaction{Signed: signed, Parties: parties})
}

func (l *life) nextSigned() ([]byte, common.Hash) {
	a := l.nodes["A"]
	return l.signWith(l.groupAt(a, ab).ChainID, l.nextNonce(a, ab), &l.contracts[dealBox], write(2, 7))
}

// sendSigned sends a signed write to an undisturbed group, at most one in a round.
func (l *life) sendSigned() {
	signed, hash := l.nextSigned()
	if !slices.ContainsFunc(l.undisturbed, func(marker common.Hash) bool { return l.aliases[marker] == hash }) {
		marker := l.relay(l.nodes[oneOf(l.consortium, ab)], signed, ab)
		l.aliases[marker], l.undisturbed = hash, append(l.undisturbed, marker)
		l.counts["signed"]++
	}
}

// checkChainIDs checks that a signed hash leads to the marker that has run it, and to no other before that, and that the chain id of
// a contract's group leads to that group.
func (l *life) checkChainIDs() {
	_, next := l.nextSigned()
	for _, party := range ab {
		if marker, hasRun := l.nodes[party].Marker(next); hasRun && l.aliases[marker] != next {
			l.Errorf("on %s, a signed transaction that was not sent yet has the marker %v", party, marker)
		}
	}
	for _, party := range honestParties {
		for _, contract := range l.contracts {
			x := l.nodes[party]
			block := x.Block()
			parties, err := x.WritableParties(contract)
			if err != nil || l.isInvented(party, contract) || l.mayHaveForgedChainID(x, parties) {
				continue
			}
			g, err := x.GroupWithChainID(l.Context(), l.groupAt(x, parties).ChainID.Uint64(), block)
			if err == nil && !slices.Equal(g.Parties, parties) && x.Judge(block, ledger.Scope{Parties: parties}) == nil && x.Block() == block {
				l.Errorf("the chain id of %q leads to %q", parties, g.Parties)
			}
		}
	}
}

// mayHaveForgedChainID reports whether a forged change has named some parties that were no final group at the start. finality-limits.md states
// that it can give them the chain id of another group, which keeps its URL.
func (l *life) mayHaveForgedChainID(x *Node, parties []string) bool {
	isNamed := slices.ContainsFunc(l.claimants, func(named []string) bool { return slices.Equal(named, parties) })
	return isNamed && !x.Ledger.Registry.Standing(wire.PartiesHash(parties)).IsFinalAfter(l.finalFrom)
}

// isInvented reports whether a forged change has given a node its own contract at the address of one that it is no party of.
func (c *consortium) isInvented(party string, contract common.Address) bool {
	code, _ := c.nodes[party].Code(contract, c.nodes[party].Block())
	return c.hasOldMember && slices.Equal(code, inventedCode)
}

// isSplitByForgery reports whether a node has a contract in a group that is not final, and another of its parties does not. A forged
// change without tags can do that with a real contract too, as a late payload makes an honest node hand over its old state.
func (l *life) isSplitByForgery(party string, contract common.Address, parties []string) bool {
	differs := func(other string) bool {
		there, _ := l.nodes[other].Contract(contract)
		return !slices.Equal(there, parties)
	}
	isFinal := l.nodes[party].Ledger.Registry.Standing(wire.PartiesHash(parties)).IsFinal()
	return l.hasOldMember && !isFinal && slices.ContainsFunc(wire.Shared(parties, honestParties), differs)
}

// hasForgedPast reports whether a forged change may keep some parties from becoming final, which finality-limits.md states as a limit.
func (l *life) hasForgedPast(party string, parties []string) bool {
	isNamed := slices.ContainsFunc(l.claimants, func(named []string) bool { return slices.Equal(named, parties) })
	return isNamed && !l.nodes[party].Ledger.Registry.Standing(wire.PartiesHash(parties)).IsFinal()
}

// blockedChanges returns the number of approved changes that wait for new parties with a forged past.
func (l *life) blockedChanges(party string) (count int) {
	x := l.nodes[party]
	all, _ := x.PartyChanges()
	for _, change := range all {
		if p := x.ProposalAt(&change.Address); p != nil && p.IsTagged && change.State == ledger.ChangeApproved && l.hasForgedPast(party, p.After()) {
			count++
		}
	}
	return count
}

// hasLostChainID reports whether a forged change has given some parties the id of another group. The URL that names them then shows
// their own transactions under that id, and so need not agree with the URLs of the other group.
func (n *network) hasLostChainID(x *Node, parties []string) bool {
	state, done := x.LatestState()
	defer done()
	g, _ := state.Group(wire.PartiesHash(parties))
	hasLost, _ := x.Ledger.Registry.HasLost(state, g)
	return n.hasOldMember && hasLost
}

// firstPromised returns the first block that a node is asked about at the URLs of a chain. Its group was final by then, and had the id.
func (i *indexer) firstPromised(party, chain string) uint64 {
	if i.hasOldMember && i.seenFrom[party+chain] == 0 {
		i.seenFrom[party+chain] = i.nodes[party].Block()
	}
	return i.seenFrom[party+chain]
}

// stoppedContracts returns the contracts that a node has stopped, without those that forged payloads can still change.
func (n *network) stoppedContracts(x *Node, status Status) []ledger.Stopped {
	return slices.DeleteFunc(slices.Clone(status.Stopped), func(s ledger.Stopped) bool {
		parties, _ := x.Contract(s.Contract)
		return n.hasOldMember && !x.Ledger.Registry.Standing(wire.PartiesHash(parties)).IsFinal()
	})
}

// incidents returns a node's incidents, without the reports that a late payload has changed a group that is not final.
func (l *life) incidents(x *Node) []statedb.Incident {
	return slices.DeleteFunc(x.Status().Incidents, func(i statedb.Incident) bool { return l.hasOldMember && i.Kind == ledger.IncidentRewritten })
}
