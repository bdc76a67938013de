package geth

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/eth/filters"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/logindex"
)

// A LogIndex finds the blocks that can have matching logs; see [logindex.Index.Search].
type LogIndex interface {
	Search(ctx context.Context, blocks logindex.Range, addresses []common.Address, topics [][]common.Hash) []logindex.Range
}

// maxBatchedRange is the number of blocks up to which a range shares a message with other ranges.
const maxBatchedRange = firstPageSize / MaxBatchSize

// Logs returns the logs of the blocks from `from` to `to` that match a query of eth_getLogs. The query's toBlock must name the
// same last block, or be a value that geth refuses. With a log index, geth reads only the blocks that can have such logs.
func (c *Client) Logs(ctx context.Context, query map[string]any, from, to uint64) ([]json.RawMessage, error) {
	var criteria filters.FilterCriteria
	if c.LogIndex == nil || to < from || to-from < firstPageSize {
		return c.pagedLogs(ctx, query, from, to)
	}
	if text, err := json.Marshal(query); err != nil || json.Unmarshal(text, &criteria) != nil {
		return c.pagedLogs(ctx, query, from, to)
	}
	// The last block comes first, so that geth refuses a wrong query before the search.
	last, err := c.pagedLogs(ctx, query, to, to)
	if err != nil {
		return nil, err
	}
	logs := []json.RawMessage{}
	ranges := c.LogIndex.Search(ctx, logindex.Range{From: from, To: to - 1}, criteria.Addresses, criteria.Topics)
	for len(ranges) > 0 {
		var found []json.RawMessage
		count := min(len(ranges), MaxBatchSize)
		if long := slices.IndexFunc(ranges[:count], c.needsPages); long >= 0 {
			count = long
		}
		if count == 0 {
			count = 1
			found, err = c.pagedLogs(ctx, within(query, ranges[0]), ranges[0].From, ranges[0].To)
		} else {
			found, err = c.batchedLogs(ctx, query, ranges[:count])
		}
		if err != nil {
			return nil, err
		}
		logs, ranges = append(logs, found...), ranges[count:]
	}
	return append(logs, last...), nil
}

func (c *Client) needsPages(blocks logindex.Range) bool {
	return blocks.To-blocks.From >= maxBatchedRange || c.RangeLimit != 0
}

// batchedLogs reads the logs of short ranges with one message.
func (c *Client) batchedLogs(ctx context.Context, query map[string]any, ranges []logindex.Range) (logs []json.RawMessage, err error) {
	reqs := make([]*jsonrpc.Request, len(ranges))
	for i, blocks := range ranges {
		if reqs[i], err = jsonrpc.NewRequest("eth_getLogs", within(query, blocks)); err != nil {
			return nil, err
		}
	}
	responses, err := c.Batch(ctx, reqs)
	for _, response := range responses {
		var found []json.RawMessage
		if err := jsonrpc.DecodeResult(response, &found); err != nil {
			return nil, err
		}
		logs = append(logs, found...)
	}
	return logs, err
}

// within returns a query for other blocks.
func within(query map[string]any, blocks logindex.Range) map[string]any {
	query = maps.Clone(query)
	query["fromBlock"], query["toBlock"] = hexutil.Uint64(blocks.From), hexutil.Uint64(blocks.To)
	return query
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
