package outbox

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

const (
	defaultStuckAfter = 60 // seconds
	maxStuckListed    = 20
)

// Status is the result of quorumkit_transactionStatus.
type Status struct {
	Hash          common.Hash     `json:"hash"`
	State         string          `json:"state"` // pending, waiting, included, dropped or unknown
	From          common.Address  `json:"from,omitzero"`
	Nonce         *hexutil.Uint64 `json:"nonce,omitempty"`
	Since         int64           `json:"since,omitempty"`
	WaitsForNonce *hexutil.Uint64 `json:"waitsForNonce,omitempty"`
	BlockNumber   *hexutil.Uint64 `json:"blockNumber,omitempty"`
	Reason        string          `json:"reason,omitempty"`
	ReplacedBy    *common.Hash    `json:"replacedBy,omitempty"`
}

func (o *Outbox) transactionStatus(req *jsonrpc.Request) (methods.Handler, error) {
	var hash *common.Hash
	if err := req.DecodeParams(&hash); err != nil || hash == nil {
		return nil, cmp.Or(err, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the argument is the hash of a transaction"))
	}
	return func(ctx context.Context) (any, error) { return o.Status(ctx, *hash) }, nil
}

// Status returns the state of a transaction. The chain has the last word: another node may have put a transaction into a block
// after this node had dropped it.
func (o *Outbox) Status(ctx context.Context, hash common.Hash) (*Status, error) {
	// The outbox is read first, as a transaction leaves it only after its block.
	var e entry
	o.mu.Lock()
	if kept := o.entries[hash]; kept != nil {
		e = *kept
	} else {
		e.record, _ = o.dropped.Peek(hash)
	}
	o.mu.Unlock()
	var inGeth *report
	isKnown := e.Hash == hash && hash != (common.Hash{}) // the empty entry has the zero hash
	if err := o.geth.Call(ctx, &inGeth, "eth_getTransactionByHash", hash); err != nil && !isKnown {
		return nil, err
	}
	if inGeth != nil {
		e.From, e.Nonce = inGeth.From, uint64(inGeth.Nonce)
	} else if !isKnown {
		return &Status{Hash: hash, State: "unknown"}, nil
	}
	s := &Status{Hash: hash, State: "pending", From: e.From, Nonce: (*hexutil.Uint64)(&e.Nonce), Since: e.Accepted}
	if inGeth != nil && inGeth.BlockNumber != nil {
		s.State, s.BlockNumber = "included", inGeth.BlockNumber
		return s, nil
	}
	if e.Dropped != "" {
		s.State, s.Reason, s.ReplacedBy = "dropped", e.Dropped, e.ReplacedBy
		return s, nil
	}
	if e.refusal != "" {
		s.Reason = "geth does not accept it at present: " + e.refusal
	} else if inGeth != nil {
		s.Reason = o.whyPriceWaits(inGeth.GasPrice.ToInt())
	}
	next, err := o.NextNonce(ctx, e.From)
	if e.Nonce > next {
		s.State, s.WaitsForNonce = "waiting", (*hexutil.Uint64)(&next)
	}
	return s, err
}

// A Summary is the result of quorumkit_outbox.
type Summary struct {
	Count int       `json:"count"`
	Stuck []*Status `json:"stuck"`
}

// Add adds transactions that wait elsewhere. It keeps the oldest of those that are stuck.
func (s *Summary) Add(count int, stuck []*Status) {
	s.Count, s.Stuck = s.Count+count, append(s.Stuck, stuck...)
	slices.SortStableFunc(s.Stuck, func(a, b *Status) int { return cmp.Compare(a.Since, b.Since) })
	s.Stuck = s.Stuck[:min(len(s.Stuck), maxStuckListed)]
}

// SummaryRoute returns the route of quorumkit_outbox, whose argument is the age from which a transaction is stuck, in seconds.
func SummaryRoute(summarize func(ctx context.Context, stuckAfter float64) (*Summary, error)) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		var stuckAfter float64 = defaultStuckAfter
		if err := req.DecodeParams(&stuckAfter); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (any, error) { return summarize(ctx, stuckAfter) }, nil
	}
}

// Summarize counts the transactions that this node has accepted, and lists each account's first one that is older than some
// seconds. It leaves out an account whose queue has moved in that time, as under full load.
func (o *Outbox) Summarize(ctx context.Context, stuckAfter float64) (*Summary, error) {
	summary, first, now := &Summary{Stuck: []*Status{}}, map[common.Address]record{}, float64(time.Now().UnixMilli())/1000
	o.mu.Lock()
	summary.Count = o.own
	for _, e := range o.entries {
		if e.Accepted != 0 && now-float64(e.Accepted) >= stuckAfter {
			if known, isKnown := first[e.From]; !isKnown || e.Nonce < known.Nonce {
				first[e.From] = e.record
			}
		}
	}
	maps.DeleteFunc(first, func(_ common.Address, r record) bool {
		return time.Since(o.entries[r.Hash].movedAt).Seconds() < stuckAfter
	})
	o.mu.Unlock()
	oldest := slices.SortedFunc(maps.Values(first), func(a, b record) int { return cmp.Compare(a.Accepted, b.Accepted) })
	for _, e := range oldest[:min(len(oldest), maxStuckListed)] {
		s, err := o.Status(ctx, e.Hash)
		if err != nil {
			return nil, err
		}
		if s.State == "pending" || s.State == "waiting" {
			summary.Stuck = append(summary.Stuck, s)
		}
	}
	return summary, nil
}
