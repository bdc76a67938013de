package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

// The parties of a contract remove a party that is no member any more without its signature. That party cannot verify that the
// others have denied it, so the change is only a notice on its node. If its operator accepts the notice, the change takes effect
// in its own block, as it did on the other parties' nodes.

// maxNotices is the number of unanswered notices that the node keeps from one party of a group.
const maxNotices = 100

func (d *decided) isNotice() bool { return d.content().Kind == applyVote && !d.isOwn() }

// authors returns the parties that have signed a change, and that had its contracts.
func (d *decided) authors() []string {
	return slices.DeleteFunc(d.Motion.flagged(flagBefore), func(party string) bool { return !slices.Contains(d.Signers, party) })
}

// takesNotice reports whether a decision that this node has not signed is a new notice. The caller holds the lock.
func (r *registry) takesNotice(d *decided) bool {
	m, before, authors := &d.Motion, d.Motion.flagged(flagBefore), d.authors()
	if !d.isNotice() || !d.isUnanimous() || len(authors) == 0 || !overlaps(d.Own, before) || overlaps(d.Own, m.flagged(flagAfter)) {
		return false
	}
	unanswered := 0
	for _, earlier := range r.notices {
		if earlier.content().Proposal == m.Decision.Proposal || earlier.content().Change == m.Decision.Change {
			return false // the operator names a notice by its address
		}
		if r.answers[earlier.content().Change] == nil && earlier.authors()[0] == authors[0] && slices.Equal(earlier.Motion.flagged(flagBefore), before) {
			unanswered++
		}
	}
	return unanswered < maxNotices
}

// mayConcernContracts reports whether a notice is about a group of this node, and names no more keys than a network of this size
// can have had.
func (x *Executor) mayConcernContracts(notice *decided) bool {
	group := partiesHash(notice.Motion.flagged(flagBefore))
	return (x.registry.standing(group).wasOpened() || x.size(group) > 0) && len(notice.Motion.Parties) <= 2*len(x.manager.LastIdentity().Members)
}

// takesAnswer reports whether this node's answer to a notice is later than its last one, as any account can send an old one again.
func (r *registry) takesAnswer(d *decided) bool {
	last := r.answers[d.content().Change]
	return last == nil && r.changes[d.content().Change] == nil || last != nil && last.content().Block < d.content().Block
}

// countAnswer makes an accepted change a step of its block, or takes that back. An acceptance repeats the change, so a node that
// rebuilds its state does not depend on having kept the notice.
func (r *registry) countAnswer(d *decided) {
	id := d.content().Change
	if earlier := r.changes[id]; earlier != nil {
		r.steps[earlier.At.block()] = without(r.steps[earlier.At.block()], earlier.decided)
		delete(r.changes, id)
	}
	if r.answers[id] = d; d.content().Kind == acceptance {
		change := *d
		change.At = position(d.content().Number)
		r.changes[id] = &decidedChange{decided: &change}
		steps := append(slices.Clone(r.steps[change.At.block()]), &change)
		slices.SortFunc(steps, func(a, b *decided) int { return cmp.Compare(a.At, b.At) })
		r.steps[change.At.block()] = steps
	}
}

// undoForAnswer goes back to the block of a change whose effect on this node differs from the answer.
func (x *Executor) undoForAnswer(d *decided) error {
	effect, block, err := versionAt(x.store.db, key(effectKey, d.content().Change[:]), x.head.Number)
	if isAccepted := d.content().Kind == acceptance; err != nil || isAccepted == (len(effect) > 0) {
		return err
	} else if isAccepted {
		block = position(d.content().Number).block()
	}
	return errors.Join(x.store.db.Set(key(relevantKey, number(block)), nil, pebble.NoSync), x.undoFrom(block))
}

// A notice is a change that has removed this node unasked.
type notice struct {
	*decided
	answer uint8 // acceptance, objection or 0
}

// noticesFor returns the notices that are answered, and those of which an author is a member.
func (r *registry) noticesFor(identity *tm.Identity) (all []notice) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, d := range r.notices {
		if answer := r.answers[d.content().Change]; answer != nil {
			all = append(all, notice{d, answer.content().Kind})
		} else if slices.ContainsFunc(d.authors(), func(author string) bool { return identity.IsMember(identity.PresentKey(author)) }) {
			all = append(all, notice{decided: d})
		}
	}
	return all
}

