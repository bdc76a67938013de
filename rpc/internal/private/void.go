package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// maxVoided is the number of transactions that one vote covers, unless it is wide.
const maxVoided = 10_000

// A voidOffer is the vote that would end a group's hold.
type voidOffer struct {
	*motion
	id     common.Hash
	first  waiting
	count  int
	isWide bool
}

// lacks reports whether a vote can end the wait of a step. Otherwise it ends with another hold, or with an answer to a notice.
func (w waiting) lacks() bool { return w.Cause != CauseGroup && w.Cause != CauseNotice }

// offers returns the offers of all groups that have one.
func (k *Keeper) offers() (map[common.Hash]*voidOffer, error) {
	all := map[common.Hash]*voidOffer{}
	for group := range k.currentHolds() {
		if offer, err := k.offer(group); err != nil {
			return nil, err
		} else if offer != nil {
			all[group] = offer
		}
	}
	return all, nil
}

// offer returns the vote for a group, or nil if no vote can help it.
func (k *Keeper) offer(group common.Hash) (*voidOffer, error) {
	// A vote says that the node has looked at all blocks up to its own, so the head is read before the steps.
	identity, g, head := k.manager.LastIdentity(), k.registry.standing(group), k.Block()
	if !g.wasOpened() {
		return nil, nil
	}
	narrow, wide := &voidOffer{}, &voidOffer{isWide: true}
	var run []position // of the first steps that lack something
	var lastLacking, nextChange position
	hasRunEnded, mayBeWide, passed := false, true, 0
	err := k.store.eachWaiting(group, func(w waiting) bool {
		// A narrow vote would void a change that lies within it, even one that does not wait in this group.
		if hasRunEnded = hasRunEnded || !w.lacks() || len(run) == maxVoided || len(run) > 0 && nextChange < w.At; !hasRunEnded {
			if run = append(run, w.At); len(run) == 1 || w.At == nextChange {
				nextChange = k.registry.nextChange(g.parties, w.At)
			}
			if len(run) == 1 {
				narrow.first = w
			}
		}
		switch isFinal := w.At.isTransaction() && w.At.block() > g.cutoff; {
		case isFinal && w.lacks():
			if lastLacking == 0 {
				wide.first = w
			}
			lastLacking, wide.count, passed = w.At, wide.count+passed+1, 0
		case isFinal && lastLacking != 0:
			passed++
		case w.lacks() && w.Cause != CauseState && lastLacking == 0: // what has been lost there comes first
			mayBeWide = false
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	absent := identity.Departed(g.parties)
	open, ended := k.registry.votesFrom(group, wide.first.At)
	offer, vote := wide, decision{Kind: voidVote, Block: max(head, wide.first.At.block()), Span: span{wide.first.At, lastLacking}}
	wide.motion = k.chain.newMotion(vote, g.parties, absent)
	wide.setFlag(flagExpelled, absent)
	// The other members may have ended a wide vote while this node was denied.
	joined := slices.IndexFunc(ended, func(m *motion) bool {
		return m.Decision.isWide() && !overlaps(m.voters(), identity.Keys) && isSubset(without(g.parties, append(m.voters(), absent...)...), identity.Keys) &&
			len(identity.Departed(m.voters())) == 0
	})
	if lastLacking != 0 && joined >= 0 {
		wide.Decision.Flags = ended[joined].Decision.Flags
	} else if lastLacking == 0 || !mayBeWide || len(absent) == 0 || len(identity.Outdated(g.parties, version5)) > 0 {
		if len(run) == 0 {
			return nil, nil
		}
		open, ended = k.registry.votesFrom(group, run[0])
		for _, other := range slices.Concat(open, ended) { // it joins another party's vote if that covers no more
			if last := slices.Index(run, other.Decision.Span.Last); last >= 0 && !other.Decision.isWide() {
				run = run[:last+1]
			}
		}
		vote.Block, vote.Span = max(head, run[len(run)-1].block()), span{run[0], run[len(run)-1]}
		offer, narrow.count, narrow.motion = narrow, len(run), k.chain.newMotion(vote, g.parties, absent)
	}
	offer.Decision.setAnchor(anchor{1}) // publishAlone sets the true one
	subject := offer.Decision.subject()
	offer.id = crypto.Keccak256Hash(group[:], subject.First.bytes(), subject.Last.bytes())
	return offer, nil
}

// castWith returns the offers that one approval casts: this one, and the wide ones that leave out one of the same parties.
func (o *voidOffer) castWith(all map[common.Hash]*voidOffer) []*voidOffer {
	together := []*voidOffer{o}
	for _, other := range all {
		if other != o && o.isWide && other.isWide && other.first.Cause != CauseVote && overlaps(o.flagged(flagExpelled), other.flagged(flagExpelled)) {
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
			if offer.id == id {
				return offer.castWith(offers), nil
			}
		}
		return nil, fmt.Errorf("no group of this node waits for the decision %v now: see `quorumkit votes`", id)
	})
}

// withdrawVote takes back this node's vote in a group whose payload has arrived after all.
func (k *Keeper) withdrawVote(ctx context.Context, group common.Hash) error {
	_, err := k.cast(ctx, false, func(offers map[common.Hash]*voidOffer) ([]*voidOffer, error) {
		return without([]*voidOffer{offers[group]}, nil), nil
	})
	if err != nil {
		return err
	}
	return k.awaitChain(ctx, func() bool { return k.currentHolds()[group].Cause != CauseVote })
}

// cast sends this node's votes for some of the offers, and returns the hash of the first transaction.
func (k *Keeper) cast(ctx context.Context, approves bool, choose func(map[common.Hash]*voidOffer) ([]*voidOffer, error)) (first *common.Hash, _ error) {
	var votes []*motion
	var err error
	k.betweenBlocks(func() { votes, err = k.promise(approves, choose) }) // so that no step runs while the node votes to void it
	for _, vote := range votes {
		if present := k.manager.LastIdentity().Keys[:1]; !overlaps(present, vote.Parties) { // see registry.trusted
			absent, expelled := vote.flagged(flagAbsent), vote.flagged(flagExpelled)
			vote = k.chain.newMotion(vote.Decision, union(vote.Parties, present), absent)
			vote.setFlag(flagExpelled, expelled)
			vote.setFlag(flagAfter, present)
		}
		hash, failure := k.publishAlone(ctx, vote)
		first, err = cmp.Or(first, &hash), cmp.Or(err, failure)
	}
	return first, err
}

// promise stores votes before they are sent, so that a payload which arrives meanwhile does not run.
func (k *Keeper) promise(approves bool, choose func(map[common.Hash]*voidOffer) ([]*voidOffer, error)) (votes []*motion, _ error) {
	offers, err := k.offers()
	if err != nil {
		return nil, err
	}
	chosen, err := choose(offers)
	own := k.manager.LastIdentity().Keys
	for _, offer := range chosen {
		group, vote := partiesHash(offer.Parties), &offer.Decision
		cast, err := k.ballot(group, own)
		if err != nil {
			return votes, err
		} else if approves && overlaps(own, k.registry.approvers(offer.motion)) || !approves && cast.open == (reach{}) && cast.promised == (reach{}) {
			continue
		}
		// Until this vote is on the chain, one that was sent before may still get there, and end.
		promised := promise{Number: cast.number + 1, Span: vote.Span, IsWide: offer.isWide}
		if hasServed, err := k.journal.hasServed(group, vote.Span.First); err != nil {
			return votes, err
		} else if hasServed && approves {
			promised.Served = vote.Span.First
		}
		if before := cast.promised; before != (reach{}) {
			promised.Span = span{min(vote.Span.First, before.First), max(vote.Span.Last, before.Last)}
			promised.IsWide = before.IsWide && offer.isWide
		}
		if vote.Number = promised.Number; !approves {
			vote.Span = span{}
		}
		if err := save(k.journal.db, key(promiseKey, group[:]), promised, pebble.Sync); err != nil {
			return votes, err
		}
		votes = append(votes, offer.motion)
	}
	return votes, err
}
