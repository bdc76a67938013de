package private

import (
	"cmp"
	"maps"
	"math"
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
	notices []*decided                     // see notice.go
	answers map[common.Hash]*decided       // this node's latest answer to a notice, by proposal.id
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

// decidedChange is a change of parties that all voters have signed, and this node too.
type decidedChange struct {
	*decided
	handover *decided // the first
	received []string // parties that have signed a handover
}

// load reads the decisions from the store.
func (r *registry) load(db pebble.Reader) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last, r.keys, r.retired, r.notices, r.answers = 0, nil, nil, nil, map[common.Hash]*decided{}
	r.groups, r.changes, r.steps = map[common.Hash]*openedGroup{}, map[common.Hash]*decidedChange{}, map[uint64][]*decided{}
	return each(db, key(decisionKey), nil, func(_, value []byte) (bool, error) {
		d := new(decided)
		err := rlp.DecodeBytes(value, d)
		if d = r.trusted(d); err == nil && r.admits(d) { // version 4 has stored more
			r.count(d)
		}
		return true, err
	})
}

// add counts the next decision of the chain, which must have been admitted. It returns the decision as it counts.
func (r *registry) add(d *decided) *decided {
	r.mu.Lock()
	defer r.mu.Unlock()
	d = r.trusted(d)
	r.count(d)
	return d
}

func (r *registry) count(d *decided) {
	r.last = d.At
	content, block := d.content(), d.At.block()
	switch g := r.groups[partiesHash(d.Motion.Parties)]; content.Kind {
	case openNew, openAgain:
		r.open(g, d)
	case checkpoint:
		g.finalAt, g.cutoff = block, content.Block
		r.steps[g.cutoff] = append(r.steps[g.cutoff], d)
	case applyVote:
		if d.isNotice() {
			r.notices = append(r.notices, d)
		} else {
			r.changes[content.Change], r.steps[block] = &decidedChange{decided: d}, append(r.steps[block], d)
		}
	case handedOver:
		change := r.changes[content.Change]
		change.received, change.handover = union(change.received, d.Signers), cmp.Or(change.handover, d)
	case objection, acceptance:
		r.countAnswer(d)
	case voidVote:
		g.countVote(d)
	case retirement:
		r.retired = union(r.retired, d.Motion.flagged(flagAbsent))
	}
}

func (r *registry) areRetired(keys []string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return isSubset(keys, r.retired)
}

// open gives a group its next secret. g is nil before the first.
func (r *registry) open(g *openedGroup, d *decided) {
	hash, block := partiesHash(d.Motion.Parties), d.At.block()
	if g == nil {
		g = &openedGroup{parties: d.Motion.Parties}
	}
	if d.content().Kind == openNew {
		g.finalAt = block
	}
	g.close(block)
	k := newTagKey(d.Secret, hash, block)
	g.keys, r.keys, r.groups[hash] = append(g.keys, &k), append(r.keys, &k), g
}

// close ends the use of the group's secret after a block.
func (g *openedGroup) close(block uint64) {
	for _, k := range g.keys {
		k.closed = cmp.Or(k.closed, block)
	}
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

// step returns the place of a change in the order of execution.
func (c decidedChange) step() position { return c.At + firstChangeStep }

// nextChange returns the first step after a position that takes contracts from a group or gives it some.
func (r *registry) nextChange(parties []string, after position) position {
	r.mu.RLock()
	defer r.mu.RUnlock()
	next := position(math.MaxUint64)
	for _, c := range r.changes {
		if c.step() > after && (slices.Equal(c.Motion.flagged(flagBefore), parties) || slices.Equal(c.Motion.flagged(flagAfter), parties)) {
			next = min(next, c.step())
		}
	}
	return next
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

// latest returns the position of the latest decision.
func (r *registry) latest() position {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.last
}

func (r *registry) opened() []common.Hash {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(maps.Keys(r.groups))
}

func (r *registry) isEmpty() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.groups) == 0
}

// firstFinalBlock returns the first block in which one of the groups can have final results.
func (r *registry) firstFinalBlock() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	first := uint64(math.MaxUint64)
	for _, g := range r.groups {
		if g.finalAt != 0 {
			first = min(first, g.finalAt+1)
		}
	}
	return first
}
