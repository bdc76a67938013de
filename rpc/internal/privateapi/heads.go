package privateapi

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

// An indexer never returns to a block. So a private URL offers a block only when the node has all the group's events in it.

// groupView is a view for all results of a URL's group.
type groupView struct {
	*ledger.View
	group *statedb.Group
	chain statedb.GroupChain
}

// enter passes the gate for the URL's group. Its parties are known only once the block has run.
func (u *privateURL) enter(ctx context.Context, block uint64, patience time.Duration) (groupView, error) {
	return u.enterFrom(ctx, block, block, patience)
}

// enterFrom is enter for a request that reads the blocks from a first one on.
func (u *privateURL) enterFrom(ctx context.Context, first, block uint64, patience time.Duration) (v groupView, err error) {
	if _, err = u.api.gate.Enter(ctx, block, lists, patience); err != nil {
		return v, err
	}
	if v.group, err = u.latestGroup(ctx, patience); err != nil {
		return v, err
	}
	if v.View, err = u.api.gate.Enter(ctx, block, ledger.Scope{Parties: v.group.Parties, WholeChain: true, Earlier: block - first}, patience); err != nil {
		return v, err
	}
	v.chain, err = u.api.ChainOf(v.group)
	return v, err
}

// head returns the latest block of the group's chain. It waits for geth's, so that a client finds a block that it has seen.
// It fails while events of old blocks may still arrive: a lower number would look like a reorganisation.
func (u *privateURL) head(ctx context.Context) (uint64, error) {
	latest, err := u.api.latest(ctx)
	if err != nil {
		return 0, err
	}
	if _, err = u.enter(ctx, latest, u.api.Patience); hasNotRun(err) {
		latest = min(latest, u.api.Reached())
		_, err = u.enter(ctx, latest, 0)
	}
	return latest, err
}

func (u *privateURL) blockNumber(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		head, err := u.head(ctx)
		return hexutil.Uint64(head), err
	}, nil
}

// pinHead is a route that replaces a name of the latest block in a request's first parameter with the group's head.
func (u *privateURL) pinHead(req *jsonrpc.Request) (methods.Handler, error) {
	var params []any
	var tag rpc.BlockNumber
	if tag.UnmarshalJSON([]byte(req.FirstParam().Raw)) != nil || !slices.Contains(namesOfLatest, tag) || json.Unmarshal(req.Params, &params) != nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		if tag != rpc.LatestBlockNumber {
			if _, err := u.api.number(ctx, &rpc.BlockNumberOrHash{BlockNumber: &tag}); err != nil {
				return nil, methods.ErrPass // geth says that it has no such block
			}
		}
		head, err := u.head(ctx)
		if err != nil {
			return nil, err
		}
		params[0] = hexutil.Uint64(head)
		req.Params, _ = json.Marshal(params)
		return nil, methods.ErrPass
	}, nil
}
