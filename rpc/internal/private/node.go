package private

import (
	"context"
	"errors"
	"sync"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/tm"
)

// Node connects the parts that make up a node's private transactions.
type Node struct {
	*ledger.Ledger
	*evm.Chain
	*ledger.Executor
	*ledger.Reader
	*Sender
	*changes.Changes
	*changes.Keeper
	Manager *tm.Client

	*ledger.Agreement
}

// Open opens the store, and connects to geth. The node's transaction manager may still be starting.
func Open(settings ledger.Settings) (*Node, error) {
	x, err := ledger.Open(settings)
	if err != nil {
		return nil, err
	}
	keeper, reader := changes.NewKeeper(x, settings), ledger.NewReader(x)
	sender := &Sender{x.Ledger, reader, x.Chain, x.Manager, x.Agreement, keeper.Changes, keeper, settings.Always}
	return &Node{x.Ledger, x.Chain, x, reader, sender, keeper.Changes, keeper, x.Manager, x.Agreement}, nil
}

// Status returns the node's progress and problems.
func (n *Node) Status() Status {
	status := Status{
		Progress: n.Progress(), Held: n.DescribeHolds(), NotFinal: n.DescribeNotFinal(), Lacking: []Lacking{}, Failing: n.Failing(),
		Disputes: n.Disputes(),
	}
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
	return n.Follow(ctx, func() {
		others.Go(func() { n.Agreement.Run(ctx) })
		others.Go(func() { n.Keep(ctx) })
	})
}

// Close closes the store. Run must have returned.
func (n *Node) Close() error {
	return errors.Join(n.CloseStaging(), n.Executor.Stop())
}

// Status is the state of a node.
type Status struct {
	ledger.Progress
	Held     []changes.Hold     `json:"held"`
	NotFinal []changes.NotFinal `json:"notFinal"`
	Lacking  []Lacking          `json:"lacking"`
	Failing  []string           `json:"failing"` // changes of parties and votes that keep failing
	Disputes []changes.Dispute  `json:"disputes"`
}

// Lacking is a member that has not confirmed some of this node's payloads.
type Lacking struct {
	Party    string `json:"party"`
	Name     string `json:"name"`
	Payloads int    `json:"payloads"`
	Since    int64  `json:"since"`
}
