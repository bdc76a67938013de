package main

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private"
)

// logSubscriptions are those of one client. geth's own would tell of public logs only.
type logSubscriptions struct {
	own    *ownAnswers // nil without private transactions
	client client
	sync.Mutex
	ends map[rpc.ID]context.CancelFunc
}

// take answers requests that begin or end a subscription to logs, and returns false for all others.
func (s *logSubscriptions) take(ctx context.Context, call *request) bool {
	if s.own == nil || call.isNotification() {
		return false
	}
	switch call.Method {
	case "eth_subscribe":
		var kind string
		var query filters.FilterCriteria
		if call.arguments(&kind, &query) != nil || kind != "logs" {
			return false // geth also says what is wrong with a query
		}
		s.subscribe(ctx, call, &query)
		return true
	case "eth_unsubscribe":
		var name rpc.ID
		if call.arguments(&name) != nil {
			return false
		}
		s.Lock()
		end := s.ends[name]
		delete(s.ends, name)
		s.Unlock()
		if end == nil {
			return false
		}
		end()
		s.client.write(writing(answer(call.id(), "result", true)))
		return true
	}
	return false
}

// subscribe answers a request for the logs after geth's present block, and sends them until the client leaves.
func (s *logSubscriptions) subscribe(ctx context.Context, call *request, query *filters.FilterCriteria) {
	ctx, end := context.WithCancel(ctx)
	ran, blocks := s.own.Block(), s.own.Blocks(ctx)
	head, err := s.own.head(ctx)
	if err != nil {
		end()
		s.client.write(writing(answerOf(call, nil, err)))
		return
	}
	name := rpc.NewID()
	s.Lock()
	if s.ends == nil {
		s.ends = map[rpc.ID]context.CancelFunc{}
	}
	s.ends[name] = end
	s.Unlock()
	s.client.write(writing(answer(call.id(), "result", name)))
	go func() {
		defer end()
		position := logPosition{own: s.own, query: query, ran: ran, told: head}
		for block := range blocks {
			for _, log := range position.advance(ctx, block) {
				if s.client.write(writing(notification(name, log))) != nil {
					return
				}
			}
		}
	}()
}

func notification(subscription rpc.ID, log any) []byte {
	text, _ := json.Marshal(map[string]any{
		"jsonrpc": "2.0", "method": "eth_subscription", "params": map[string]any{"subscription": subscription, "result": log},
	})
	return append(text, '\n')
}

// logPosition is the progress of one subscription.
type logPosition struct {
	own   *ownAnswers
	query *filters.FilterCriteria
	ran   uint64 // the highest block that has run; lower than `told` while the executor catches up
	told  uint64 // the client has, or does not want, the logs up to this block
}

// advance returns the logs to send after a block has run, or was undone.
func (p *logPosition) advance(ctx context.Context, block private.Block) (logs []any) {
	ranBefore := block.Number <= p.ran
	p.ran = max(p.ran, block.Number)
	switch {
	case block.Number > p.told && !block.Removed:
		var err error
		if logs, err = p.own.logsBetween(ctx, p.told+1, block.Number, p.query); err == nil { // or the next block tries again
			p.told = block.Number
		}
	case block.Number <= p.told && ranBefore:
		// The block was undone, or runs again as a payload came late: its public logs stay as they are.
		for _, each := range block.Logs {
			if private.Matches(each, p.query.Addresses, p.query.Topics) {
				logs = append(logs, each)
			}
		}
	}
	return logs
}
