package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/subscription"
)

// geth's headers and receipts say nothing about private transactions. So a subscription holds each event back until the node can
// show it as a request would get it.

const (
	maxWaitingEvents = 10_000      // of one subscription; then its connection is closed
	eventRetry       = time.Second // between attempts to show an event that is held back
)

// A showFunc returns an event as the request's URL shows it, or nil if geth's is right.
type showFunc func(ctx context.Context, event gjson.Result) (any, error)

// noEvent is the result of a showFunc for an event that the client has not asked for.
type noEvent struct{}

// subscribeShown answers eth_subscribe with geth's events as a function shows them.
func (api *API) subscribeShown(req *jsonrpc.Request, show showFunc) methods.Handler {
	return func(ctx context.Context) (any, error) {
		if err := subscription.Check(ctx); err != nil {
			return nil, err
		}
		source, err := api.geth.Subscribe(ctx, req)
		if err != nil {
			return nil, err
		}
		u, o := urlOf(ctx), orderingOf(ctx)
		subscription.Start(ctx, "eth", source.ID, func(ctx context.Context, notify func(any)) error {
			return api.streamShown(context.WithValue(withURL(ctx, u), orderingKey{}, o), source, show, notify)
		})
		return source.ID, nil
	}
}

// showReceipts returns some receipts of one block as eth_getBlockReceipts would.
func (api *API) showReceipts(ctx context.Context, list gjson.Result) (any, error) {
	shown, err := api.blockReceipts(ctx, list)
	o := orderingOf(ctx)
	if o == nil || err != nil {
		return shown, err
	}
	numbered, err := o.numberReceipts(ctx, gjson.ParseBytes(jsonrpc.Marshal(shown)).Array()...)
	return jsonrpc.List(numbered), err
}

// streamShown sends geth's events in order. They wait in a queue, because geth drops events that are not read in time.
func (api *API) streamShown(ctx context.Context, source *geth.Subscription, show showFunc, notify func(any)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var mu sync.Mutex
	var waiting []json.RawMessage
	arrived := make(chan struct{}, 1)
	go func() {
		cancel(source.Run(ctx, func(event any) {
			mu.Lock()
			defer mu.Unlock()
			if waiting = append(waiting, event.(json.RawMessage)); len(waiting) > maxWaitingEvents {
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
		events := waiting
		waiting = nil
		mu.Unlock()
		for _, event := range events {
			shown, err := api.awaitShown(ctx, show, event)
			if err != nil {
				return err
			}
			if _, isLeftOut := shown.(noEvent); !isLeftOut {
				notify(shown)
			}
		}
	}
}

// awaitShown returns an event as the subscription's URL shows it, once that is possible.
func (api *API) awaitShown(ctx context.Context, show showFunc, event json.RawMessage) (any, error) {
	for {
		shown, err := untilCurrent(ctx, api, func() (any, error) { return show(ctx, gjson.ParseBytes(event)) })
		if err == nil && shown == nil {
			return event, nil
		} else if err == nil {
			return shown, nil
		} else if ifLost(err) != nil {
			return nil, err
		}
		select {
		case <-time.After(eventRetry):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
