package geth

import (
	"context"
	"encoding/json"
	"maps"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/logindex"
)

// geth builds the whole result of a query in memory, about 2 KB for each log, and finishes a request even if its client has
// left (rpc/handler.go, close). So it gets a range in pages.
const (
	// pageBlocks is the number of blocks of a page. eth_feeHistory covers at most 1,024.
	pageBlocks = 1000
	// maxPageGas limits the gas that the blocks of a page have used. A log costs at least 375 gas, so a page has at most 53,000,
	// unless it is a single block.
	maxPageGas = 20_000_000
	// maxWeighedBlocks is the longest range whose gas is read if geth has its own log index. That index searches longer ranges
	// much faster than their gas could be read, so their pages grow while they are quick and small.
	maxWeighedBlocks = 100_000
	targetPageTime   = 500 * time.Millisecond
	targetPageLogs   = 4000

	// bytesPerLog limits the size of a result to this much for each log that it may have. A usual log has 700 bytes of JSON.
	bytesPerLog = 2048
)

// A LogIndex finds the blocks that can have matching logs; see [logindex.Index.Search].
type LogIndex interface {
	Search(ctx context.Context, blocks logindex.Range, addresses []common.Address, topics [][]common.Hash) []logindex.Range
}

// A page is the blocks whose logs geth reads for one message.
type page []logindex.Range

// A logReader collects the logs of one query.
type logReader struct {
	geth  *Client
	query map[string]any
	to    uint64
	LogList
}

// readLogs is [Client.Logs] with a limit for the number of logs. With a log index, geth reads only the blocks that can match.
func (c *Client) readLogs(ctx context.Context, query map[string]any, from, to uint64, limit int) ([]json.RawMessage, error) {
	r := &logReader{geth: c, query: query, to: to, LogList: LogList{From: from, Limit: limit, Logs: []json.RawMessage{}}}
	if to <= from {
		return r.fetch(ctx, page{{From: from, To: to}})
	}
	var criteria filters.FilterCriteria
	ranges, last := []logindex.Range{{From: from, To: to}}, []json.RawMessage(nil)
	if text, err := json.Marshal(query); c.LogIndex != nil && to-from >= pageBlocks && err == nil && json.Unmarshal(text, &criteria) == nil {
		// The last block comes first, so that geth refuses a wrong query before the search.
		if last, err = r.fetch(ctx, page{{From: to, To: to}}); err != nil {
			return nil, err
		}
		ranges = c.LogIndex.Search(ctx, logindex.Range{From: from, To: to - 1}, criteria.Addresses, criteria.Topics)
	}
	if err := r.readRanges(ctx, ranges); err != nil {
		return nil, err
	}
	if err := r.Add(last...); err != nil {
		return nil, err
	}
	return r.Logs, nil
}

func (r *logReader) readRanges(ctx context.Context, ranges []logindex.Range) error {
	weighs := r.geth.LogIndex != nil || r.to-r.From < maxWeighedBlocks
	for size := uint64(pageBlocks); len(ranges) > 0; {
		if r.geth.RangeLimit != 0 {
			size = min(size, r.geth.RangeLimit)
		}
		pages := make([]page, 1)
		if pages[0], ranges = firstBlocks(ranges, size); weighs {
			pages = r.geth.splitByGas(ctx, pages[0])
		}
		start, before := time.Now(), len(r.Logs)
		for _, blocks := range pages {
			logs, err := r.fetch(ctx, blocks)
			if err == nil {
				err = r.Add(logs...)
			}
			if err != nil {
				return err
			}
		}
		if !weighs {
			size = nextPageSize(size, time.Since(start), len(r.Logs)-before)
		}
	}
	return nil
}

func nextPageSize(size uint64, elapsed time.Duration, logs int) uint64 {
	switch {
	case elapsed > targetPageTime || logs > targetPageLogs:
		return max(size/2, 1)
	case elapsed < targetPageTime/4 && logs < targetPageLogs/4:
		return size * 4
	}
	return size
}

