package private

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
)

// If payloads are lost or withheld for good, the parties vote to void their markers. Each vote is a record of its own, so the
// chain decides whether the last approval or a withdrawal came first. A node does not run what it has voted to void.

// voting holds the votes of one group.
type voting struct {
	numbers  map[string]uint64   // of each party's latest vote
	open     map[string]*decided // by party
	agreed   map[span][]string   // parties for which a span is void; they cannot withdraw
	voided   []span              // for this node
	voidedIn map[span]uint64     // the block in which each of those was decided
	excluded []string            // parties that know the last secret, and were not asked
}

// countVote replaces the open vote of the signers. A vote for the empty span withdraws it.
func (g *openedGroup) countVote(d *decided) (counts bool) {
	if g.open == nil {
		g.numbers, g.open, g.agreed = map[string]uint64{}, map[string]*decided{}, map[span][]string{}
		g.voidedIn = map[span]uint64{}
	}
	vote := d.content()
	for _, party := range d.Signers {
		if vote.Number > g.numbers[party] && vote.Span.Last.block() < d.At.block() {
			g.numbers[party], g.open[party], counts = vote.Number, d, true
			if vote.Span == (span{}) {
				delete(g.open, party)
			}
		}
	}
	for g.endOneVote(d.At.block()) {
	}
	return counts
}

// endOneVote ends a vote that has all its approvals, and reports whether there was one.
func (g *openedGroup) endOneVote(block uint64) bool {
	for _, party := range g.parties {
		d := g.open[party]
		if d == nil {
			continue
		}
		voided, approvers := d.content().Span, g.approvers(d.content())
		if !isSubset(d.Motion.voters(), approvers) {
			continue
		}
		for _, approver := range approvers {
			if vote := g.open[approver]; vote != nil && vote.content().Span == voided {
				delete(g.open, approver)
			}
		}
		if g.agreed[voided] = approvers; overlaps(approvers, d.Own) {
			g.voided, g.voidedIn[voided] = append(g.voided, voided), cmp.Or(g.voidedIn[voided], block)
		}
		// A party that was not asked could hold the group again and again, so its secret must become worthless.
		if absent := d.Motion.flagged(flagAbsent); len(absent) > 0 {
			if g.close(block); overlaps(approvers, d.Own) {
				g.excluded = union(g.excluded, absent)
			}
		}
		return true
	}
	return false
}

// approvers returns the parties that have cast the same vote. They must also agree on who is asked, or it could end for some
// of them and not for the others.
func (g *openedGroup) approvers(vote *decision) []string {
	parties := union(g.agreed[vote.Span])
	for party, d := range g.open {
		if d.content().Span == vote.Span && bytes.Equal(d.content().Flags, vote.Flags) {
			parties = append(parties, party)
		}
	}
	return union(parties)
}

// ballot is what a node knows about the votes in a group.
type ballot struct {
	voided   []span
	own      span   // of this node's open vote
	number   uint64 // of its latest vote
	proposed []span // by any party
}

func (b ballot) isVoid(at position) bool {
	return slices.ContainsFunc(b.voided, func(s span) bool { return s.has(at) })
}

// ballot returns the votes on the chain for a node with these keys.
func (r *registry) ballot(group common.Hash, own []string) (b ballot) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	if g == nil || g.open == nil {
		return b
	}
	b.voided, b.proposed = g.voided, slices.Collect(maps.Keys(g.agreed))
	for party, d := range g.open {
		if b.proposed = append(b.proposed, d.content().Span); slices.Contains(own, party) {
			b.own = d.content().Span
		}
	}
	for _, party := range own {
		b.number = max(b.number, g.numbers[party])
	}
	return b
}

func (r *registry) approvers(vote *motion) []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if g := r.groups[partiesHash(vote.Parties)]; g != nil {
		return g.approvers(&vote.Decision)
	}
	return nil
}

// wasVoidedBefore reports whether an earlier block has made a span void for this node. A repeated vote then changes nothing.
func (r *registry) wasVoidedBefore(group common.Hash, voided span, block uint64) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	return g != nil && g.voidedIn[voided] != 0 && g.voidedIn[voided] < block
}

// isVoidedSince reports whether transactions from before a change were voided after their results had been handed over. The new
// parties keep those results, so this node's own copy is no longer the group's state.
func (r *registry) isVoidedSince(change decidedChange) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[partiesHash(change.Motion.flagged(flagBefore))]
	return g != nil && change.handover != nil && slices.ContainsFunc(g.voided, func(s span) bool {
		return s.First < change.At+firstChangeStep && g.voidedIn[s] > change.handover.At.block()
	})
}

