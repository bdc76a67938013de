package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// maxChoices is geth's default limit for the addresses of a query, and for its topics at one place.
const maxChoices = 1000

// getLogs returns the handler for a query that begins in the old chain.
func (p *Past) getLogs(req *jsonrpc.Request) methods.Handler {
	var query filters.FilterCriteria
	if req.NumParams() != 1 || req.DecodeParams(&query) != nil {
		return nil // geth says what is wrong with it
	}
	if query.BlockHash != nil {
		return p.ifOld(gjson.Parse(strconv.Quote(query.BlockHash.Hex())), func(v view, block oldBlock) (any, error) {
			if block.isFiller {
				return nil, cmp.Or(v.check(), errors.New("unknown block")) // geth's text
			}
			return v.logs(&query, block.number, block.number)
		})
	}
	if query.FromBlock == nil {
		return nil
	}
	from, isOld := p.oldNumber(query.FromBlock.Int64())
	to := uint64(math.MaxUint64) // the tags for the head are negative, and so beyond the old chain too
	if query.ToBlock != nil {
		to, _ = p.oldNumber(query.ToBlock.Int64())
	}
	if !isOld || from > to || p.Geth.RangeLimit > 0 && min(to, p.last)-from > p.Geth.RangeLimit {
		return nil
	}
	return func(ctx context.Context) (any, error) { return p.view(ctx).logs(&query, from, to) }
}

// logs answers a query. The table answers for its blocks after the move.
func (v view) logs(query *filters.FilterCriteria, from, to uint64) (any, error) {
	s, err := newSearch(query)
	if err = cmp.Or(v.check(), err); err != nil {
		return nil, err
	}
	list := geth.LogList{From: from}
	if from < to {
		list.Limit = v.Geth.MaxLogs
	}
	if err := v.addOldLogs(&list, s, from, min(to, v.last)); err != nil {
		return nil, err
	}
	if to > v.last {
		if err := v.addNewLogs(&list, query); err != nil {
			return nil, err
		}
	}
	return jsonrpc.List(list.Logs), nil
}

func (v view) addNewLogs(list *geth.LogList, query *filters.FilterCriteria) error {
	rest := map[string]any{"fromBlock": hexutil.Uint64(v.last + 1), "address": query.Addresses, "topics": query.Topics}
	if query.ToBlock != nil {
		rest["toBlock"] = rpc.BlockNumber(query.ToBlock.Int64())
	}
	req, _ := jsonrpc.NewRequest("eth_getLogs", rest)
	logs, err := methods.Ask(v.ctx, req)
	if geth.IsTooManyLogs(err) { // the range that it suggests would skip the old blocks
		return geth.TooManyLogs(list.Limit, list.From, v.last+1)
	}
	for _, log := range gjson.ParseBytes(logs).ForEach {
		if err := list.Add(json.RawMessage(log.Raw)); err != nil {
			return err
		}
	}
	return err
}

func (v view) addOldLogs(list *geth.LogList, s *search, from, to uint64) error {
	public, err := s.run(v, v.public, *list, from, to)
	if err != nil {
		return err
	}
	own, err := s.run(v, v.private, *list, from, to)
	if err != nil {
		return err
	}
	// A private file also has public receipts, if private logs came before theirs.
	needsGate := v.private.file == nil
	for p, logs := range own {
		needsGate, public[p] = needsGate || public[p] == nil, logs
	}
	if needsGate {
		if err := v.enter(s.addresses); err != nil {
			return err
		}
	}
	for _, p := range slices.Sorted(maps.Keys(public)) {
		if err := list.Add(public[p]...); err != nil {
			return err
		}
	}
	return nil
}

// A search finds the logs that meet all of its conditions.
type search struct {
	addresses  []common.Address
	topics     int // that a log must have
	conditions []condition
}

// A condition is met by a log that has one of some values at a path.
type condition struct {
	path  string
	terms map[string]term // by value
}

func newSearch(query *filters.FilterCriteria) (*search, error) {
	s := &search{addresses: query.Addresses, topics: len(query.Topics)}
	s.conditions = append(s.conditions, conditionOf("address", byAddress, query.Addresses))
	for place, topics := range slices.Backward(query.Topics) { // the first topic is the event's name, and the most common
		s.conditions = append(s.conditions, conditionOf("topics."+strconv.Itoa(place), byte(place), topics))
	}
	s.conditions = slices.DeleteFunc(s.conditions, func(c condition) bool { return len(c.terms) == 0 })
	if slices.ContainsFunc(s.conditions, func(c condition) bool { return len(c.terms) > maxChoices }) {
		return nil, errors.New("exceed max addresses or topics per search position") // geth's text
	}
	return s, nil
}

func conditionOf[T interface{ Bytes() []byte }](path string, by byte, values []T) condition {
	c := condition{path, map[string]term{}}
	for _, value := range values {
		text := hexutil.Encode(value.Bytes())
		c.terms[text] = termOf(by, text)
	}
	return c
}

func (s *search) matches(log gjson.Result) bool {
	for _, c := range s.conditions {
		if _, ok := c.terms[log.Get(c.path).Str]; !ok {
			return false
		}
	}
	return s.topics == 0 || int(log.Get("topics.#").Int()) >= s.topics
}

// run returns a file's matching logs by receipt. It fails if they would not fit into the list.
func (s *search) run(v view, f *loaded, room geth.LogList, from, to uint64) (found map[position][]json.RawMessage, err error) {
	found = map[position][]json.RawMessage{}
	for f.file != nil && from <= to && err == nil {
		segment := f.segmentOf(from)
		positions, failure := s.candidates(segment, startOf(from), startOf(to+1))
		if len(positions) > 0 {
			failure = segment.read(positions, func(i item) bool {
				for _, log := range gjson.Get(i.json, "logs").ForEach {
					if s.matches(log) {
						found[i.at] = append(found[i.at], json.RawMessage(log.Raw))
					}
				}
				err = room.Add(found[i.at]...)
				return err == nil
			})
		}
		from, err = segment.Last+1, cmp.Or(v.failed(failure), err, v.ctx.Err())
	}
	return found, err
}

// candidates returns the receipts that meet the rarest condition.
func (s *search) candidates(segment *segment, from, to position) (fewest []position, _ error) {
	conditions, most := s.conditions, math.MaxInt
	if len(conditions) == 0 {
		conditions = []condition{{terms: map[string]term{"": anyLog}}}
	}
	for _, c := range conditions {
		var positions []position
		for _, t := range c.terms {
			collect := func(p position) bool { positions = append(positions, p); return len(positions) < most }
			if len(positions) >= most {
				break
			} else if err := segment.search(t, from, to, collect); err != nil {
				return nil, err
			}
		}
		if len(positions) < most {
			fewest, most = positions, len(positions)
		}
	}
	slices.Sort(fewest)
	return slices.Compact(fewest), nil
}
