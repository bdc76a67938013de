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

// The commands for votes to void, for the motions that a cheat makes by hand, and for the way of their records into a block.

func init() {
	maps.Copy(actions, map[string]func(*script, *args){
		"void": (*script).voteToVoid,
		"ballot": func(s *script, a *args) {
			x, vote := s.running(a.next()), s.name(a.next())
			vote.motion = s.offerOn(a, x).Motion
		},
		"cast":      (*script).cast,
		"motion":    (*script).makeMotion,
		"sign":      func(s *script, a *args) { s.collectSignatures(a.nextList(), s.thing(a.next()).motion) },
		"hand-over": (*script).handOver,

		"hold-records":    func(s *script, _ *args) { s.holdRecords() },
		"release-records": func(s *script, _ *args) { s.dropHeldRecords() },
		"keep":            (*script).keepRecord,
		"publish":         (*script).publishThing,
	})
}

// whileRecordsAreHeld keeps the nodes' records off the chain during a function.
func (s *script) whileRecordsAreHeld(do func()) {
	if s.holdRecords() {
		defer s.dropHeldRecords()
	}
	do()
}

type offeredVote struct {
	Motion *wire.Motion
	ID     common.Hash
	IsWide bool
	Count  int
}

// offerOn returns the vote that a node offers its operator for a group, by default for its first paused one.
func (s *script) offerOn(a *args, x *Node) offeredVote {
	parties := a.list("group")
	if held := x.Status().Held; parties == nil && len(held) > 0 {
		parties = held[0].Parties
	}
	offer, err := x.Offer(wire.PartiesHash(parties))
	if s.accepted(err); offer == nil {
		s.Fatalf("the node offers no vote: %+v", x.Status().Held)
	}
	return offeredVote{offer.Motion, offer.ID, offer.IsWide, offer.Count}
}

func (s *script) voteToVoid(a *args) {
	voters, vote, isKept, options := a.nextList(), s.name(a.option("as")), a.flag("kept"), slices.Clone(a.words)
	for _, x := range s.runningAll(voters) {
		a.words = slices.Clone(options)
		offer := s.offerOn(a, x)
		vote.motion = offer.Motion
		if isKept {
			s.whileRecordsAreHeld(func() {
				_, err := s.castVoid(x, offer.ID)
				s.accepted(err)
				vote.record = s.lastDelayed()
			})
			continue
		}
		hash, err := s.castVoid(x, offer.ID)
		if s.accepted(err); hash != nil {
			s.publicReceipt(*hash)
			tx, _, _ := s.chain.Client().TransactionByHash(s.Context(), *hash)
			vote.record = tx.Data()
		}
	}
	if !isKept {
		s.commit(s.all()...)
	}
}

// cast publishes another party's vote with a cheat's signature, and perhaps with other steps or voters.
func (s *script) cast(a *args) {
	signer, vote := a.next(), *s.thing(a.next()).motion
	s.castVotes++
	s.unchecked[signer], vote.Decision.Number, vote.Decision.Flags = true, 99+s.castVotes, slices.Clone(vote.Decision.Flags)
	if a.flag("first-step-only") {
		vote.Decision.Span.Last = vote.Decision.Span.First
	}
	if absent := a.list("absent"); absent != nil {
		vote.SetFlag(wire.FlagAbsent, absent)
	}
	if from := a.option("voted-from"); from != "" {
		vote.Decision.SetVotedFrom(wire.Position(a.parse(from)))
	}
	s.accepted(s.anyNode().NameBlock(s.Context(), &vote))
	s.publishRecordOf(a, s.name(""), recordOf(&vote, signer))
}

func (s *script) makeMotion(a *args) {
	made, kind, subject := s.name(a.next()), a.next(), a.next()
	x, d := s.anyNode(), wire.Decision{Block: s.commit(s.all()...), Number: a.number("number", 0)}
	if name := a.option("block"); name != "" {
		d.Block = s.blockOf(name)
	}
	switch parties := listOf(subject); kind {
	case "opening", "reopening", "retirement":
		d.Kind = map[string]uint8{"opening": wire.OpenNew, "reopening": wire.OpenAgain, "retirement": wire.Retirement}[kind]
		made.motion = x.NewMotion(d, parties, a.list("absent"))
	case "void":
		d.Kind, d.Number, d.Span = wire.VoidVote, cmp.Or(d.Number, 1), s.span(x, parties, a.option("steps"))
		made.motion = x.NewMotion(d, parties, a.list("absent"))
		if expelled := a.list("expelled"); expelled != nil {
			made.motion.SetFlag(wire.FlagExpelled, expelled)
		}
	case "change":
		made.motion = s.changeMotion(s.proposalOf(subject), s.address(subject), d.Block)
	case "forged-change":
		a.words = append([]string{subject}, a.words...)
		p := s.proposal(a, cheatingParty)
		p.IsTagged = true
		made.motion = s.changeMotion(wire.DecodeProposal(p.Encode(), nil), common.Address{8}, d.Block)
	case "checkpoint":
		made.motion = s.checkpointMotion(x, parties)
		made.motion.SetFlag(wire.FlagAbsent, a.list("absent"))
	case "handover":
		made.motion = s.handoverMotion(a, subject, d.Block)
	default:
		s.Fatalf("there is no motion %q", kind)
	}
	if !a.flag("unanchored") {
		s.accepted(x.NameBlock(s.Context(), made.motion))
	}
}

