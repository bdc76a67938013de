package changes

import (
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// maxVoided is the number of transactions that one vote covers, unless it is wide.
const maxVoided = 10_000

// maxFurther is the number of transactions after the first that an offer names.
const maxFurther = 10

// A voidOffer is the vote that would end a group's hold.
type voidOffer struct {
	*wire.Motion
	ID      common.Hash
	Count   int
	IsWide  bool
	first   statedb.Waiting
	further []common.Hash // the transactions of the next steps that the vote names
	absent  []string      // the parties that are no members now
	served  wire.Position // the first step that the vote names and whose result this node has served, or 0
	joins   bool          // a vote that has ended for the other parties
}

// offers returns the offers of all groups that have one.
func (k *Keeper) offers() (map[common.Hash]*voidOffer, error) {
	all := map[common.Hash]*voidOffer{}
	for group := range k.CurrentHolds() {
		if offer, err := k.Offer(group); err != nil {
			return nil, err
		} else if offer != nil {
			all[group] = offer
		}
	}
	return all, nil
}

// Offer returns the vote for a group, or nil if no vote can help it.
func (k *Keeper) Offer(group common.Hash) (*voidOffer, error) {
	// A vote says that the node has looked at all blocks up to its own, so the head is read before the steps.
	identity, g, head := k.manager.LastIdentity(), k.registry.Standing(group), k.Block()
	if !g.WasOpened() {
		return nil, nil
	}
	absent := identity.Departed(g.Parties)
	offer, narrowErr := k.narrowOffer(g.Parties, absent, head)
	wide, wideErr := k.wideOffer(g.Parties, absent, head, offer != nil && offer.joins)
	if wide != nil {
		offer = wide
	}
	if err := errors.Join(narrowErr, wideErr); offer == nil || err != nil {
		return nil, err
	}
	if hasServed, err := k.journal.HasServed(group, offer.Decision.Span.First); err != nil {
		return nil, err
	} else if hasServed {
		offer.served = offer.Decision.Span.First
	} else if at := wire.PositionOf(g.Cutoff, wire.LastStep); g.Cutoff > 0 && offer.Decision.Span.Has(at) {
		offer.served = at // the journal has only the results after a checkpoint, which rest on its state
	}
	offer.Decision.SetAnchor(wire.Anchor{1}) // PublishAlone sets the true one
	subject := offer.Decision.Subject()
	offer.ID, offer.absent = crypto.Keccak256Hash(group[:], subject.First.Bytes(), subject.Last.Bytes()), absent
	return offer, k.store.EachWaiting(group, func(w statedb.Waiting) bool {
		if span := offer.Decision.Span; span.First < w.At && w.At <= span.Last && (!offer.IsWide || w.At.IsTransaction()) {
			offer.further = append(offer.further, w.Transaction)
		}
		return w.At < offer.Decision.Span.Last && len(offer.further) < maxFurther
	})
}

// narrowOffer returns the vote about a group's first run of steps that lack something.
func (k *Keeper) narrowOffer(parties, absent []string, head uint64) (*voidOffer, error) {
	first, run, err := k.firstRun(parties, 0)
	if len(run) == 0 || err != nil {
		return nil, err
	}
	offer := &voidOffer{first: first}
	if ended := k.voteToJoin(parties, absent, first.At, false); ended != nil { // this node may have payloads that the others lacked
		_, longer, err := k.firstRun(parties, ended.Decision.Span.Last)
		if err != nil {
			return nil, err
		} else if last := slices.Index(longer, ended.Decision.Span.Last); last >= 0 && longer[0] == first.At {
			run, offer.joins = longer[:last+1], true
		}
	}
	for _, other := range slices.Concat(k.registry.VotesFrom(wire.PartiesHash(parties), first.At)) { // it takes a member's vote that covers no more
		isOfMember := len(wire.Without(k.registry.Approvers(other), absent...)) > 0
		if last := slices.Index(run, other.Decision.Span.Last); last >= 0 && !other.Decision.IsWide() && isOfMember && !offer.joins {
			run = run[:last+1]
		}
	}
	span := wire.Span{First: first.At, Last: run[len(run)-1]}
	offer.Count, offer.Motion = len(run), k.chain.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: max(head, span.Last.Block()), Span: span}, parties, absent)
	return offer, nil
}

