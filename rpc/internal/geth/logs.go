package geth

import (
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	firstPageSize  = 1000 // blocks
	targetPageTime = 500 * time.Millisecond
)

// GetLogs answers a client's eth_getLogs as geth does, with geth's limits and errors. It reads a long range in pages.
func (c *Client) GetLogs(ctx context.Context, req *jsonrpc.Request) ([]json.RawMessage, error) {
	query, from, to, ok := c.longRange(req)
	if !ok {
		var logs []json.RawMessage
		err := c.Forward(ctx, &logs, req)
		return logs, err
	}
	head, err := c.lastBlock(ctx, query)
	if err != nil {
		return nil, err
	}
	return c.Logs(ctx, query, from, min(to, head))
}

// IsLongLogQuery reports whether [Client.GetLogs] reads the logs of a request in pages.
func (c *Client) IsLongLogQuery(req *jsonrpc.Request) bool {
	_, _, _, ok := c.longRange(req)
	return ok
}

// longRange returns the query and range of a request for the logs of many blocks. With a range limit no request counts as
// long, because pages would evade the limit.
func (c *Client) longRange(req *jsonrpc.Request) (query map[string]any, from, to uint64, ok bool) {
	if c.RangeLimit != 0 || req.NumParams() != 1 || req.DecodeParams(&query) != nil {
		return nil, 0, 0, false
	}
	from, hasFrom := ParseBlockNumber(query["fromBlock"])
	to, hasTo := ParseBlockNumber(query["toBlock"])
	if query["toBlock"] == nil || query["toBlock"] == "latest" || c.LogIndex != nil && isFinalTag(query["toBlock"]) {
		to, hasTo = ^uint64(0), true
	}
	return query, from, to, hasFrom && hasTo && to > from && to-from >= firstPageSize
}

// pagedLogs is like [Client.Logs], and reads all blocks of the range in pages. geth finishes a request even if its client has
// left (rpc/handler.go, close), and so finishes only one page.
func (c *Client) pagedLogs(ctx context.Context, query map[string]any, from, to uint64) ([]json.RawMessage, error) {
	query = maps.Clone(query)
	toBlock := query["toBlock"]
	logs := []json.RawMessage{}
	for size := uint64(firstPageSize); ; {
		if c.RangeLimit != 0 {
			size = min(size, c.RangeLimit)
		}
		query["fromBlock"], query["toBlock"] = hexutil.Uint64(from), hexutil.Uint64(from+size-1)
		isLast := from > to || to-from < size
		if isLast {
			query["toBlock"] = toBlock // as the client wrote it, so that geth reports a wrong value
		}
		var page []json.RawMessage
		start := time.Now()
		if err := c.Call(ctx, &page, "eth_getLogs", query); err != nil {
			return nil, err
		}
		logs = append(logs, page...)
		if isLast {
			return logs, nil
		}
		from += size
		if elapsed := time.Since(start); elapsed < targetPageTime/4 {
			size *= 4
		} else if elapsed > targetPageTime {
			size = max(size/2, 1)
		}
	}
}

// BlockNumber returns the number of geth's latest block.
func (c *Client) BlockNumber(ctx context.Context) (uint64, error) {
	var number hexutil.Uint64
	err := c.Call(ctx, &number, "eth_blockNumber")
	return uint64(number), err
}

// ParseBlockNumber parses a hexadecimal block number, or "earliest".
func ParseBlockNumber(value any) (number uint64, ok bool) {
	text, _ := value.(string)
	if text == "earliest" {
		return 0, true
	}
	number, err := hexutil.DecodeUint64(text)
	return number, err == nil
}
