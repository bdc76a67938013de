package statedb

import (
	"cmp"
	"maps"
	"math"
	"math/big"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Registry holds what follows from the decisions on the chain. It depends on no payload, so running blocks again does not change
// it. Only the executor adds to it. It is safe for concurrent use.
type Registry struct {
	mu      sync.RWMutex
	last    wire.Position // of the latest decision
	groups  map[common.Hash]*openedGroup
	keys    []*wire.TagKey
	changes map[common.Hash]*DecidedChange // by Proposal.ID
	steps   map[uint64][]*wire.Decided     // by the block at whose end they take effect
	retired map[string]uint64              // the block in which this node has retired each of its former keys
	renewed []string                       // see RenewedKeys
	notices []*wire.Decided                // see notice.go
	answers map[common.Hash]*wire.Decided  // this node's latest answer to a notice, by Proposal.ID

	network  atomic.Pointer[big.Int]
	chainIDs sync.Map // by origin; see tenure.go
}

// openedGroup is a group that has, or had, a secret.
type openedGroup struct {
	parties []string
	keys    []*wire.TagKey
	// finalAt is the block from whose end on the group's results are final, or 0. Payloads without tags count only up to the
	// block cutoff then, and only if the checkpoint lists them.
	finalAt, cutoff uint64
	signedAt        uint64 // the parties had run this block when they signed the first opening
	voting
}

// DecidedChange is a change of parties that all voters have signed, and this node too.
type DecidedChange struct {
	*wire.Decided
	Handover *wire.Decided // the first
	Received []string      // parties that have signed a handover
}

// Load reads the decisions from the store.
func (r *Registry) Load(s *Store) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reset()
	return eachKey(s.db, keyOf(decisionKey), nil, func(_, value []byte) (bool, error) {
		d := new(wire.Decided)
		err := rlp.DecodeBytes(value, d)
		if d = r.trusted(d); err == nil && r.admits(d) { // version 4 has stored more
			r.count(d)
		}
		return true, err
	})
}

func (r *Registry) reset() {
	r.last, r.keys, r.notices, r.renewed, r.retired, r.answers = 0, nil, nil, nil, map[string]uint64{}, map[common.Hash]*wire.Decided{}
	r.groups, r.changes, r.steps = map[common.Hash]*openedGroup{}, map[common.Hash]*DecidedChange{}, map[uint64][]*wire.Decided{}
}

// Add counts the next decision of the chain, which must have been admitted. It returns the decision as it counts.
func (r *Registry) Add(d *wire.Decided) *wire.Decided {
	r.mu.Lock()
	defer r.mu.Unlock()
	d = r.trusted(d)
	r.count(d)
	return d
}

func (r *Registry) count(d *wire.Decided) {
	r.last = d.At
	content, block := d.Content(), d.At.Block()
	switch g := r.groups[wire.PartiesHash(d.Motion.Parties)]; content.Kind {
	case wire.OpenNew, wire.OpenAgain:
		r.open(g, d)
	case wire.Checkpoint:
		g.finalAt, g.cutoff = block, content.Block
		r.steps[g.cutoff] = append(r.steps[g.cutoff], d)
	case wire.ApplyVote:
		if d.IsNotice() {
			r.notices = append(r.notices, d)
		} else {
			r.changes[content.Change], r.steps[block] = &DecidedChange{Decided: d}, append(r.steps[block], d)
		}
	case wire.HandedOver:
		change := r.changes[content.Change]
		change.Received, change.Handover = wire.Union(change.Received, d.Signers), cmp.Or(change.Handover, d)
	case wire.Objection, wire.Acceptance:
		r.countAnswer(d)
	case wire.VoidVote:
		g.countVote(d)
	case wire.Retirement:
		r.renewed = d.Motion.Voters()
		for _, key := range r.notRetired(d.Motion.Flagged(wire.FlagAbsent)) {
			r.retired[key] = block
		}
	}
}

// notRetired returns those of some keys that this node has not retired. The caller holds the lock.
func (r *Registry) notRetired(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return r.retired[key] != 0 })
}

func (r *Registry) AreRetired(keys []string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.notRetired(keys)) == 0
}

// WasRetiredBefore reports whether this node had retired one of some keys before a block.
func (r *Registry) WasRetiredBefore(keys []string, block uint64) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.ContainsFunc(keys, func(key string) bool { return r.retired[key] != 0 && r.retired[key] < block })
}

// open gives a group its next secret. g is nil before the first.
func (r *Registry) open(g *openedGroup, d *wire.Decided) {
	hash, block := wire.PartiesHash(d.Motion.Parties), d.At.Block()
	if g == nil {
		g = &openedGroup{parties: d.Motion.Parties, signedAt: d.Content().Block}
	}
	if d.Content().Kind == wire.OpenNew {
		g.finalAt = block
	}
	g.close(block)
	k := wire.NewTagKey(d.Secret, hash, block)
	g.keys, r.keys, r.groups[hash] = append(g.keys, &k), append(r.keys, &k), g
}

