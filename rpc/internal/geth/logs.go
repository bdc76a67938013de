package geth

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// codeLimitExceeded is the error code of EIP-1474.
const codeLimitExceeded = -32005

// GetLogs answers a client's eth_getLogs as geth does, with geth's limits and errors. It refuses a query for several blocks
// that has more than MaxLogs logs.
func (c *Client) GetLogs(ctx context.Context, req *jsonrpc.Request) (logs []json.RawMessage, err error) {
	if query, from, to, ok := parseRange(req); ok {
		head, err := c.lastBlock(ctx, query)
		if err != nil {
			return nil, err
		}
		// Pages would evade geth's range limit, so geth gets such a query whole, and refuses it.
		if to = min(to, head); from < to && (c.RangeLimit == 0 || to-from <= c.RangeLimit) {
			return c.readLogs(ctx, query, from, to, c.MaxLogs)
		}
	}
	err = c.Forward(ctx, &logs, req)
	return logs, err
}

// Logs returns all logs of the blocks from `from` to `to` that match a query of eth_getLogs. The query's toBlock must name the
// same last block, or be a value that geth refuses.
func (c *Client) Logs(ctx context.Context, query map[string]any, from, to uint64) ([]json.RawMessage, error) {
	return c.readLogs(ctx, query, from, to, 0)
}

// TooManyLogs returns the error for a query that has more logs than the limit, from the block `excess` on. It has the words and
// data of Infura's error, from which indexers take the range of their next query.
func TooManyLogs(limit int, from, excess uint64) error {
	to := max(excess, from+1) - 1 // a single block is always answered
	return &jsonrpc.Error{
		Code:    codeLimitExceeded,
		Message: fmt.Sprintf("query returned more than %d results. Try with this block range [%#x, %#x].", limit, from, to),
		Data:    map[string]any{"from": hexutil.Uint64(from), "to": hexutil.Uint64(to), "limit": limit},
	}
}

// IsTooManyLogs reports whether an error is one of [TooManyLogs].
func IsTooManyLogs(err error) bool {
	refusal := new(jsonrpc.Error)
	return errors.As(err, &refusal) && refusal.Code == codeLimitExceeded
}

// IsLongLogQuery reports whether a request of eth_getLogs can cover several blocks, and so needs [Client.GetLogs].
func (c *Client) IsLongLogQuery(req *jsonrpc.Request) bool {
	_, _, _, ok := parseRange(req)
	return ok
}

// parseRange returns the query and the range of a request for the logs of several blocks. An open range ends at the largest
// number.
func parseRange(req *jsonrpc.Request) (query map[string]any, from, to uint64, ok bool) {
	var given struct { // a struct, as geth ignores the case of these names too
		FromBlock, ToBlock, BlockHash any
		Address, Topics               json.RawMessage
	}
	if req.NumParams() != 1 || req.DecodeParams(&given) != nil || given.BlockHash != nil {
		return nil, 0, 0, false
	}
	query = map[string]any{"toBlock": given.ToBlock}
	for name, value := range map[string]json.RawMessage{"address": given.Address, "topics": given.Topics} {
		if value != nil {
			query[name] = value
		}
	}
	from, hasFrom := ParseBlockNumber(given.FromBlock)
	to, hasTo := ParseBlockNumber(given.ToBlock)
	if given.ToBlock == nil || given.ToBlock == "latest" || given.ToBlock == "pending" || isFinalTag(given.ToBlock) {
		to, hasTo = math.MaxUint64, true
	}
	return query, from, to, hasFrom && hasTo && from < to
}

// isFinalTag reports whether a query's toBlock is "finalized" or "safe".
func isFinalTag(block any) bool {
	return block == "finalized" || block == "safe"
}

// lastBlock returns the number of the newest block that a query can read.
func (c *Client) lastBlock(ctx context.Context, query map[string]any) (uint64, error) {
	if !isFinalTag(query["toBlock"]) {
		return c.BlockNumber(ctx)
	}
	var header struct{ Number hexutil.Uint64 }
	if c.Call(ctx, &header, "eth_getHeaderByNumber", query["toBlock"]) != nil {
		return 0, nil // geth then refuses the query itself
	}
	return uint64(header.Number), nil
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
