package ledger

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

const (
	recoveryPoll = 50 * time.Millisecond // while the node is behind
	membersPoll  = time.Second
)

// defaultRecoveryWait is the time for which a request waits for a node that is behind.
const defaultRecoveryWait = 10 * time.Second

// defaultComparisonWait is the longest time for which a comparison of payloads keeps the node syncing, as any member can drag its
// own out. That member then counts as one that does not answer. Only a node that takes no payloads without tags can go on like that.
const defaultComparisonWait = time.Minute

// Recovery is the part of the status that tells whether this node may lack private transactions.
type Recovery struct {
	Behind      []string      `json:"behind"` // keys of the members whose payloads are still being fetched or run
	NotCompared []NotCompared `json:"notCompared"`
}

// NotCompared is a member that has not answered since this node's start. It may have payloads that this node lacks.
type NotCompared struct {
	Party  string `json:"party"`
	Name   string `json:"name,omitempty"`
	Reason string `json:"reason"`
	// MayLack is set if the chain has a marker that may be for both. Their contracts then cannot be read.
	MayLack bool `json:"mayLack"`
}

// recovery follows the comparisons of payloads that the transaction manager makes with all members at its start. The node is
// current with a member once the comparison is done and the fetched payloads have run. Agreement.mu guards the fields.
type recovery struct {
	identity   *tm.Identity              // nil until the transaction manager has answered
	startClock uint64                    // the manager's clock in its first answer
	current    map[string]bool           // by key; this node's own keys are current once it has run the chain
	owners     map[common.Address]string // see ownersOf; kept up to date until the node is current with all
	rewinds    int                       // number of times that blocks were undone
	suspects   map[string]bool           // members to compare with again, because digests differ
	wake       chan struct{}
}

func newRecovery() recovery {
	return recovery{
		current: map[string]bool{}, suspects: map[string]bool{}, wake: make(chan struct{}, 1),
	}
}

// milestone is the point at which the payloads from a comparison have run.
type milestone struct {
	cursor   uint64 // of the arrivals
	block    uint64 // geth's latest block after the executor has read the arrivals
	hasBlock bool
}