// close ends the use of the group's secret after a block.
func (g *openedGroup) close(block uint64) {
	for _, k := range g.keys {
		k.Closed = cmp.Or(k.Closed, block)
	}
}

// standing is a copy of what the registry has about a group. The zero value is a group that was never opened.
type standing struct {
	Parties            []string
	Key                wire.TagKey // the latest
	Secrets            int
	SignedAt, OpenedAt uint64
	FinalAt, Cutoff    uint64
	OpensFrom          uint64 // the first block that its next opening may name
}

func (s standing) WasOpened() bool { return s.Secrets > 0 }
func (s standing) IsOpen() bool    { return s.WasOpened() && s.Key.Closed == 0 }
func (s standing) IsFinal() bool   { return s.FinalAt != 0 }

// beganFinal reports whether the group has no past without tags.
func (s standing) beganFinal() bool { return s.NeedsTagsIn(1) }

// wasOpeningIn reports whether the first opening was signed and not on the chain yet in a block. A party can keep it back for long.
func (s standing) wasOpeningIn(block uint64) bool { return s.SignedAt < block && block <= s.OpenedAt }

// IsFinalAfter reports whether the group was final at the end of a block.
func (s standing) IsFinalAfter(block uint64) bool { return s.IsFinal() && s.FinalAt <= block }

// NeedsTagsIn reports whether payloads without tags can no longer change the group in a block.
func (s standing) NeedsTagsIn(block uint64) bool { return s.IsFinal() && block > s.Cutoff }

func (r *Registry) Standing(group common.Hash) standing {
	r.mu.RLock()
	defer r.mu.RUnlock()
	g := r.groups[group]
	if g == nil {
		return standing{}
	}
	key := *g.keys[len(g.keys)-1]
	return standing{g.parties, key, len(g.keys), g.signedAt, g.keys[0].Opened, g.finalAt, g.cutoff, max(key.Closed, g.givenUpAt)}
}

// KeyOf returns the key that has tagged some data. It first tries those of a likely group.
func (r *Registry) KeyOf(data, input []byte, block uint64, likely common.Hash) (wire.TagKey, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if g := r.groups[likely]; g != nil {
		if k, ok := wire.FindKey(g.keys, data, input, block); ok {
			return k, true
		}
	}
	return wire.FindKey(r.keys, data, input, block)
}

// StepsIn returns the decisions that take effect at the end of a block, in order.
func (r *Registry) StepsIn(block uint64) []*wire.Decided {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.steps[block]
}

// Step returns the place of a change in the order of execution.
func (c DecidedChange) Step() wire.Position { return c.At + wire.FirstChangeStep }

// NextChange returns the first step after a position that takes contracts from a group or gives it some.
func (r *Registry) NextChange(parties []string, after wire.Position) wire.Position {
	r.mu.RLock()
	defer r.mu.RUnlock()
	next := wire.Position(math.MaxUint64)
	for _, c := range r.changes {
		if c.Step() > after && (slices.Equal(c.Motion.Flagged(wire.FlagBefore), parties) || slices.Equal(c.Motion.Flagged(wire.FlagAfter), parties)) {
			next = min(next, c.Step())
		}
	}
	return next
}

// ChangesFrom returns the changes of parties from a block on, in order.
func (r *Registry) ChangesFrom(block uint64) (all []*wire.Decided) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, c := range r.changes {
		if c.At.Block() >= block {
			all = append(all, c.Decided)
		}
	}
	slices.SortFunc(all, func(a, b *wire.Decided) int { return cmp.Compare(a.At, b.At) })
	return all
}

func (r *Registry) Change(id common.Hash) (change DecidedChange, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if found := r.changes[id]; found != nil {
		return *found, true
	}
	return change, false
}

// NotFinal returns the parties of the groups that are open and lack their checkpoint.
func (r *Registry) NotFinal() (all [][]string) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, g := range r.groups {
		if g.finalAt == 0 {
			all = append(all, g.parties)
		}
	}
	return all
}

// Latest returns the position of the latest decision.
func (r *Registry) Latest() wire.Position {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.last
}

func (r *Registry) Opened() []common.Hash {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(maps.Keys(r.groups))
}

func (r *Registry) IsEmpty() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.groups) == 0
}

// FirstFinalBlock returns the first block in which one of the groups can have final results.
func (r *Registry) FirstFinalBlock() uint64 {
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

// NeedsSnapshot reports whether a node with these keys takes the contracts from a snapshot. It does if it joins, or if its own
// copy could still change.
func (r *Registry) NeedsSnapshot(h *Handover, own []string) bool {
	return wire.Overlaps(own, h.After()) && !(wire.Overlaps(own, h.Before) && r.Standing(wire.PartiesHash(h.Before)).IsFinalAfter(h.Block-1))
}
