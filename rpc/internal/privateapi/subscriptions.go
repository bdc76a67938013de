package privateapi

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/subscription"
)

// subscribe answers eth_subscribe for the events that private transactions change.
func (api *API) subscribe(req *jsonrpc.Request) (methods.Handler, error) {
	switch req.FirstParam().Str {
	case "newHeads":
		return api.subscribeShown(req, api.showBlock), nil
	case "transactionReceipts":
		return api.subscribeReceipts(req), nil
	}
	return api.subscribeLogs(req)
}

// subscribeReceipts answers eth_subscribe for receipts. geth knows only the markers' hashes, so a private URL applies the filter
// itself.
func (api *API) subscribeReceipts(req *jsonrpc.Request) methods.Handler {
	var query struct{ TransactionHashes []common.Hash }
	req.DecodeParams(new(string), &query) // geth says what is wrong with it
	return func(ctx context.Context) (any, error) {
		if urlOf(ctx) == nil || len(query.TransactionHashes) == 0 {
			return api.subscribeShown(req, api.showReceipts)(ctx)
		}
		checked, err := api.geth.Subscribe(ctx, req)
		if err != nil {
			return nil, err
		}
		checked.Close()
		isWanted := func(receipt gjson.Result) bool {
			return slices.Contains(query.TransactionHashes, common.HexToHash(receipt.Get("transactionHash").Str))
		}
		all, _ := jsonrpc.NewRequest("eth_subscribe", "transactionReceipts")
		return api.subscribeShown(all, func(ctx context.Context, list gjson.Result) (any, error) {
			shown, err := api.showReceipts(ctx, list)
			if err != nil {
				return nil, err
			}
			var wanted []json.RawMessage
			public := list.Array()
			for i, receipt := range gjson.ParseBytes(jsonrpc.Marshal(shown)).Array() {
				if isWanted(receipt) || isWanted(public[i]) {
					wanted = append(wanted, json.RawMessage(receipt.Raw))
				}
			}
			if wanted == nil {
				return noEvent{}, nil
			}
			return jsonrpc.List(wanted), nil
		})(ctx)
	}
}

// subscribeLogs answers eth_subscribe for logs. geth's own subscription would send only public logs.
func (api *API) subscribeLogs(req *jsonrpc.Request) (methods.Handler, error) {
	var kind string
	query := new(filters.FilterCriteria)
	if req.DecodeParams(&kind, query) != nil || kind != "logs" {
		return nil, nil // geth reports what is wrong with the query
	}
	return func(ctx context.Context) (any, error) {
		if err := subscription.Check(ctx); err != nil {
			return nil, err
		}
		// geth checks the query and chooses the ID.
		checked, err := api.geth.Subscribe(ctx, req)
		if err != nil {
			return nil, err
		}
		checked.Close()
		cursor, err := api.newLogCursor(ctx, query)
		if err != nil {
			return nil, err
		}
		newHeads, _ := jsonrpc.NewRequest("eth_subscribe", "newHeads")
		heads, err := api.geth.Subscribe(ctx, newHeads)
		if err != nil {
			return nil, err
		}
		subscription.Start(ctx, "eth", checked.ID, func(ctx context.Context, notify func(any)) error {
			return api.streamLogs(ctx, cursor, heads, notify)
		})
		return checked.ID, nil
	}, nil
}

// streamLogs sends the logs of each new block, and the changes to private logs that the client has received already.
func (api *API) streamLogs(ctx context.Context, cursor *logCursor, heads *geth.Subscription, notify func(any)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	newHead, failed := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		failed <- heads.Run(ctx, func(any) {
			select {
			case newHead <- struct{}{}:
			default:
			}
		})
	}()
	highest, blocks := api.Block(), api.Blocks(ctx)
	for {
		var head uint64
		select {
		case err := <-failed:
			return err
		case <-newHead:
			var err error
			if head, err = api.geth.BlockNumber(ctx); err != nil {
				return err
			}
		case block, ok := <-blocks:
			if !ok {
				return ctx.Err()
			}
			// A block is undone, and runs again, when a payload without a tag arrives late. Only logs that are not final change.
			if len(block.Receipts) > 0 && block.Number <= highest && block.Number < cursor.nextPrivate && cursor.covers(block.Number) {
				if cursor.ordering != nil && len(block.Logs) > 0 {
					return fmt.Errorf("the private transactions of block %d have run again, which changes the indexes of its logs", block.Number)
				}
				chain, err := viewedChain(withURL(ctx, cursor.url))
				if err != nil {
					return err
				}
				for _, log := range block.LogsOn(chain, cursor.query.Addresses) {
					if ledger.Matches(log, cursor.query.Addresses, cursor.query.Topics) {
						notify(log)
					}
				}
			}
			highest = max(highest, block.Number)
			if block.Removed {
				continue
			}
			head = block.Number
		}
		logs, err := cursor.advance(ctx, head)
		if err != nil {
			return err
		}
		for _, log := range logs {
			notify(log)
		}
	}
}
