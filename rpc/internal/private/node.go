package private

import (
	"context"
	"errors"
	"sync"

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
	x, err := openExecutor(settings)
	if err != nil {
		return nil, err
	}
	keeper := newKeeper(x, settings)
	sender := &Sender{
		ledger: x.ledger, chain: x.chain, manager: x.manager, agreement: x.agreement, changes: keeper.changes, keeper: keeper, always: settings.Always,
	}
	return &Node{x.ledger, x.chain, x, newReader(x), sender, keeper.changes, keeper, x.manager, x.agreement}, nil
}

// Status returns the node's progress and problems.
func (n *Node) Status() Status {
	status := Status{Progress: n.progress(), Held: n.describeHolds(), NotFinal: n.describeNotFinal(), Lacking: []Lacking{}, Failing: n.failing()}
	for _, m := range n.Manager.LastIdentity().Members {
		if m.IsMember && m.Lacks > 0 {
			status.Lacking = append(status.Lacking, Lacking{m.Key, n.Manager.Names(m.Key)[0], m.Lacks, int64(m.LacksSince)})
		}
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
		others.Go(func() { n.keep(ctx) })
	})
}

// Close closes the store. Run must have returned.
func (n *Node) Close() error {
	return errors.Join(n.closeStaging(), n.Executor.stop())
}
