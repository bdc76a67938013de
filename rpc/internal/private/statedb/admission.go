package statedb

import (
	"slices"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// The rule of consent: a decision changes a group on this node only if this node has signed it. Any account can send a record
// with any content, so admits is the only way into the registry, and into the store.
//
// The node keeps two kinds of records without its signature, and neither changes a result. Other parties' votes only count
// towards a vote that this node casts too. A notice only asks the operator. There is one exception: a vote that has ended without
// some parties gives up the group's secret on all nodes, as they would otherwise differ on which later markers count.

// admits reports whether the next decision of the chain has an effect. The caller holds the lock.
func (r *Registry) admits(d *wire.Decided) bool {
	content, g := d.Content(), r.groups[wire.PartiesHash(d.Motion.Parties)]
	if d.At <= r.last || content.Anchor() != (wire.Anchor{}) && content.Block >= d.At.Block() {
		return false
	} else if content.Kind == wire.VoidVote {
		return g != nil && g.takesVote(d)
	} else if !d.IsOwn() {
		return r.takesNotice(d)
	}
	isByAll, change := d.IsUnanimous() && wire.IsSubset(d.Motion.Parties, d.Signers), r.changes[content.Change]
	switch content.Kind {
	case wire.OpenNew, wire.OpenAgain:
		if g == nil {
			return isByAll && content.Number == 0
		}
		isOutdated := content.Block < g.givenUpAt && content.Anchor() != (wire.Anchor{}) // earlier releases have counted those that name no hash
		return isByAll && content.Kind == wire.OpenAgain && content.Number == uint64(len(g.keys)) && !isOutdated
	case wire.Checkpoint:
		return isByAll && g != nil && g.finalAt == 0 && content.Block >= g.keys[0].Opened
	case wire.ApplyVote:
		return d.IsUnanimous() && change == nil
	case wire.HandedOver:
		return d.IsUnanimous() && change != nil && !wire.IsSubset(d.Signers, change.Received)
	case wire.Objection, wire.Acceptance:
		return r.takesAnswer(d)
	case wire.Retirement:
		return wire.IsSubset(d.Motion.Parties, d.Signers) && wire.IsSubset(d.Motion.Parties, d.Own) && len(d.Motion.Voters()) > 0 &&
			len(r.notRetired(d.Motion.Flagged(wire.FlagAbsent))) > 0
	}
	return false
}

// WouldCount returns the next decision of the chain as it would count, and whether it would have an effect.
func (r *Registry) WouldCount(d *wire.Decided) (*wire.Decided, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	d = r.trusted(d)
	return d, r.admits(d)
}

// trusted returns the next decision without the signatures of this node's retired keys, unless a later key of its own has signed too.
// A vote or an answer has that key as a further party, which is taken out here.
func (r *Registry) trusted(given *wire.Decided) *wire.Decided {
	d := *given
	if d.Content().Kind == wire.VoidVote {
		return r.trustedVote(d)
	} else if !wire.Overlaps(d.Signers, r.notRetired(d.Own)) {
		d.Signers = wire.Without(d.Signers, d.Own...)
	}
	if kind := d.Content().Kind; kind == wire.Acceptance || kind == wire.Objection {
		const inChange = wire.FlagBefore | wire.FlagAfter
		d.Motion.Parties = d.Motion.Flagged(inChange)
		d.Content().Flags = slices.DeleteFunc(slices.Clone(d.Content().Flags), func(flags byte) bool { return flags&inChange == 0 })
	}
	return &d
}

// trustedVote is trusted for a vote. Any party can publish a vote again with its own signature added, or with others left out, so
// only the signatures count that are later than their key's last vote. The later key stays a signer on its own node, and so has a count
// of votes that the thief of a retired key cannot disturb.
func (r *Registry) trustedVote(d wire.Decided) *wire.Decided {
	deciding := r.notRetired(d.Own)
	if later := d.Motion.Flagged(wire.FlagAfter); len(later) == 1 {
		d.Motion.Parties, d.Signers = wire.Without(d.Motion.Parties, later...), wire.Without(d.Signers, wire.Without(later, d.Own...)...)
		d.Content().Flags = slices.DeleteFunc(slices.Clone(d.Content().Flags), func(flags byte) bool { return flags&wire.FlagAfter != 0 })
		if slices.Contains(deciding, later[0]) {
			deciding = later
		}
	}
	if g := r.groups[wire.PartiesHash(d.Motion.Parties)]; g != nil {
		d.Signers = slices.DeleteFunc(slices.Clone(d.Signers), func(party string) bool { return d.Content().Number <= g.numbers[party] })
	}
	if !wire.Overlaps(d.Signers, deciding) { // it counts like another party's, as it can give up the secret on the other nodes
		d.Own = nil
	}
	return &d
}

// CountsOnlyElsewhere reports whether the next decision would count but for a retired key. The other parties do not see the retirement.
func (r *Registry) CountsOnlyElsewhere(d *wire.Decided) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	isCommon := d.Content().Kind <= wire.HandedOver && !wire.IsSubset(d.Signers, d.Own)
	return isCommon && d.IsOwn() && !r.trusted(d).IsOwn() && r.admits(d)
}