// span returns the steps FIRST..LAST, or one step. Without a text it is a step before all transactions.
func (s *script) span(x *Node, parties []string, text string) wire.Span {
	position := func(name string) wire.Position {
		if name == "" {
			return 1
		} else if name == "none" {
			return 0
		} else if s.thing(name).marker == (common.Hash{}) {
			return wire.PositionOf(s.blockOf(name), 0)
		}
		return wire.PositionOf(s.blockOf(name), int(s.publicReceipt(s.thing(name).marker).TransactionIndex))
	}
	first, last, isRange := strings.Cut(text, "..")
	if !isRange {
		last = first
	} else if last == "next-change" {
		return wire.Span{First: position(first), Last: x.Ledger.Registry.NextChange(parties, position(first))}
	}
	return wire.Span{First: position(first), Last: position(last)}
}

func (s *script) proposalOf(change string) *wire.Proposal {
	address := s.address(change)
	for _, party := range slices.Sorted(maps.Keys(s.nodes)) {
		if p := s.nodes[party].ProposalAt(&address); p != nil {
			return p
		}
	}
	s.Fatalf("no node has the proposal %q", change)
	return nil
}

// handoverMotion returns a handover with an invented state, with the state that a node has, or without one, which ends the change.
func (s *script) handoverMotion(a *args, change string, block uint64) *wire.Motion {
	h := &statedb.Handover{Proposal: s.proposalOf(change), Address: s.address(change)}
	d, parties := wire.Decision{Kind: wire.HandedOver, Block: block, Change: h.ID(h.Address)}, wire.Union(h.After(), []string{cheatingParty})
	if a.flag("without-state") {
		return s.anyNode().NewMotion(d, parties, nil)
	} else if witness := a.option("state-of"); witness != "" {
		return s.trueHandover(s.running(witness), h, d, parties, int(a.number("parts", 1)))
	}
	return s.inventedHandoverOf(h, d, parties, []byte{0}, int(a.number("parts", 1)))
}

func (s *script) collectSignatures(signers []string, m *wire.Motion) {
	s.unchecked[cheatingParty] = true
	for _, signer := range signers {
		s.accepted(s.askForSignature(signer, m))
	}
}

// handOver has the new parties of a change sign an invented state, and publishes it.
func (s *script) handOver(a *args) {
	cheat, change := a.next(), a.next()
	signers := wire.Without(s.proposalOf(change).After(), cheat)
	for _, x := range s.runningAll(signers) {
		s.until("the change is on the chain", func() bool { return s.isDecided(x, change) })
	}
	m := s.handoverMotion(a, change, s.commit(s.all()...))
	s.accepted(s.anyNode().NameBlock(s.Context(), m))
	if s.collectSignatures(signers, m); a.flag("kept") {
		s.name(a.option("as")).motion = m
		return
	}
	s.signedBy(m, m.Parties...)
	for _, x := range s.runningAll(signers) {
		s.untilChange(x, s.address(change), ledger.ChangeDone)
	}
	s.commit(s.all()...)
}

// keepRecord waits until the nodes have signed a decision while their records are held, and names its record.
func (s *script) keepRecord(a *args) {
	kind, name := a.next(), a.next()
	if kind == "change" {
		s.thing(name).record = s.keptChange(s.address(name))
		return
	}
	wanted := choice(s.t, kind, map[string]uint8{"handover": wire.HandedOver, "checkpoint": wire.Checkpoint, "vote": wire.VoidVote})
	var first uint64
	if since := a.option("since"); since != "" {
		first = s.blockOf(since)
	}
	s.name(name).record = s.delayedRecord(func(d *wire.Decision) bool { return d.Kind == wanted && d.Block >= first })
}

// publishThing publishes a filled transaction, a record that was kept or lost, or a motion.
func (s *script) publishThing(a *args) {
	kept := s.thing(a.next())
	switch signers, added, dropped := a.list("signers"), a.list("add-signers"), a.list("drop-signers"); {
	case kept.unsent != nil:
		kept.marker = kept.unsent(int(a.number("account", uint64(kept.account))))
		s.blockUnless(a)
	case added != nil || dropped != nil:
		s.publishRecordOf(a, kept, s.rewrapped(kept.record, added, dropped...))
	case kept.record != nil:
		s.publishRecordOf(a, kept, kept.record)
	case signers != nil:
		s.publishRecordOf(a, kept, recordOf(kept.motion, signers...))
	default:
		s.publishRecordOf(a, kept, recordOf(kept.motion, kept.motion.Parties...))
	}
}

func (s *script) publishRecordOf(a *args, named *thing, record []byte) {
	s.unchecked[cheatingParty] = true
	named.marker = s.public(int(a.number("account", 1)), &wire.MarkerAddress, record).Hash()
	s.blockUnless(a)
}