// promise covers the votes that this node has sent, and that may not be on the chain yet.
type promise struct {
	Number uint64
	Span   span
}

// ballot is like that of the registry, and also counts this node's promise.
func (l *ledger) ballot(group common.Hash, own []string) (ballot, error) {
	b := l.registry.ballot(group, own)
	var promised promise
	_, err := l.store.load(key(promiseKey, group[:]), &promised)
	if promised.Number > b.number {
		b.own, b.number = promised.Span, promised.Number
	}
	return b, err
}

// maxVoided is the number of transactions that one vote covers.
const maxVoided = 10_000

// A voidOffer is the vote that would end a group's hold.
type voidOffer struct {
	*motion
	id    common.Hash
	count int
}

// offer returns the vote to void the group's first markers that lack their payloads. It joins another party's vote if that
// covers no more.
func (k *Keeper) offer(group common.Hash) (*voidOffer, error) {
	identity, parties := k.manager.LastIdentity(), k.registry.standing(group).parties
	votes, ballotErr := k.ballot(group, identity.Keys)
	var lacking []position
	err := k.store.eachWaiting(group, func(w waiting) bool {
		if w.Cause != CauseGroup {
			lacking = append(lacking, w.At)
		}
		return w.Cause != CauseGroup && len(lacking) < maxVoided
	})
	if err = errors.Join(err, ballotErr); err != nil || len(lacking) == 0 || parties == nil {
		return nil, err
	}
	for _, proposed := range votes.proposed {
		if last := slices.Index(lacking, proposed.Last); proposed.First == lacking[0] && last >= 0 {
			lacking = lacking[:last+1]
		}
	}
	voided := span{lacking[0], lacking[len(lacking)-1]}
	vote := k.chain.newMotion(decision{Kind: voidVote, Span: voided}, parties, identity.Departed(parties))
	return &voidOffer{vote, crypto.Keccak256Hash(group[:], voided.First.bytes(), voided.Last.bytes()), len(lacking)}, nil
}

// Void votes to go on without the payloads that a [Hold] waits for, or withdraws that vote. It returns the hash of the vote's
// transaction, or nil if the node has voted so already.
func (k *Keeper) Void(ctx context.Context, id common.Hash, approves bool) (*common.Hash, error) {
	if _, err := k.manager.Refresh(ctx, nil); err != nil { // a party may have been denied a moment ago
		return nil, err
	}
	vote, err := k.promise(id, approves)
	if vote == nil || err != nil {
		return nil, err
	}
	if present := k.manager.LastIdentity().Keys[:1]; !overlaps(present, vote.Parties) { // see registry.trusted
		vote = k.chain.newMotion(vote.Decision, union(vote.Parties, present), vote.flagged(flagAbsent))
		vote.setFlag(flagAfter, present)
	}
	hash, err := k.publishAlone(ctx, vote)
	return &hash, err
}

// promise stores a vote before it is sent, so that a payload which arrives meanwhile does not run.
func (k *Keeper) promise(id common.Hash, approves bool) (*motion, error) {
	k.running.Lock()
	defer k.running.Unlock()
	own := k.manager.LastIdentity().Keys
	for group := range k.currentHolds() {
		offer, err := k.offer(group)
		if err != nil {
			return nil, err
		} else if offer == nil || offer.id != id {
			continue
		}
		votes, err := k.ballot(group, own)
		if err != nil || approves && overlaps(own, k.registry.approvers(offer.motion)) || !approves && votes.own == (span{}) {
			return nil, err
		}
		vote := &offer.Decision
		promised := promise{votes.number + 1, span{vote.Span.First, max(vote.Span.Last, votes.own.Last)}}
		if vote.Number = promised.Number; !approves {
			vote.Span = span{}
		}
		return offer.motion, save(k.store.db, key(promiseKey, group[:]), promised, pebble.Sync)
	}
	return nil, fmt.Errorf("no group of this node waits for the decision %v now: see `quorumkit votes`", id)
}

// withdrawVote takes back this node's vote in a group whose payload has arrived after all.
func (k *Keeper) withdrawVote(ctx context.Context, group common.Hash) error {
	offer, err := k.offer(group)
	if offer == nil || err != nil {
		return err
	}
	if _, err := k.Void(ctx, offer.id, false); err != nil {
		return err
	}
	return k.awaitChain(ctx, func() bool { return k.currentHolds()[group].Cause != CauseVote })
}
