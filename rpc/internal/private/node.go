package private

import (
	"context"
	"errors"
	"path/filepath"
	"sync"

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
	Manager *tm.Client

	agreement *agreement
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
	public := &chain{geth: geth, manager: manager, rulesContract: settings.RulesContract, idleTime: settings.IdleTime}
	agreed := newAgreement(l, manager)
	agreed.markerAccounts = settings.MarkerAccounts
	if err := agreed.loadShared(settings.Store); err != nil {
		geth.Close()
		return nil, errors.Join(err, l.store.close())
	}
	handing := make(chan struct{}, 1)
	handOver := func() { wake(handing) }
	x := &Executor{
		ledger: l, chain: public, geth: geth, manager: manager, agreement: agreed, onApproved: handOver, path: settings.Store,
		moved: make(chan struct{}), subscribers: map[chan Block]bool{},
	}
	agreed.height, agreed.onCurrent, agreed.onMembers = public.height, x.endSyncing, handOver
	changes := &Changes{
		ledger: l, chain: public, manager: manager, agreement: agreed, rerun: x.rerun, handing: handing,
		warned: lru.NewCache[common.Address, []Warning](maxCachedWarnings), stagingPath: filepath.Join(settings.Store, "import"),
		stagingSecret: settings.Secret,
	}
	sender := &Sender{
		ledger: l, chain: public, manager: manager, agreement: agreed, changes: changes, always: settings.Always,
		callers: lru.NewCache[common.Address, bool](maxCachedCallers),
	}
	reader := &Reader{
		ledger: l, chain: public, manager: manager, agreement: agreed, lastParties: lru.NewCache[uint64, []string](maxCachedGroups),
	}
	return &Node{l, public, x, reader, sender, changes, manager, agreed}, nil
}

// Run follows the chain until ctx ends. It returns only errors that a retry cannot fix.
func (n *Node) Run(ctx context.Context) error {
	var others sync.WaitGroup
	defer others.Wait() // they use the store, too
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return n.follow(ctx, func() {
		others.Go(func() { n.agreement.run(ctx) })
		others.Go(func() { n.handOver(ctx) })
	})
}

// Close closes the store. Run must have returned.
func (n *Node) Close() error {
	n.chain.geth.Close()
	return errors.Join(n.agreement.saveShared(), n.closeStaging(), n.store.close())
}
