package private

import (
	"cmp"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// registry holds what follows from the decisions on the chain. It depends on no payload, so running blocks again does not change
// it. Only the executor adds to it. It is safe for concurrent use.
type registry struct {
	mu      sync.RWMutex
	last    position // of the latest decision
	groups  map[common.Hash]*openedGroup
	keys    []*tagKey
	changes map[common.Hash]*decidedChange // by proposal.id
	steps   map[uint64][]*decided          // by the block at whose end they take effect
	retired []string                       // own keys
}

// openedGroup is a group that has, or had, a secret.
type openedGroup struct {
	parties []string
	keys    []*tagKey
	// finalAt is the block from whose end on the group's results are final, or 0. Payloads without tags count only up to the
	// block cutoff then, and only if the checkpoint lists them.
	finalAt, cutoff uint64
	voting
}

// decidedChange is a change of parties that all voters have signed.
type decidedChange struct {
	*decided
	handover *decided // the first that this node has signed
	received []string // parties that have signed a handover
}

// load reads the decisions from the store.
func (r *registry) load(db pebble.Reader) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last, r.keys, r.retired = 0, nil, nil
	r.groups, r.changes, r.steps = map[common.Hash]*openedGroup{}, map[common.Hash]*decidedChange{}, map[uint64][]*decided{}
	return each(db, key(decisionKey), nil, func(_, value []byte) (bool, error) {
		d := new(decided)
		err := rlp.DecodeBytes(value, d)
		if err == nil {
			r.count(r.trusted(d))
		}
		return true, err
	})
}

// add counts the next decision of the chain. It returns the decision as it counts, and whether it has an effect.
func (r *registry) add(d *decided) (*decided, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	d = r.trusted(d)
	return d, d.At > r.last && r.count(d)
}

func (r *registry) count(d *decided) bool {
	r.last = d.At
	content, block := d.content(), d.At.block()
	g, change := r.groups[partiesHash(d.Motion.Parties)], r.changes[content.Change]
	isByAll := d.isUnanimous() && isSubset(d.Motion.Parties, d.Signers)
	switch {
	case content.Kind == openNew && isByAll && g == nil, content.Kind == openAgain && isByAll:
		return r.open(g, d)
	case content.Kind == checkpoint && isByAll && g != nil && g.finalAt == 0 && content.Block >= g.keys[0].opened:
		g.finalAt, g.cutoff = block, content.Block
		r.steps[g.cutoff] = append(r.steps[g.cutoff], d)
	case content.Kind == applyVote && d.isUnanimous() && (d.isOwn() && (change == nil || !change.isOwn()) || change == nil && r.mayRemove(d)):
		r.changes[content.Change] = &decidedChange{decided: d}
		r.steps[block] = append(r.steps[block], d)
	case content.Kind == handedOver && d.isUnanimous() && change != nil:
		if change.received = union(change.received, d.Signers); change.handover == nil && d.isOwn() {
			change.handover = d
		}
	case content.Kind == objection && change != nil && overlaps(d.Signers, change.Motion.flagged(flagAbsent)) &&
		slices.Equal(d.Motion.Parties, change.Motion.Parties):
		r.steps[block] = append(r.steps[block], d)
	case content.Kind == voidVote && g != nil:
		return g.countVote(d)
	case content.Kind == retirement && isSubset(d.Motion.Parties, d.Signers) && isSubset(d.Motion.Parties, d.Own) && len(d.Motion.voters()) > 0:
		r.retired = union(r.retired, d.Motion.flagged(flagAbsent))
	default:
		return false
	}
	return true
}

// trusted returns a decision without the signatures of this node's retired keys, unless a later key of its own has signed too. A
// vote has that key as a further party, which is taken out here.
func (r *registry) trusted(given *decided) *decided {
	d := *given
	if !overlaps(d.Signers, without(d.Own, r.retired...)) {
		d.Signers = without(d.Signers, d.Own...)
	}
	if later := d.Motion.flagged(flagAfter); d.content().Kind == voidVote {
		d.Motion.Parties, d.Signers = without(d.Motion.Parties, later...), without(d.Signers, later...)
		d.content().Flags = slices.DeleteFunc(slices.Clone(d.content().Flags), func(flags byte) bool { return flags&flagAfter != 0 })
	}
	return &d
}

func (r *registry) areRetired(keys []string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return isSubset(keys, r.retired)
}

// open gives a group its next secret. g is nil before the first.
func (r *registry) open(g *openedGroup, d *decided) bool {
	hash, block := partiesHash(d.Motion.Parties), d.At.block()
	if g == nil {
		g = &openedGroup{parties: d.Motion.Parties}
	}
	if d.content().Number != uint64(len(g.keys)) {
		return false
	}
	if d.content().Kind == openNew {
		g.finalAt = block
	}
	g.close(block)
	k := newTagKey(d.Secret, hash, block)
	g.keys, g.excluded, r.keys, r.groups[hash] = append(g.keys, &k), nil, append(r.keys, &k), g
	return true
}

// close ends the use of the group's secret after a block.
func (g *openedGroup) close(block uint64) {
	for _, k := range g.keys {
		k.closed = cmp.Or(k.closed, block)
	}
}

// mayRemove reports whether a change that this node has not signed may remove it as absent. Only a party can do that, and not
// one that the others have shut out.
func (r *registry) mayRemove(d *decided) bool {
	before := d.Motion.flagged(flagBefore)
	signers := d.Signers
	if g := r.groups[partiesHash(before)]; g != nil {
		signers = without(signers, g.excluded...)
	}
	return overlaps(signers, before) && overlaps(d.Own, before) && !overlaps(d.Own, d.Motion.flagged(flagAfter))
}

// standing is a copy of what the registry has about a group. The zero value is a group that was never opened.
type standing struct {
	parties         []string
	key             tagKey // the latest
	secrets         int
	openedAt        uint64
	finalAt, cutoff uint64
}

func (s standing) wasOpened() bool { return s.secrets > 0 }
func (s standing) isOpen() bool    { return s.wasOpened() && s.key.closed == 0 }
func (s standing) isFinal() bool   { return s.finalAt != 0 }

// isFinalAfter reports whether the group was final at the end of a block.
func (s standing) isFinalAfter(block uint64) bool { return s.isFinal() && s.finalAt <= block }

// needsTagsIn reports whether payloads without tags can no longer change the group in a block.
func (s standing) needsTagsIn(block uint64) bool { return s.isFinal() && block > s.cutoff }

func (r *registry) standing(group common.Hash) standing {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	if g == nil {
		return standing{}
	}
	return standing{g.parties, *g.keys[len(g.keys)-1], len(g.keys), g.keys[0].opened, g.finalAt, g.cutoff}
}

// keyOf returns the key that has tagged some data. It first tries those of a likely group.
func (r *registry) keyOf(data, input []byte, block uint64, likely common.Hash) (tagKey, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if g := r.groups[likely]; g != nil {
		if k, ok := findKey(g.keys, data, input, block); ok {
			return k, true
		}
	}
	return findKey(r.keys, data, input, block)
}

// stepsIn returns the decisions that take effect at the end of a block, in order.
func (r *registry) stepsIn(block uint64) []*decided {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.steps[block]
}

func (r *registry) change(id common.Hash) (change decidedChange, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if found := r.changes[id]; found != nil {
		return *found, true
	}
	return change, false
}

// notFinal returns the parties of the groups that are open and lack their checkpoint.
func (r *registry) notFinal() (all [][]string) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, g := range r.groups {
		if g.finalAt == 0 {
			all = append(all, g.parties)
		}
	}
	return all
}

func (r *registry) isEmpty() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.groups) == 0
}
