package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/crypto"
	"golang.org/x/sync/singleflight"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

var (
	KeeperPoll = time.Second
	// TurnLength is the time that a party leaves to each party before it, so that usually only one proposes a decision.
	TurnLength = 3 * time.Second
	FirstRetry = time.Second
)

const (
	lastRetry = time.Minute
	// Only maxNewTasks run at once, but a task counts as new for a short time only. Any member can cause tasks that wait for it.
	maxNewTasks = 16
	newFor      = 2 * time.Second
	// failingAfter is the number of failed attempts after which the status reports a task.
	failingAfter = 5
)

// Keeper makes this node's decisions with the other parties: it opens groups, makes older ones final, carries out approved changes
// of parties, and votes. It is safe for concurrent use.
type Keeper struct {
	*backend
	Changes  *Changes
	Publish  wire.Publisher
	wake     chan struct{}
	deciding singleflight.Group // by group, so that the transactions of a burst share one decision

	mu           sync.Mutex // guards the fields below
	answers      map[requestID]chan ConsentMessage
	attempts     map[common.Hash]*attempt  // by task
	invited      map[common.Hash][]string  // groups that another party wants to open
	sentUntagged map[common.Hash]time.Time // when this node last sent a payload without a tag, by group
}

func NewKeeper(x *ledger.Executor, settings ledger.Settings) *Keeper {
	c := &Changes{
		backend: newBackend(x), handing: make(chan struct{}, 1),
		warned:      lru.NewCache[common.Address, []Warning](maxCachedWarnings),
		stagingPath: filepath.Join(settings.Store, "import"), stagingSecret: settings.Secret,
	}
	k := &Keeper{
		backend: c.backend, Changes: c, Publish: settings.Publish,
		wake: make(chan struct{}, 1), answers: map[requestID]chan ConsentMessage{}, attempts: map[common.Hash]*attempt{},
		invited: map[common.Hash][]string{}, sentUntagged: map[common.Hash]time.Time{},
	}
	x.OnDecision = func() { ledger.Wake(c.handing); ledger.Wake(k.wake) }
	return k
}

// A task is a decision that is due. Tasks follow from the state, so a restart loses none.
type task struct {
	id    common.Hash
	what  string // for a message; empty if the status has the failure elsewhere
	turn  int    // number of parties that try first
	carry func(context.Context) error
}

// attempt is the progress of a task.
type attempt struct {
	what     string
	due      time.Time
	started  time.Time // zero unless it is running
	failures int
	err      error
}

// Keep carries out tasks, and answers the other parties, until ctx ends.
func (k *Keeper) Keep(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { k.receive(ctx) })
	running.Go(func() { k.Changes.handOver(ctx) })
	for {
		select {
		case <-k.wake:
		case <-time.After(KeeperPoll):
		case <-ctx.Done():
			return
		}
		if k.executor.IsSyncing() {
			continue
		}
		for _, t := range k.due(slices.Concat(k.retirementTasks(), k.noticeTasks(), k.voteTasks(), k.ChangeTasks(), k.groupTasks())) {
			running.Go(func() { k.finish(ctx, t, t.carry(ctx)) })
		}
	}
}

// due returns the tasks to start now, and forgets those that have ended. Those that have failed least come first.
func (k *Keeper) due(tasks []task) (due []task) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.attempts
	k.attempts = maps.Clone(before)
	maps.DeleteFunc(k.attempts, func(_ common.Hash, a *attempt) bool { return a.started.IsZero() })
	room := maxNewTasks
	for _, a := range k.attempts {
		if time.Since(a.started) < newFor {
			room--
		}
	}
	for _, t := range tasks {
		k.attempts[t.id] = cmp.Or(k.attempts[t.id], before[t.id], &attempt{what: t.what, due: time.Now().Add(time.Duration(t.turn) * TurnLength)})
	}
	slices.SortStableFunc(tasks, func(a, b task) int { return k.attempts[a.id].failures - k.attempts[b.id].failures })
	for _, t := range tasks {
		if a := k.attempts[t.id]; a.started.IsZero() && len(due) < room && !time.Now().Before(a.due) {
			a.started, due = time.Now(), append(due, t)
		}
	}
	return due
}

func (k *Keeper) finish(ctx context.Context, t task, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	a := k.attempts[t.id]
	a.started, a.err, a.due = time.Time{}, k.manager.ErrorWithNames(err), time.Now().Add(FirstRetry)
	if err != nil && ctx.Err() == nil {
		if a.failures++; a.failures == failingAfter && t.what != "" {
			fmt.Printf("WARN %s: %v\n", t.what, a.err)
		}
		// Waiting for a party costs nothing, and should end soon after its return.
		if !errors.Is(err, errAway) {
			a.due = time.Now().Add(min(time.Duration(a.failures)*FirstRetry, lastRetry))
		}
	}
	ledger.Wake(k.wake)
}

// Failing describes the tasks that keep failing.
func (k *Keeper) Failing() []string {
	texts := []string{}
	for _, text := range k.Changes.failingHandovers.Range {
		texts = append(texts, text.(string))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, a := range k.attempts {
		if a.err != nil && a.failures >= failingAfter && a.what != "" {
			texts = append(texts, fmt.Sprintf("%s: %v", a.what, a.err))
		}
	}
	slices.Sort(texts)
	return texts
}

// turnAmong returns the number of parties that are members and come before this node.
func (k *Keeper) turnAmong(parties []string) int {
	identity := k.manager.LastIdentity()
	own := slices.IndexFunc(parties, func(party string) bool { return slices.Contains(identity.Keys, party) })
	earlier := parties[:max(own, 0)]
	return len(earlier) - len(identity.Departed(earlier))
}

func (k *Keeper) voteTasks() (tasks []task) {
	for group, h := range k.CurrentHolds() {
		if h.Cause == statedb.CauseVote {
			tasks = append(tasks, task{
				id: crypto.Keccak256Hash(group[:], h.At.Bytes()), what: "this node cannot withdraw its vote to void " + h.Transaction.String(),
				carry: func(ctx context.Context) error { return k.withdrawVote(ctx, group, h.Waiting) },
			})
		}
	}
	return tasks
}

// retirementTasks returns a task if the node has a former key that could still sign for it. That matters once it has a group, or
// lost blocks, which end with the retirement.
func (k *Keeper) retirementTasks() []task {
	identity := k.manager.LastIdentity()
	isDone := func() bool { return k.registry.AreRetired(identity.Former) }
	if isDone() || k.registry.IsEmpty() && len(k.LostBlocks()) == 0 {
		return nil
	}
	return []task{{what: "this node cannot retire its former TM key", carry: func(ctx context.Context) error {
		if _, err := k.PublishAlone(ctx, k.chain.NewMotion(wire.Decision{Kind: wire.Retirement, Block: k.Block()}, wire.Union(identity.Keys), identity.Former)); err != nil {
			return err
		}
		return k.AwaitChain(ctx, isDone)
	}}}
}
