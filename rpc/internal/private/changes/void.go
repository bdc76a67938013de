package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// maxVoided is the number of transactions that one vote covers, unless it is wide.
const maxVoided = 10_000

// A voidOffer is the vote that would end a group's hold.
type voidOffer struct {
	*wire.Motion
	ID     common.Hash
	first  statedb.Waiting
	Count  int
	IsWide bool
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
	identity, g, head := k.manager.LastIdentity(), k.Registry.Standing(group), k.Block()
	if !g.WasOpened() {
		return nil, nil
	}
	narrow, wide := &voidOffer{}, &voidOffer{IsWide: true}
	var run []wire.Position // of the first steps that lack something
	var lastLacking, nextChange wire.Position
	hasRunEnded, mayBeWide, passed := false, true, 0
	err := k.Store.EachWaiting(group, func(w statedb.Waiting) bool {
		// A narrow vote would void a change that lies within it, even one that does not wait in this group.
		if hasRunEnded = hasRunEnded || !w.Lacks() || len(run) == maxVoided || len(run) > 0 && nextChange < w.At; !hasRunEnded {
			if run = append(run, w.At); len(run) == 1 || w.At == nextChange {
				nextChange = k.Registry.NextChange(g.Parties, w.At)
			}
			if len(run) == 1 {
				narrow.first = w
			}
		}
		switch isFinal := w.At.IsTransaction() && w.At.Block() > g.Cutoff; {
		case w.Cause == statedb.CauseVote && lastLacking == 0 && w.At != narrow.first.At:
			// The node withdraws that vote only when the group has got there. A wide vote replaces it, and must not wait for that.
		case isFinal && w.Lacks():
			if lastLacking == 0 {
				wide.first = w
			}
			lastLacking, wide.Count, passed = w.At, wide.Count+passed+1, 0
		case isFinal && lastLacking != 0:
			passed++
		case w.Lacks() && w.Cause != statedb.CauseState && lastLacking == 0: // what has been lost there comes first
			mayBeWide = false
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	absent := identity.Departed(g.Parties)
	_, ended := k.Registry.VotesFrom(group, wide.first.At)
	offer, vote := wide, wire.Decision{Kind: wire.VoidVote, Block: max(head, wide.first.At.Block()), Span: wire.Span{First: wide.first.At, Last: lastLacking}}
	wide.Motion = k.chain.NewMotion(vote, g.Parties, absent)
	wide.SetFlag(wire.FlagExpelled, absent)
	// All other members may have ended a vote while this node was denied. They are no longer asked, so it has to join that one.
	others := wire.Without(g.Parties, append(slices.Clone(absent), identity.Keys...)...)
	joined := slices.IndexFunc(ended, func(m *wire.Motion) bool {
		isOffered := m.Decision.IsWide() || slices.Contains(run, m.Decision.Span.Last)
		return isOffered && len(others) > 0 && wire.IsSubset(others, k.Registry.Approvers(m)) && !wire.Overlaps(m.Voters(), identity.Keys)
	})
	if lastLacking != 0 && joined >= 0 && ended[joined].Decision.IsWide() {
		wide.Decision.Flags = ended[joined].Decision.Flags
	} else if joined >= 0 || lastLacking == 0 || !mayBeWide || len(absent) == 0 || len(identity.Outdated(g.Parties, wire.Version5)) > 0 {
		if len(run) == 0 {
			return nil, nil
		}
		var votes []*wire.Motion
		if joined >= 0 && ended[joined].Decision.Span.First == run[0] {
			votes = ended[joined : joined+1]
		} else {
			votes = slices.Concat(k.Registry.VotesFrom(group, run[0]))
		}
		for _, other := range votes { // it joins a member's vote if that covers no more
			isOfMember := len(wire.Without(k.Registry.Approvers(other), absent...)) > 0
			if last := slices.Index(run, other.Decision.Span.Last); last >= 0 && !other.Decision.IsWide() && isOfMember {
				run = run[:last+1]
			}
		}
		vote.Block, vote.Span = max(head, run[len(run)-1].Block()), wire.Span{First: run[0], Last: run[len(run)-1]}
		offer, narrow.Count, narrow.Motion = narrow, len(run), k.chain.NewMotion(vote, g.Parties, absent)
	}
	offer.Decision.SetAnchor(wire.Anchor{1}) // PublishAlone sets the true one
	subject := offer.Decision.Subject()
	offer.ID = crypto.Keccak256Hash(group[:], subject.First.Bytes(), subject.Last.Bytes())
	return offer, nil
}

// hasApproved reports whether this node has cast a vote with its present key. A former one may be a thief's.
func (k *Keeper) hasApproved(offer *voidOffer) bool {
	own := k.manager.LastIdentity().Keys
	return len(own) > 0 && slices.Contains(k.Registry.Approvers(offer.Motion), own[0])
}

// castWith returns the offers that one approval casts: this one, and the wide ones that leave out one of the same parties.
func (o *voidOffer) castWith(all map[common.Hash]*voidOffer) []*voidOffer {
	together := []*voidOffer{o}
	for _, other := range all {
		if other != o && o.IsWide && other.IsWide && other.first.Cause != statedb.CauseVote && wire.Overlaps(o.Flagged(wire.FlagExpelled), other.Flagged(wire.FlagExpelled)) {
			together = append(together, other)
		}
	}
	return together
}

// Void votes to go on without the payloads that a [Hold] waits for, or withdraws that vote. It returns the hash of the vote's
// transaction, or nil if the node has voted so already.
func (k *Keeper) Void(ctx context.Context, id common.Hash, approves bool) (*common.Hash, error) {
	identity, err := k.manager.Refresh(ctx, nil) // a party may have been denied a moment ago
	if err != nil {
		return nil, err
	}
	if approves && identity.IsShutOut() {
		return nil, errors.New("no other member takes this node's requests, as happens if its keys are outdated, so it would void " +
			"payloads that they have: see `quorumkit status`")
	}
	return k.cast(ctx, approves, func(offers map[common.Hash]*voidOffer) ([]*voidOffer, error) {
		for _, offer := range offers {
			if offer.ID == id {
				return offer.castWith(offers), nil
			}
		}
		return nil, fmt.Errorf("no group of this node waits for the decision %v now: see `quorumkit votes`", id)
	})
}

// withdrawVote takes back this node's vote in a group whose payload has arrived after all.
func (k *Keeper) withdrawVote(ctx context.Context, group common.Hash) error {
	_, err := k.cast(ctx, false, func(offers map[common.Hash]*voidOffer) ([]*voidOffer, error) {
		return wire.Without([]*voidOffer{offers[group]}, nil), nil
	})
	if err != nil {
		return err
	}
	return k.AwaitChain(ctx, func() bool { return k.CurrentHolds()[group].Cause != statedb.CauseVote })
}

// cast sends this node's votes for some of the offers, and returns the hash of the first transaction.
func (k *Keeper) cast(ctx context.Context, approves bool, choose func(map[common.Hash]*voidOffer) ([]*voidOffer, error)) (first *common.Hash, _ error) {
	var votes []*wire.Motion
	var err error
	k.BetweenBlocks(func() { votes, err = k.promise(approves, choose) }) // so that no step runs while the node votes to void it
	for _, vote := range votes {
		if present := k.manager.LastIdentity().Keys[:1]; !wire.Overlaps(present, vote.Parties) { // see Registry.trusted
			absent, expelled := vote.Flagged(wire.FlagAbsent), vote.Flagged(wire.FlagExpelled)
			vote = k.chain.NewMotion(vote.Decision, wire.Union(vote.Parties, present), absent)
			vote.SetFlag(wire.FlagExpelled, expelled)
			vote.SetFlag(wire.FlagAfter, present)
		}
		hash, failure := k.PublishAlone(ctx, vote)
		first, err = cmp.Or(first, &hash), cmp.Or(err, failure)
	}
	return first, err
}

// promise stores votes before they are sent, so that a payload which arrives meanwhile does not run.
func (k *Keeper) promise(approves bool, choose func(map[common.Hash]*voidOffer) ([]*voidOffer, error)) (votes []*wire.Motion, _ error) {
	offers, err := k.offers()
	if err != nil {
		return nil, err
	}
	chosen, err := choose(offers)
	own := k.manager.LastIdentity().Keys
	for _, offer := range chosen {
		group, vote := wire.PartiesHash(offer.Parties), &offer.Decision
		cast, err := k.Ballot(group, own)
		if err != nil {
			return votes, err
		} else if approves && k.hasApproved(offer) || !approves && cast.Open == (statedb.Reach{}) && cast.Promised == (statedb.Reach{}) {
			continue
		}
		// Until this vote is on the chain, one that was sent before may still get there, and end.
		promised := statedb.Promise{Number: cast.Number + 1, Span: vote.Span, IsWide: offer.IsWide}
		if hasServed, err := k.Journal.HasServed(group, vote.Span.First); err != nil {
			return votes, err
		} else if hasServed { // also for a withdrawal, as the vote may end first
			promised.Served = vote.Span.First
		}
		if before := cast.Promised; before != (statedb.Reach{}) {
			promised.Span = wire.Span{First: min(vote.Span.First, before.First), Last: max(vote.Span.Last, before.Last)}
			promised.IsWide = before.IsWide && offer.IsWide
		}
		if vote.Number = promised.Number; !approves {
			vote.Span = wire.Span{}
		}
		if err := statedb.Save(k.Journal.Db, statedb.Key(statedb.PromiseKey, group[:]), promised, pebble.Sync); err != nil {
			return votes, err
		}
		votes = append(votes, offer.Motion)
	}
	return votes, err
}
