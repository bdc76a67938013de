package private

import (
	"context"
	"slices"
)

// The rule of consent: a decision changes a group on this node only if this node has signed it. Any account can send a record
// with any content, so admits is the only way into the registry, and into the store.
//
// The node keeps two kinds of records without its signature, and neither changes a result. Other parties' votes only count
// towards a vote that this node casts too. A notice only asks the operator. There is one exception: a vote that has ended without
// some parties gives up the group's secret on all nodes, as they would otherwise differ on which later markers count.

// admits reports whether the next decision of the chain has an effect. The caller holds the lock.
func (r *registry) admits(d *decided) bool {
	content, g := d.content(), r.groups[partiesHash(d.Motion.Parties)]
	if d.At <= r.last || content.anchor() != (anchor{}) && content.Block >= d.At.block() {
		return false
	} else if content.Kind == voidVote {
		return g != nil && g.takesVote(d)
	} else if !d.isOwn() {
		return r.takesNotice(d)
	}
	isByAll, change := d.isUnanimous() && isSubset(d.Motion.Parties, d.Signers), r.changes[content.Change]
	switch content.Kind {
	case openNew, openAgain:
		return isByAll && (g == nil && content.Number == 0 || g != nil && content.Kind == openAgain && content.Number == uint64(len(g.keys)))
	case checkpoint:
		return isByAll && g != nil && g.finalAt == 0 && content.Block >= g.keys[0].opened
	case applyVote:
		return d.isUnanimous() && change == nil
	case handedOver:
		return d.isUnanimous() && change != nil && !isSubset(d.Signers, change.received)
	case objection, acceptance:
		return r.takesAnswer(d)
	case retirement:
		return isSubset(d.Motion.Parties, d.Signers) && isSubset(d.Motion.Parties, d.Own) && len(d.Motion.voters()) > 0 &&
			!isSubset(d.Motion.flagged(flagAbsent), r.retired)
	}
	return false
}

// wouldCount returns the next decision of the chain as it would count, and whether it would have an effect.
func (r *registry) wouldCount(d *decided) (*decided, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	d = r.trusted(d)
	return d, r.admits(d)
}

// trusted returns a decision without the signatures of this node's retired keys, unless a later key of its own has signed too. A
// vote has that key as a further party, which is taken out here.
func (r *registry) trusted(given *decided) *decided {
	d := *given
	if !overlaps(d.Signers, without(d.Own, r.retired...)) {
		d.Signers = without(d.Signers, d.Own...)
	}
	if later := d.Motion.flagged(flagAfter); d.content().Kind == voidVote && len(later) == 1 {
		d.Motion.Parties, d.Signers = without(d.Motion.Parties, later...), without(d.Signers, later...)
		d.content().Flags = slices.DeleteFunc(slices.Clone(d.content().Flags), func(flags byte) bool { return flags&flagAfter != 0 })
	}
	return &d
}

// admit checks a record whole. Verifying it takes time for each party that it names, so that comes last.
func (x *Executor) admit(ctx context.Context, d *decided) (bool, error) {
	trusted, hasEffect := x.registry.wouldCount(d)
	if !hasEffect || trusted.isNotice() && !x.mayConcernContracts(d) {
		return false, nil
	}
	if isOfThisChain, err := x.chain.isOfThisChain(ctx, d.content()); !isOfThisChain || err != nil {
		return false, err
	}
	verified, err := x.manager.OpenRecord(ctx, d.record)
	if verified != nil {
		d.Secret, d.record = verified.Secret, nil
	}
	return verified != nil, err
}