// firstBlocks splits ranges after a number of blocks, or after as many ranges as one message can have.
func firstBlocks(ranges []logindex.Range, count uint64) (first page, rest []logindex.Range) {
	for len(ranges) > 0 && len(first) < MaxBatchSize && count > 0 {
		next := ranges[0]
		if next.To-next.From >= count {
			first = append(first, logindex.Range{From: next.From, To: next.From + count - 1})
			return first, append([]logindex.Range{{From: next.From + count, To: next.To}}, ranges[1:]...)
		}
		first, ranges, count = append(first, next), ranges[1:], count-(next.To-next.From+1)
	}
	return first, ranges
}

// splitByGas splits blocks into pages of at most maxPageGas. Blocks whose gas geth does not report count as empty: the query
// for their logs then returns the error.
func (c *Client) splitByGas(ctx context.Context, blocks page) []page {
	reqs := make([]*jsonrpc.Request, len(blocks)+1)
	for i, each := range blocks {
		reqs[i], _ = jsonrpc.NewRequest("eth_feeHistory", hexutil.Uint64(each.To-each.From+1), hexutil.Uint64(each.To), []float64{})
	}
	// The gas limit changes slowly, so one block's stands for all.
	reqs[len(blocks)], _ = jsonrpc.NewRequest("eth_getHeaderByNumber", hexutil.Uint64(blocks[0].From))
	responses, err := c.Batch(ctx, reqs)
	if err != nil {
		return []page{blocks}
	}
	gasLimit, _ := hexutil.DecodeUint64(gjson.GetBytes(responses[len(blocks)], "result.gasLimit").Str)
	var pages []page
	var current page
	var gas float64
	for i, each := range blocks {
		block := each.From
		for _, ratio := range gjson.GetBytes(responses[i], "result.gasUsedRatio").Array() {
			used := ratio.Num * float64(gasLimit)
			if gas > 0 && used > 0 && gas+used > maxPageGas {
				if block > each.From {
					current = append(current, logindex.Range{From: each.From, To: block - 1})
				}
				pages, current, gas, each.From = append(pages, current), nil, 0, block
			}
			gas, block = gas+used, block+1
		}
		current = append(current, each)
	}
	return append(pages, current)
}

// fetch returns the logs of a page.
func (r *logReader) fetch(ctx context.Context, blocks page) (logs []json.RawMessage, err error) {
	reqs := make([]*jsonrpc.Request, len(blocks))
	for i, each := range blocks {
		query := maps.Clone(r.query)
		query["fromBlock"] = hexutil.Uint64(each.From)
		if each.To != r.to { // the last toBlock stays as the client wrote it, so that geth reports a wrong value
			query["toBlock"] = hexutil.Uint64(each.To)
		}
		if reqs[i], err = jsonrpc.NewRequest("eth_getLogs", query); err != nil {
			return nil, err
		}
	}
	responses, err := r.geth.Batch(ctx, reqs)
	logs = []json.RawMessage{}
	for _, response := range responses {
		var found []json.RawMessage
		if err := jsonrpc.DecodeResult(response, &found); err != nil {
			return nil, err
		}
		logs = append(logs, found...)
	}
	return logs, err
}

// A LogList is the result of a query that begins with the block From.
type LogList struct {
	From  uint64
	Limit int // 0 for none
	Logs  []json.RawMessage
	size  int
}

// Add appends logs, or returns an error if they exceed the limit.
func (r *LogList) Add(logs ...json.RawMessage) error {
	for _, log := range logs {
		if r.size += len(log); r.Limit > 0 && (len(r.Logs) >= r.Limit || r.size > r.Limit*bytesPerLog) {
			block, _ := ParseBlockNumber(gjson.GetBytes(log, "blockNumber").Str)
			return TooManyLogs(len(r.Logs), r.From, block)
		}
		r.Logs = append(r.Logs, log)
	}
	return nil
}
