package private

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// Node connects the parts that make up a node's private transactions.
type Node struct {
	*ledger
	*chain
	*Executor
	*Reader
	*Sender
	*Changes
	*Keeper
	Manager *tm.Client

	*agreement
}

// Open opens the store, and connects to geth. The node's transaction manager may still be starting.
func Open(settings Settings) (*Node, error) {
	geth, err := rpc.DialOptions(context.Background(), settings.Geth)
	if err != nil {
		return nil, err
	}
	l, err := openLedger(settings.Store, settings.Secret)
	if err != nil {
		geth.Close()
		return nil, err
	}
	manager := tm.NewClient(settings.Manager, latestVersion)
	public := &chain{geth: geth, manager: manager, registry: &l.registry, rulesContract: settings.RulesContract, idleTime: settings.IdleTime}
	agreed := newAgreement(l, manager)
	agreed.markerAccounts = settings.MarkerAccounts
	if err := agreed.loadShared(settings.Store); err != nil {
		geth.Close()
		return nil, errors.Join(err, l.close())
	}
	handing, keeping := make(chan struct{}, 1), make(chan struct{}, 1)
	onDecision := func() { wake(handing); wake(keeping) }
	x := &Executor{
		ledger: l, chain: public, geth: geth, manager: manager, agreement: agreed, onDecision: onDecision, wake: make(chan struct{}, 1),
		excludesEarlier: settings.ExcludesEarlierReleases, always: settings.Always, resumeFrom: 1, subscribers: map[chan Block]bool{}, acknowledged: map[common.Hash]bool{},
		untaggedNeeded: time.Now(),
	}
	agreed.height, agreed.onCurrent, agreed.onMembers = public.height, x.noteCurrent, onDecision
	changes := &Changes{
		ledger: l, chain: public, manager: manager, agreement: agreed, rerun: x.rerun, handing: handing,
		warned: lru.NewCache[common.Address, []Warning](maxCachedWarnings), stagingPath: filepath.Join(settings.Store, "import"),
		stagingSecret: settings.Secret, noticed: lru.NewCache[common.Hash, *proposal](maxNotices),
	}
	keeper := &Keeper{
		ledger: l, chain: public, manager: manager, executor: x, agreement: agreed, changes: changes, publish: settings.Publish, wake: keeping,
		answers: map[requestID]chan consentMessage{}, attempts: map[common.Hash]*attempt{},
		invited: map[common.Hash][]string{}, sentUntagged: map[common.Hash]time.Time{},
	}
	sender := &Sender{ledger: l, chain: public, manager: manager, agreement: agreed, changes: changes, keeper: keeper, always: settings.Always}
	reader := &Reader{
		ledger: l, chain: public, manager: manager, agreement: agreed, lastParties: lru.NewCache[uint64, []string](maxCachedGroups),
	}
	return &Node{l, public, x, reader, sender, changes, keeper, manager, agreed}, nil
}

// Status returns the node's progress and problems.
func (n *Node) Status() Status {
	status := Status{
		Recovery: n.recoveryStatus(), Stopped: n.allStopped(), Held: n.describeHolds(), NotFinal: n.describeNotFinal(),
		Lacking: []Lacking{}, Failing: orEmpty(n.failing()), Reason: ReasonOf(n.Judge(n.Block(), Scope{AllGroups: true})),
	}
	for _, text := range n.failingHandovers.Range {
		status.Failing = append(status.Failing, text.(string))
	}
	slices.Sort(status.Failing)
	for _, m := range n.Manager.LastIdentity().Members {
		if m.IsMember && m.Lacks > 0 {
			status.Lacking = append(status.Lacking, Lacking{m.Key, n.Manager.Names(m.Key)[0], m.Lacks, int64(m.LacksSince)})
		}
	}
	incidents, err := n.store.incidents()
	incidents = append(incidents, slices.SortedFunc(maps.Values(n.differences()), func(a, b Incident) int { return a.ID.Cmp(b.ID) })...)
	status.TagsOnly = n.journal.isTagsOnly.Load()
	n.lock.RLock()
	defer n.lock.RUnlock()
	status.Block, status.Head, status.Syncing = n.head.Number, n.present, !n.synced
	status.Contracts, status.Incidents = len(n.contracts)-len(n.extensions), incidents
	if problem := cmp.Or(n.problem, err); problem != nil {
		status.Problem, status.Reason = problem.Error(), ReasonFailed
	} else if status.Reason == "" && len(status.Stopped) > 0 {
		status.Reason = ReasonStopped
	}
	return status
}

// Run follows the chain until ctx ends. It returns only errors that a retry cannot fix.
func (n *Node) Run(ctx context.Context) error {
	var others sync.WaitGroup
	defer others.Wait() // they use the store, too
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return n.follow(ctx, func() {
		others.Go(func() { n.agreement.run(ctx) })
		others.Go(func() { n.Changes.handOver(ctx) })
		others.Go(func() { n.keep(ctx) })
	})
}

// Close closes the store. Run must have returned.
func (n *Node) Close() error {
	n.chain.geth.Close()
	return errors.Join(n.agreement.saveShared(), n.closeStaging(), n.ledger.close())
}
