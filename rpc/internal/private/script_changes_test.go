package private

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The commands for changes of parties, honest and forged.

// cheatingParty is the party in whose name the scripts ask for signatures. Once it has cheated, its own node may report anything.
const cheatingParty = "D"

func init() {
	maps.Copy(actions, map[string]func(*script, *args){
		"change":  (*script).changeParties,
		"propose": (*script).proposeChange,
		"approve": func(s *script, a *args) { s.voteOnChange(a, true) },
		"decline": func(s *script, a *args) { s.voteOnChange(a, false) },
		"notice":  (*script).findNotice,
		"answer":  (*script).answerNotice,
		"stage": func(s *script, a *args) {
			parties, contract, value := a.nextList(), s.address(a.next()), a.parse(a.next())
			for _, party := range parties {
				s.stageBox(s.running(party), contract, value, parties...)
			}
		},

		"keep-change":  (*script).keepChange,
		"claim":        (*script).claimRemovalOf,
		"forge-change": (*script).forgeChangeWithoutTags,
		"forge-origin": func(s *script, a *args) {
			party, parties, origin := a.next(), a.nextList(), s.origin(a.next())
			s.unchecked[party] = true
			s.running(party).forgeOrigin(parties, origin, s.commit(s.all()...))
			s.commit(s.all()...)
		},
		"forge-nonce":    (*script).forgeNextNonce,
		"forge-declined": func(s *script, a *args) { s.running(a.next()).forgeDeclined(s.address(a.next()), s.commit(s.all()...)) },
		"forge-applied": func(s *script, a *args) {
			x, notice := s.running(a.next()), s.thing(a.next())
			x.forgeApplied(notice.motion.Decision.Change, notice.block)
		},
	})
}

// contractsOf returns named contracts, or with "all:PARTIES" those of a group on a node.
func (s *script) contractsOf(x *Node, text string) (all []common.Address) {
	group, isGroup := strings.CutPrefix(text, "all:")
	if !isGroup {
		return s.addresses(listOf(text))
	}
	now, done := x.Inspect()
	defer done()
	for address, parties := range now.Contracts {
		if slices.Equal(parties, listOf(group)) && now.Extensions[address] == nil {
			all = append(all, address)
		}
	}
	return all
}

func (s *script) request(a *args, x *Node) wire.ChangeRequest {
	r := wire.ChangeRequest{Contracts: s.contractsOf(x, a.next()), Add: a.list("add"), Remove: a.list("remove"), Import: a.flag("import")}
	for _, pair := range a.list("replace") {
		if r.Replace == nil {
			r.Replace = map[string]string{}
		}
		party, successor, _ := strings.Cut(pair, ":")
		r.Replace[party] = successor
	}
	if text := a.option("chain-id"); text != "" {
		moves := choice(s.t, text, map[string]bool{"moves": true, "stays": false})
		r.KeepChainID = &moves
	}
	return r
}

// proposal returns what a cheat claims, without the checks of a plan.
func (s *script) proposal(a *args, proposer string) *wire.Proposal {
	r := s.request(a, s.lastNode(proposer))
	p := &wire.Proposal{Contracts: r.Contracts, Before: listOf(cmp.Or(a.option("before"), proposer)), Add: r.Add, Group: s.origin(a.option("origin"))}
	absent := a.list("absent")
	for _, party := range wire.Union(r.Remove, absent, slices.Collect(maps.Keys(r.Replace))) {
		p.Leave = append(p.Leave, wire.Departure{Party: party, Successor: r.Replace[party], Absent: slices.Contains(absent, party)})
	}
	return p
}

func (s *script) proposeChange(a *args) {
	proposer, name := a.next(), a.next()
	if version := a.option("version"); a.flag("unchecked") || version != "" {
		p := s.proposal(a, proposer)
		p.IsTagged = cmp.Or(version, "today") == "today"
		a.words = append(a.words, "version="+cmp.Or(version, "today"))
		s.send(a, proposer, name, wire.Transaction{Data: p.Encode(), Parties: p.Audience()})
		return
	}
	x := s.running(proposer)
	plan, err := x.PlanChange(s.Context(), s.request(a, x))
	s.accepted(err)
	s.send(a, proposer, name, wire.Transaction{Data: plan.Data})
}

func (s *script) voteOnChange(a *args, approves bool) {
	voters, change := a.nextList(), s.address(a.next())
	name, options := a.option("as"), slices.Clone(a.words)
	for _, voter := range voters {
		data := statedb.ExtensionVote(approves)
		if a.words = slices.Clone(options); slices.Contains(options, "unchecked") {
			data = append(data, voter...) // the fake manager gives equal payloads one hash
		}
		if voter != voters[len(voters)-1] && !slices.Contains(options, "pending") {
			a.words = append(a.words, "pending")
		}
		parties, _ := cmp.Or(s.nodes[voter], s.anyNode()).Contract(change)
		s.send(a, voter, name, wire.Transaction{To: &change, Data: data, Parties: parties})
	}
}

// proposeHonestly has a node plan a change and send its proposal.
func (s *script) proposeHonestly(a *args, proposer, name string) (change *thing, voters []string) {
	change, x := s.name(name), s.running(proposer)
	plan, err := x.PlanChange(s.Context(), s.request(a, x))
	s.accepted(err)
	_, change.address = s.private(x, 0, nil, plan.Data)
	return change, plan.Voters
}

