package privateapi

import (
	"context"
	"errors"
	"slices"
	"time"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/tm"
)

// A load balancer asks a group's URL whether the node can serve that group. The check is not on the health port, which needs no key:
// any member can compute the chain id of some parties, so each answer shows whether they have a group.

// checkPatience is how long the check waits for a block or a payload that is on its way. Balancers give up after a second or more.
const checkPatience = 500 * time.Millisecond

// obstacle returns one word for the reason why the node cannot serve reads and writes of the URL's group, or "" if it can. The word
// names no party and no contract, as the balancer's key needs no right to read.
func (u *privateURL) obstacle(ctx context.Context) string {
	latest, err := u.api.latest(ctx)
	if err != nil {
		return wordFor(err)
	}
	view, err := u.enter(ctx, latest, min(checkPatience, u.api.Patience))
	if err != nil {
		return wordFor(err)
	}
	if u.api.CheckNoNotice(ctx, view.group.Parties) != nil {
		return "paused"
	}
	members, err := u.api.Members(ctx)
	if err != nil {
		return wordFor(err)
	}
	for _, party := range view.group.Parties {
		if !slices.ContainsFunc(members, func(m tm.Member) bool { return m.Key == party && m.IsMember }) {
			return "blocked"
		}
	}
	return ""
}

func wordFor(err error) string {
	switch reason := ledger.ReasonOf(err); {
	case errors.Is(err, ledger.ErrNoGroup):
		return "unknown"
	case reason == ledger.ReasonHeld:
		return "paused"
	case reason == ledger.ReasonStopped:
		return "stopped"
	case reason == "" || reason == ledger.ReasonFailed:
		return "failed"
	}
	return "behind"
}
