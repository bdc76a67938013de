package main

import (
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
)

const (
	firstPart = 1000 // blocks
	partTakes = 500 * time.Millisecond
)

// logs asks geth for the logs of many blocks in parts. geth finishes a request even if its client has left (rpc/handler.go,
// close), and so finishes only one part. The query is as eth_getLogs takes it, and `to` is its last block.
func (b *backend) logs(ctx context.Context, query map[string]any, from, to uint64) ([]json.RawMessage, error) {
	query = maps.Clone(query)
	last := query["toBlock"]
	all := []json.RawMessage{}
	for step := uint64(firstPart); ; {
		query["fromBlock"], query["toBlock"] = hexutil.Uint64(from), hexutil.Uint64(from+step-1)
		isLast := from > to || to-from < step
		if isLast {
			query["toBlock"] = last // as the client wrote it: geth knows what is wrong with it
		}
		var found []json.RawMessage
		began := time.Now()
		if err := b.call(ctx, &found, "eth_getLogs", query); err != nil {
			return nil, err
		}
		all = append(all, found...)
		if isLast {
			return all, nil
		}
		from += step
		if took := time.Since(began); took < partTakes/4 {
			step *= 4
		} else if took > partTakes {
			step = max(step/2, 1)
		}
	}
}

// longLogs returns how to answer a request for the logs of many blocks, and nil for any other request.
func (s *service) longLogs(call *request) work {
	var query map[string]any
	if call.Method != "eth_getLogs" || s.geth.limitsRange || call.arguments(&query) != nil {
		return nil
	}
	from, isKnown := blockNumber(query["fromBlock"])
	to, hasEnd := blockNumber(query["toBlock"])
	if !isKnown || (hasEnd && to < from+firstPart) || (!hasEnd && query["toBlock"] != nil && query["toBlock"] != "latest") {
		return nil
	}
	return func(ctx context.Context) (any, error) {
		var head hexutil.Uint64
		if err := s.geth.call(ctx, &head, "eth_blockNumber"); err != nil {
			return nil, err
		}
		if !hasEnd || to > uint64(head) {
			to = uint64(head)
		}
		return s.geth.logs(ctx, query, from, to)
	}
}

// blockNumber reads a block's number in a query.
func blockNumber(value any) (number uint64, isNumber bool) {
	text, _ := value.(string)
	if text == "earliest" {
		return 0, true
	}
	number, err := hexutil.DecodeUint64(text)
	return number, err == nil
}