func (s *script) changeParties(a *args) {
	proposer := a.next()
	change, voters := s.proposeHonestly(a, proposer, a.option("as"))
	s.approveAll(s.nodes, proposer, change.address)
	for _, voter := range voters {
		s.untilChange(s.running(voter), change.address, ledger.ChangeDone)
	}
	change.block, change.arrived[1] = s.commit(s.all()...), s.payloadCount()
}

// keepChange has all voters approve a change, and keeps its signed record off the chain.
func (s *script) keepChange(a *args) {
	proposer := a.next()
	change, _ := s.proposeHonestly(a, proposer, a.next())
	s.whileRecordsAreHeld(func() {
		s.approveAll(s.nodes, proposer, change.address)
		change.record, change.arrived[1] = s.keptChange(change.address), s.payloadCount()
	})
}

// payloadsOfText returns the names of the payloads with the proposal that the record of a change has attached.
func (s *script) payloadsOfText(change common.Address) (names []string) {
	for _, x := range s.nodes {
		for _, decided := range x.Ledger.Registry.ChangesFrom(0) {
			if decided.Content().Proposal == change {
				statedb.ReadAttachment(s.Context(), x.Manager, decided.Motion.Parties, decided.Content().Attachment, func(name []byte) bool {
					names = append(names, string(name))
					return true
				})
			}
		}
	}
	return names
}

// findNotice names the latest notice that a node has not answered.
func (s *script) findNotice(a *args) {
	x, notice := s.running(a.next()), s.name(a.next())
	open := x.Ledger.Registry.Unanswered()
	if len(open) == 0 {
		s.Fatal("the node has no open notice")
	}
	last := open[len(open)-1]
	notice.address, notice.motion, notice.block = last.Address(), &last.Decided.Motion, last.At.Block()
}

func (s *script) answerNotice(a *args) {
	x, notice := s.running(a.next()), s.address(a.next())
	approves := choice(s.t, a.next(), map[string]bool{"approve": true, "decline": false})
	hash, err := x.AnswerNotice(s.Context(), notice, approves)
	if s.accepted(err); hash == nil {
		s.Fatal("the node has sent no answer")
	}
	if state := map[bool]string{true: ledger.ChangeDone, false: ledger.ChangeDeclined}[approves]; !a.flag("nowait") {
		s.untilChange(x, notice, state)
	}
	s.commit(s.all()...)
}

// claimRemovalOf has D publish a false notice, by which all other parties have left some contracts.
func (s *script) claimRemovalOf(a *args) {
	cheat, notice := a.next(), s.name(a.next())
	p, address := s.proposal(a, cheat), s.address(cmp.Or(a.option("address"), "0x07"))
	s.unchecked[cheat] = true
	s.withholding(cheat, a.list("withhold"), func() { notice.motion = s.falseNotice(p, address) })
	notice.address = statedb.Notice{Decided: &wire.Decided{Motion: *notice.motion}}.Address()
	notice.arrived[1] = s.payloadCount()
	s.publishRecordOf(a, notice, recordOf(notice.motion, cheat))
}

// forgeChangeWithoutTags has a cheat publish the markers of a proposal and of all approvals. `reveal` delivers their payloads, and an
// invented state.
func (s *script) forgeChangeWithoutTags(a *args) {
	cheat, change := a.next(), s.name(a.next())
	p, version := s.proposal(a, cheat), choice(s.t, cmp.Or(a.option("version"), "3"), versions)
	if a.flag("extension") {
		p = wire.DecodeProposal(wire.ExtensionRequest(p.Contracts[0], p.Add[0], s.account(1)), p.Parties())
	}
	var nonces []statedb.AccountNonce
	if text := a.option("user-nonce"); text != "" {
		nonces = []statedb.AccountNonce{{Account: s.account(user), Next: s.nonce(a, text)}}
	}
	s.unchecked[cheat], change.address = true, s.nextCreation(1)
	s.mining.Lock() // all markers are to be in one block
	_, reveal := s.forgePayload(cheat, wire.Transaction{Version: version, Data: p.Encode(), Parties: p.Parties()})
	kept := []func([]string){reveal}
	for _, voter := range wire.Without(p.Voters(), cheat) {
		change.marker, reveal = s.forgePayload(voter, wire.Transaction{Version: wire.Version1, To: &change.address, Data: statedb.ExtensionVote(true), Parties: p.Parties()})
		kept = append(kept, reveal)
	}
	s.mining.Unlock()
	hasState, approval := !a.flag("without-state"), change.marker
	change.reveal = func(recipients []string) {
		if others := wire.Without(recipients, cheat); hasState && len(others) > 0 {
			s.inventState(cheat, statedb.Handover{Proposal: p, Address: change.address, Block: s.publicReceipt(approval).BlockNumber.Uint64()}, nonces, others...)
		}
		for _, reveal := range kept {
			reveal(recipients)
		}
	}
	s.blockUnless(a)
}

// nonce returns a number, or with "GROUP+COUNT" a nonce in the range of a named group.
func (s *script) nonce(a *args, text string) uint64 {
	if name, count, isOfGroup := strings.Cut(text, "+"); isOfGroup {
		return s.thing(name).group.FirstNonce + a.parse(count)
	}
	return a.parse(text)
}

// forgeNextNonce changes the nonce that a cheat's node hands over with a chain id.
func (s *script) forgeNextNonce(a *args) {
	party, account, nonce := a.next(), s.address(a.next()), s.nonce(a, a.next())
	lineage := statedb.Lineage{Parties: wire.PartiesHash([]string{party}), Origin: s.origin(cmp.Or(a.option("origin"), party))}
	s.unchecked[party] = true
	s.running(party).forgeNonce(lineage, account, nonce, s.commit(s.all()...))
	s.commit(s.all()...)
}
