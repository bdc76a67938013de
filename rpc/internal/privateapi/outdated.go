package privateapi

import (
	"context"
	"slices"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// A read takes several steps: it asks geth, finds its URL's group, and waits at the gate. Two events can make the earlier steps
// wrong: the end of a repair, before which geth and the executor lacked blocks, and a change that moves the URL's chain id. No
// handler looks for those. The whole read runs again instead.

// watch returns a function that reports whether one of these events has happened since. The table calls it for each read.
func (api *API) watch(ctx context.Context) (isOutdated func() bool) {
	hasCaughtUp, u := api.WatchCatchUp(), urlOf(ctx)
	if u == nil {
		return hasCaughtUp
	}
	chainID, tenures := u.history(ctx)
	return func() bool {
		presentID, present := u.history(ctx)
		return presentID != chainID || !slices.Equal(present, tenures) || hasCaughtUp()
	}
}

// history returns the URL's chain id and the groups that have had it. It leaves any error to the read, which meets it too.
func (u *privateURL) history(ctx context.Context) (chainID uint64, _ []statedb.Tenure) {
	if chainID = u.groupID; u.listed != nil {
		parties, err := u.api.partiesOf(ctx, u.listed)
		if err != nil {
			return 0, nil
		}
		g, err := u.api.GroupOf(parties, u.api.Block())
		if err != nil {
			return 0, nil
		}
		chainID = g.ChainID.Uint64()
	}
	tenures, _ := u.api.TenuresOf(chainID)
	return chainID, tenures
}

// untilCurrent repeats a read that the table cannot repeat, as it is a part of a write, a filter or a subscription.
func untilCurrent[T any](ctx context.Context, api *API, read func() (T, error)) (none T, _ error) {
	for ctx.Err() == nil {
		isOutdated := api.watch(ctx)
		if result, err := read(); !isOutdated() {
			return result, err
		}
	}
	return none, ctx.Err()
}
