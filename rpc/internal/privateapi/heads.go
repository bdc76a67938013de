package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/subscription"
)

// An indexer never returns to a block. So a private URL offers a block only when the node has all the group's events in it.

const (
	maxWaitingHeads = 10_000      // of one subscription; then its connection is closed
	headRetry       = time.Second // between attempts to show a header that is held back
)

// groupView is a view for all results of a URL's group.
type groupView struct {
	*ledger.View
	group *statedb.Group
	chain statedb.GroupChain
}

// enter passes the gate for the URL's group. Its parties are known only once the block has run.
func (u *privateURL) enter(ctx context.Context, block uint64, patience time.Duration) (v groupView, err error) {
	if _, err = u.api.gate.Enter(ctx, block, lists, patience); err != nil {
		return v, err
	}
	if v.group, err = u.latestGroup(ctx, patience); err != nil {
		return v, err
	}
	if v.View, err = u.api.gate.Enter(ctx, block, ledger.Scope{Parties: v.group.Parties, WholeChain: true}, patience); err == nil {
		v.chain, err = u.api.ChainOf(v.group)
	}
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

// pinHead is a route that replaces the block "latest" in a request's first parameter with the group's head.
func (u *privateURL) pinHead(req *jsonrpc.Request) (methods.Handler, error) {
	var params []any
	if req.FirstParam().Str != "latest" || json.Unmarshal(req.Params, &params) != nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		head, err := u.head(ctx)
		if err != nil {
			return nil, err
		}
		params[0] = hexutil.Uint64(head)
		req.Params, _ = json.Marshal(params)
		return nil, methods.ErrPass
	}, nil
}

// subscribeHeads answers eth_subscribe for newHeads with the headers that eth_getHeaderByHash would return.
func (api *API) subscribeHeads(req *jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		if err := subscription.Check(ctx); err != nil {
			return nil, err
		}
		heads, err := api.geth.Subscribe(ctx, req)
		if err != nil {
			return nil, err
		}
		u := urlOf(ctx)
		subscription.Start(ctx, "eth", heads.ID, func(ctx context.Context, notify func(any)) error {
			return api.streamHeads(context.WithValue(ctx, urlKey{}, u), heads, notify)
		})
		return heads.ID, nil
	}, nil
}

// streamHeads sends geth's headers in order. They wait in a queue, because geth drops events that are not read in time.
func (api *API) streamHeads(ctx context.Context, heads *geth.Subscription, notify func(any)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var mu sync.Mutex
	var waiting []json.RawMessage
	arrived := make(chan struct{}, 1)
	go func() {
		cancel(heads.Run(ctx, func(event any) {
			mu.Lock()
			defer mu.Unlock()
			if waiting = append(waiting, event.(json.RawMessage)); len(waiting) > maxWaitingHeads {
				cancel(errors.New("too many blocks wait for their private transactions"))
			}
			select {
			case arrived <- struct{}{}:
			default:
			}
		}))
	}()
	for {
		select {
		case <-arrived:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		mu.Lock()
		headers := waiting
		waiting = nil
		mu.Unlock()
		for _, header := range headers {
			shown, err := api.awaitHeader(ctx, header)
			if err != nil {
				return err
			}
			notify(shown)
		}
	}
}

// awaitHeader returns a header as the subscription's URL shows it, once that is possible.
func (api *API) awaitHeader(ctx context.Context, header json.RawMessage) (any, error) {
	for {
		shown, err := api.showBlock(ctx, gjson.ParseBytes(header))
		if err == nil && shown == nil {
			return header, nil
		} else if err == nil {
			return shown, nil
		}
		select {
		case <-time.After(headRetry):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