func (n notice) isOpenFor(parties []string) bool {
	return n.answer == 0 && slices.Equal(n.Motion.flagged(flagBefore), parties)
}

// dependsOnNotice reports whether a transaction is signed for the chain id that its group has if an open notice is true.
func (r *blockRun) dependsOnNotice(t *Transaction) (bool, error) {
	for _, n := range r.registry.noticesFor(r.manager.LastIdentity()) {
		if t.Signed == nil || !n.isOpenFor(t.Parties) || n.At.block() >= r.block.number() {
			continue
		}
		leftBehind := groupLeftBehind(&proposal{Before: t.Parties}, n.content().Proposal)
		if _, _, err := t.signer(leftBehind.chainID(r.machine.config.ChainID)); err == nil {
			present, err := r.state.group(leftBehind.parties)
			return present != leftBehind, err // version 4 has applied such changes by itself
		}
	}
	return false, nil
}

// readNotices returns the notices whose proposals have arrived, as changes of parties. It leaves out those that version 4 has
// applied by itself, which have an account.
func (c *Changes) readNotices(ctx context.Context, wanted func(notice) bool) (all []PartyChange, _ error) {
	for _, n := range c.registry.noticesFor(c.manager.LastIdentity()) {
		address := n.content().Proposal
		if !wanted(n) || c.proposalAt(&address) != nil {
			continue
		}
		p, isKnown := c.noticed.Get(n.Transaction)
		if !isKnown {
			var err error
			if p, _, err = proposalOf(ctx, c.manager, &n.Motion); err != nil {
				return nil, err
			} else if p == nil {
				continue
			}
			c.noticed.Add(n.Transaction, p)
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.request(), Parties: p.Before, Proposer: n.authors()[0], Approved: n.Signers, Missing: n.Own,
			State: map[uint8]string{0: ChangeOpen, acceptance: ChangeDone, objection: ChangeDeclined}[n.answer], WasAbsent: true, IsNotice: true,
		}
		if n.answer == acceptance {
			change.Approved, change.Missing, change.HasApproved = union(n.Signers, n.Own), []string{}, true
		}
		all = append(all, change)
	}
	return all, nil
}

// checkNoNotice refuses a write to a group with an open notice. If the notice is true, the write would succeed only on this node.
func (c *Changes) checkNoNotice(ctx context.Context, parties []string) error {
	open, err := c.readNotices(ctx, func(n notice) bool { return n.isOpenFor(parties) })
	if len(open) == 0 {
		return err
	}
	return fmt.Errorf("%s has removed this node from contracts of this group while it was no member: approve or decline the change %v "+
		"first, with `quorumkit votes`", open[0].Proposer, open[0].Address)
}

// AnswerNotice accepts a change that has removed this node as absent, or objects to it. It returns nil if the address has no such
// change. A change without tags takes the objection as a vote.
func (k *Keeper) AnswerNotice(ctx context.Context, address common.Address, accepts bool) (*common.Hash, error) {
	notices := k.registry.noticesFor(k.manager.LastIdentity())
	i := slices.IndexFunc(notices, func(n notice) bool { return n.content().Proposal == address })
	if p := k.proposalAt(&address); i < 0 || p != nil && p.id(address) != notices[i].content().Change {
		return nil, nil
	}
	n := notices[i]
	answer := motion{*n.content(), n.Motion.Parties}
	answer.Decision.Kind, answer.Decision.Block, answer.Decision.Number = objection, k.Block(), uint64(n.At)
	if accepts {
		if err := k.checkUnusedSince(ctx, n); err != nil {
			return nil, err
		}
		answer.Decision.Kind = acceptance
	}
	hash, err := k.publishAlone(ctx, &answer)
	return &hash, err
}

// checkUnusedSince refuses to accept a removal that would change results which this node has served.
func (k *Keeper) checkUnusedSince(ctx context.Context, n notice) error {
	p, _, err := proposalOf(ctx, k.manager, &n.Motion)
	if p == nil {
		return cmp.Or(err, errors.New("the change's proposal has not arrived"))
	}
	for _, contract := range p.Contracts {
		if _, changed, err := versionAt(k.store.db, key(digestKey, contract[:]), math.MaxUint64); err != nil {
			return err
		} else if parties, _ := k.Contract(contract); changed > n.At.block() && slices.Equal(parties, p.Before) {
			return fmt.Errorf("the parties have still used %v with this node after they say that they removed it: decline the change", contract)
		}
	}
	return nil
}
