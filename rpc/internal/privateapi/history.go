package privateapi

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
)

// EnterPast passes the gate for the private history from before a migration; see history.Gate.
func (api *API) EnterPast(ctx context.Context, block uint64, contracts []common.Address, waits bool) error {
	var patience time.Duration
	if waits {
		patience = api.Patience
	}
	return unlessPublic(api.gate.Enter(ctx, block, ledger.Scope{Addresses: contracts, AllGroups: len(contracts) == 0}, patience))
}

// HasImported reports whether one of some contracts, or any contract, is private and was imported.
func (api *API) HasImported(ctx context.Context, block uint64, contracts []common.Address) (bool, error) {
	scope := ledger.Scope{Addresses: contracts, AllGroups: len(contracts) == 0, BeforeImport: true}
	err := unlessPublic(api.gate.Enter(ctx, block, scope, api.Patience))
	if ledger.ReasonOf(err) == ledger.ReasonNoHistory {
		return true, nil
	}
	return false, err
}