// firstRun returns a group's first waiting steps that lack something, or that come no later than a position.
func (k *Keeper) firstRun(parties []string, through wire.Position) (first statedb.Waiting, run []wire.Position, err error) {
	var nextChange wire.Position
	err = k.store.EachWaiting(wire.PartiesHash(parties), func(w statedb.Waiting) bool {
		// A narrow vote would void a change that lies within it, even one that does not wait in this group.
		if !mayVoid(w, parties, through, k.manager.LastIdentity()) || len(run) > 0 && nextChange < w.At {
			return false
		}
		if run = append(run, w.At); len(run) == 1 {
			first = w
		}
		if len(run) == 1 || w.At == nextChange {
			nextChange = k.registry.NextChange(parties, w.At)
		}
		return len(run) < maxVoided
	})
	return first, run, err
}

// mayVoid reports whether a narrow vote of some parties may cover a step. The other parties of a change do not see that vote, and
// go on with a change whose text they have. So a handover ends without its state only once those that leave are no members.
//
// Say that the bank hands a bond over to the insurer and leaves, in block 20. If the insurer could void that while it waits for the state,
// neither would have the bond.
func mayVoid(w statedb.Waiting, parties []string, through wire.Position, identity *tm.Identity) bool {
	others := wire.Without(wire.Union(w.Before, w.After), parties...)
	if w.Cause == statedb.CauseState {
		return !slices.ContainsFunc(others, identity.IsMember)
	}
	return w.Lacks() || w.At <= through && len(others) == 0
}

// wideOffer returns the vote about all that a group lacks, or nil if the node has to cast a narrow one.
func (k *Keeper) wideOffer(parties, absent []string, head uint64, joinsNarrow bool) (*voidOffer, error) {
	group, offer := wire.PartiesHash(parties), &voidOffer{IsWide: true}
	var span wire.Span
	cutoff, needsNarrow, isFirst, passed := k.registry.Standing(group).Cutoff, joinsNarrow, true, 0
	err := k.store.EachWaiting(group, func(w statedb.Waiting) bool {
		switch isFinal := w.At.IsTransaction() && w.At.Block() > cutoff; {
		case w.Cause == statedb.CauseVote && span.First == 0 && !isFirst:
			// The node withdraws that vote only when the group has got there. A wide vote replaces it, and must not wait for that.
		case isFinal && w.Lacks():
			if span.First == 0 {
				offer.first, span.First = w, w.At
			}
			span.Last, offer.Count, passed = w.At, offer.Count+passed+1, 0
		case isFinal && span.First != 0:
			passed++
		case w.Lacks() && w.Cause != statedb.CauseState && span.First == 0: // what has been lost there comes first
			needsNarrow = true
		}
		isFirst = false
		return true
	})
	if span.First == 0 || err != nil {
		return nil, err
	}
	offer.Motion = k.chain.NewMotion(wire.Decision{Kind: wire.VoidVote, Block: max(head, span.First.Block()), Span: span}, parties, absent)
	offer.SetFlag(wire.FlagExpelled, absent)
	if ended := k.voteToJoin(parties, absent, span.First, true); ended != nil {
		offer.Decision.Flags, offer.joins = ended.Decision.Flags, true
	} else if needsNarrow || len(absent) == 0 || len(k.manager.LastIdentity().Outdated(parties, wire.Version5)) > 0 {
		return nil, nil
	}
	if len(offer.Voters()) == 0 { // see wire.Subject
		offer.Decision.Span.Last, offer.Count = wire.PositionOf(offer.Decision.Block, wire.LastStep), offer.Count+passed
	}
	return offer, nil
}

// voteToJoin returns a vote from a position on that all other members have ended while this node was denied. They are no longer
// asked, so it has to join that one.
func (k *Keeper) voteToJoin(parties, absent []string, first wire.Position, isWide bool) *wire.Motion {
	others := wire.Without(parties, slices.Concat(absent, k.manager.LastIdentity().Keys)...)
	_, ended := k.registry.VotesFrom(wire.PartiesHash(parties), first)
	for _, m := range ended {
		if m.Decision.IsWide() == isWide && len(others) > 0 && wire.IsSubset(others, k.registry.Approvers(m)) {
			return m
		}
	}
	return nil
}

// castWith returns the offers that one approval casts: this one, and the others that end the holds of a party which is no member.
func (o *voidOffer) castWith(all map[common.Hash]*voidOffer) []*voidOffer {
	together := []*voidOffer{o}
	for _, other := range all {
		if other != o && (o.IsWide || o.joins) && (other.IsWide || other.joins) && other.first.Cause != statedb.CauseVote && wire.Overlaps(o.absent, other.absent) {
			together = append(together, other)
		}
	}
	return together
}
