package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// hasApproved reports whether this node has cast a vote with its present key. A former one may be a thief's.
func (k *Keeper) hasApproved(offer *voidOffer) bool {
	own := k.manager.LastIdentity().Keys
	return len(own) > 0 && slices.Contains(k.registry.Approvers(offer.Motion), own[0])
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

// withdrawVote takes back this node's votes against the first waiting step of a group, as its payload has arrived after all. For a
// change of parties, that may be a vote in the other group.
func (k *Keeper) withdrawVote(ctx context.Context, group common.Hash, step statedb.Waiting) error {
	_, err := k.cast(ctx, false, func(offers map[common.Hash]*voidOffer) (chosen []*voidOffer, _ error) {
		for _, each := range step.Groups {
			if votes, err := k.Ballot(each, k.manager.LastIdentity().Keys); err != nil {
				return nil, err
			} else if offers[each] != nil && (each == group || votes.HasVoted(step.At)) {
				chosen = append(chosen, offers[each])
			}
		}
		return chosen, nil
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
		if promised.Served = offer.served; !approves { // the vote may end first; but the node withdraws by itself, which acknowledges nothing
			promised.Served = cast.Served
		}
		if before := cast.Promised; before != (statedb.Reach{}) {
			promised.Span = wire.Span{First: min(vote.Span.First, before.First), Last: max(vote.Span.Last, before.Last)}
			promised.IsWide = before.IsWide && offer.IsWide
		}
		vote.SetVotedFrom(promised.Span.First)
		if vote.Number = promised.Number; !approves {
			vote.Span = wire.Span{}
		}
		if err := k.journal.SavePromise(group, promised); err != nil {
			return votes, err
		}
		votes = append(votes, offer.Motion)
	}
	return votes, err
}
