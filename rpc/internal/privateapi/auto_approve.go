package privateapi

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

const (
	approvalInterval = 500 * time.Millisecond
	approvalRetry    = 15 * time.Second // after a vote that failed or has not counted
)

// StartAutoApproval approves each proposal of another party that only adds parties to this node's contracts. The new parties
// still decide for themselves.
func (api *API) StartAutoApproval(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		voted := map[common.Address]time.Time{}
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(approvalInterval):
				api.approveAdditions(ctx, voted)
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// needsNoOperator reports whether a change only adds others to this node's contracts, and waits for its approval. Anybody can offer
// this node a contract at the address of one that it has, so the address alone shows nothing.
func needsNoOperator(change changes.PartyChange) bool {
	isAddition := len(change.Remove)+len(change.Replace) == 0 && !change.Import
	return isAddition && change.WasParty && change.State == ledger.ChangeOpen && !change.HasApproved
}

// approveAdditions votes on the open proposals. voted has the time of this node's last vote on each proposal.
func (api *API) approveAdditions(ctx context.Context, voted map[common.Address]time.Time) {
	// A node that runs old blocks again sees proposals that have ended since.
	if _, err := api.enter(ctx, nil, lists); err != nil {
		return
	}
	all, _ := api.PartyChanges() // the executor's status has the error
	for _, change := range all {
		if !needsNoOperator(change) || !api.isPrivate(change.Contracts[0]) {
			delete(voted, change.Address)
			continue
		}
		if time.Since(voted[change.Address]) < approvalRetry {
			continue
		}
		voted[change.Address] = time.Now()
		if _, err := api.sendChange(ctx, nil, &change.Address, statedb.ExtensionVote(true)); err != nil {
			fmt.Printf("WARN the party change %v could not be approved: %v\n", change.Address, err)
		} else {
			fmt.Printf("INFO approved the party change %v, which adds %s\n", change.Address, api.Describe(change.Add...))
		}
	}
}