// followComparisons keeps the recovery up to date until ctx ends.
func (a *Agreement) followComparisons(ctx context.Context) {
	milestones, began := map[string]*milestone{}, time.Now()
	for {
		pause := membersPoll
		if identity, err := a.manager.Refresh(ctx, nil); err != nil {
			began = time.Now() // the comparisons begin with the transaction manager
		} else {
			current := a.currentMembers(ctx, identity, milestones)
			if time.Since(began) > a.ComparisonWait && a.Journal.IsTagsOnly.Load() {
				identity = a.withoutWaiting(identity, current)
			}
			if a.updateRecovery(identity, current) {
				pause = recoveryPoll
			} else {
				a.onCurrent()
			}
			a.lock.Lock()
			a.wakeWaiters()
			a.lock.Unlock()
			a.compareWithSuspects(ctx)
		}
		select {
		case <-a.recovery.wake:
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// withoutWaiting returns a copy in which the comparisons that go on have failed, and those that wait for old blocks to run again.
func (a *Agreement) withoutWaiting(identity *tm.Identity, current map[string]bool) *tm.Identity {
	late := *identity
	late.Members = slices.Clone(late.Members)
	for i, member := range late.Members {
		if member.Comparison == tm.Comparing {
			late.Members[i].Comparison, late.Members[i].Problem = tm.ComparisonFailed, "it is still sending its payloads"
		} else if a.hasLateBlocks.Load() && member.Comparison != tm.ComparisonFailed && !current[member.Key] {
			late.Members[i].Comparison, late.Members[i].Problem = tm.ComparisonFailed, "this node still runs old blocks for late payloads"
		}
	}
	return &late
}

// currentMembers returns the members with which this node is current. It sets a milestone for each finished comparison.
func (a *Agreement) currentMembers(ctx context.Context, identity *tm.Identity, milestones map[string]*milestone) map[string]bool {
	var arrived uint64
	if cursor, err := a.Store.Cursor(); err == nil && cursor != nil {
		arrived = *cursor
	}
	height := sync.OnceValues(func() (uint64, error) { return a.height(ctx) })
	head, current := a.Block(), map[string]bool{}
	for _, member := range identity.Members {
		if !member.IsMember || member.Comparison == tm.Comparing || member.Comparison == tm.ComparisonFailed {
			delete(milestones, member.Key)
			continue
		}
		goal := milestones[member.Key]
		if goal == nil {
			goal = &milestone{cursor: identity.Fetched}
			milestones[member.Key] = goal
		}
		if !goal.hasBlock && arrived >= goal.cursor {
			block, err := height()
			goal.block, goal.hasBlock = block, err == nil
		}
		if goal.hasBlock && head >= goal.block {
			goal.block, current[member.Key] = 0, true // undoing blocks later does not change this
		}
	}
	return current
}

// updateRecovery applies an answer of the transaction manager, and reports whether the node is behind.
func (a *Agreement) updateRecovery(identity *tm.Identity, current map[string]bool) bool {
	a.lockAll()
	defer a.unlockAll()
	r := &a.recovery
	haveMembersChanged := r.identity == nil || !slices.EqualFunc(r.identity.Members, identity.Members, haveSameStanding)
	if haveMembersChanged || !maps.Equal(r.current, current) {
		maps.Copy(a.unsent, a.held)
		a.held = map[common.Address]bool{}
	}
	if r.identity == nil {
		r.startClock = identity.Clock
	} else if haveMembersChanged {
		a.onMembers() // a party that was to hand over a contract may have left
	}
	r.identity, r.current = identity, current
	isCurrent := r.isCurrent()
	if !isCurrent {
		r.owners = ownersOf(identity, a.MarkerAccounts)
	}
	a.unopened.Forget(func(sender common.Address) bool { return isCurrent || current[r.owners[sender]] })
	Wake(a.wake) // digests may have been held back
	return slices.ContainsFunc(identity.Members, r.isBehind)
}

func haveSameStanding(a, b tm.Member) bool { return a.Key == b.Key && a.IsMember == b.IsMember }

// compareWithSuspects makes the transaction manager compare payloads with the parties of contracts whose digests differ.
func (a *Agreement) compareWithSuspects(ctx context.Context) {
	r := &a.recovery
	a.lockAll()
	var parties []string
	for party := range r.suspects {
		parties = append(parties, party)
	}
	clear(r.suspects)
	a.unlockAll()
	if parties != nil && a.manager.Compare(ctx, a.manager.LastIdentity().Addressable(parties)) != nil {
		a.lockAll()
		defer a.unlockAll()
		for _, party := range parties {
			r.suspects[party] = true
		}
	}
}

// suspect schedules a comparison of payloads with these members.
func (r *recovery) suspect(parties ...string) {
	for _, party := range parties {
		r.suspects[party] = true
	}
	Wake(r.wake)
}

// isBehind reports whether payloads from a member are being fetched or run.
func (r *recovery) isBehind(member tm.Member) bool {
	return member.IsMember && !r.current[member.Key] && member.Comparison != tm.ComparisonFailed
}

// isMember reports whether a key is a member's, as far as this node knows.
func (r *recovery) isMember(key string) bool { return r.identity == nil || r.identity.IsMember(key) }

// isCurrentWith reports whether this node has run all payloads of those parties that are members.
func (r *recovery) isCurrentWith(parties []string) bool {
	return r.identity != nil && !slices.ContainsFunc(parties, func(party string) bool { return !r.current[party] && r.isMember(party) })
}

// isCurrent reports whether this node has run the payloads of all members.
func (r *recovery) isCurrent() bool {
	return r.identity != nil && !slices.ContainsFunc(r.identity.Members, func(m tm.Member) bool { return m.IsMember && !r.current[m.Key] })
}

// recoveryStatus returns the recovery for the status.
func (a *Agreement) recoveryStatus() Recovery {
	a.rLockAll()
	defer a.rUnlockAll()
	r := &a.recovery
	status := Recovery{Behind: []string{}, NotCompared: []NotCompared{}}
	if r.identity == nil {
		status.NotCompared = append(status.NotCompared, NotCompared{Reason: "the transaction manager has not answered yet"})
		return status
	}
	for _, member := range r.identity.Members {
		if r.isBehind(member) {
			status.Behind = append(status.Behind, member.Key)
		} else if member.IsMember && member.Comparison == tm.ComparisonFailed {
			mayLack := a.mayLackFrom(member.Key) && a.mayHaveUntagged() != nil
			status.NotCompared = append(status.NotCompared, NotCompared{member.Key, member.Name, member.Problem, mayLack})
		}
	}
	return status
}

// IsBehindWith reports whether payloads from a contract's parties are being fetched or run.
func (a *Agreement) IsBehindWith(contract common.Address) bool {
	a.rLockAll()
	defer a.rUnlockAll()
	return a.recovery.isBehindAny(a.Contracts[contract])
}

// isBehindAny reports whether payloads from one of these parties may be on their way.
func (r *recovery) isBehindAny(parties []string) bool {
	return slices.ContainsFunc(parties, func(party string) bool {
		return !r.current[party] && (r.identity == nil || r.isBehind(r.identity.Member(party)))
	})
}

// AwaitCompared waits until this node has run the payloads of some parties, and so knows whether their group has a past.
func (a *Agreement) AwaitCompared(ctx context.Context, parties []string) (err error) {
	a.Await(ctx, func() bool {
		a.rLockAll()
		defer a.rUnlockAll()
		err = a.judgeParties(parties, a.Head.Number)
		return err == nil || a.Journal.IsTagsOnly.Load() || a.mayHaveUntagged() == nil
	})
	if ctx.Err() == nil {
		return nil
	}
	return err
}
