package outbox

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// geth's gossip falls behind after a burst, so on bft the node program carries delayed transactions through CometBFT's mempool
// (src/quorumkit/engines/bft/bridge/mempool.py). This file chooses them.

const (
	// gossipTime is how long a transaction may be on its way to the proposer.
	gossipTime = 400 * time.Millisecond
	// A transaction that is still in no block is relayed again after a pause that doubles each time.
	firstRelayPause, maxRelayPause = 5 * time.Second, 5 * time.Minute
	// After a block has missed this share of its size, new transactions are relayed as they arrive, for relayAllFor. Gossip always
	// delays a few in a thousand, and relaying all costs about 5 % of a node's processor time.
	relayAllShare = 0.05
	relayAllFor   = 30 * time.Second
	// A block of busyBlock transactions counts as full if it has missed more than maxLate.
	busyBlock, maxLate = 100, 2000
	maxRelayedBytes    = 8 << 20 // in one answer
)

// relayQuery is the parameter of quorumkit_transactionsToRelay.
type relayQuery struct {
	// After is "block", "full block" (whose proposer had enough transactions), "request" (of a proposer that has none) or "pause".
	After    string
	BlockAge float64 // seconds since the block was released
	Limit    int
	BlockGas uint64 // that the bridge would put into the next block; see share.go
}

type relayAnswer struct {
	Transactions []hexutil.Bytes `json:"transactions"`
	AskAgain     bool            `json:"askAgain"` // before the next block
}

func (o *Outbox) transactionsToRelay(req *jsonrpc.Request) (methods.Handler, error) {
	var q relayQuery
	if err := req.DecodeParams(&q); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if q.After != "pause" && o.count() > 0 {
			if err := o.removeIncluded(ctx, "latest"); err != nil {
				return nil, err
			}
		}
		if q.BlockGas > 0 {
			o.setBlockGas(q.BlockGas)
		}
		late, askAgain := o.chooseLate(q)
		answer, size := relayAnswer{[]hexutil.Bytes{}, askAgain}, 0
		for _, e := range late {
			if raw := e.encode(); raw != nil && size < maxRelayedBytes {
				answer.Transactions, size = append(answer.Transactions, raw), size+len(raw)
			}
		}
		return answer, nil
	}, nil
}

// chooseLate returns the transactions to relay, the oldest first, and whether new ones are to be relayed as they arrive.
func (o *Outbox) chooseLate(q relayQuery) (chosen []record, relaysAll bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	due := now.Add(gossipTime)
	switch q.After {
	case "full block":
		o.relayAllUntil = time.Time{}
		return nil, false
	case "block":
		due = now.Add(-time.Duration(q.BlockAge * float64(time.Second)))
	}
	// Gossip is always a little behind a batch, and relaying that part would slow all nodes. So during a batch, a transaction must
	// miss two blocks, unless a node that sends little has accepted it.
	hasBatch, isQuiet := o.shares.hasBatch() && q.After != "request", o.shares.isQuiet()
	var late []*entry
	for _, e := range o.entries {
		if e.isPooled && !e.relayAt.After(due) && (!hasBatch || e.arrived.Before(o.parentAt) || isQuiet && e.Accepted != 0) {
			late = append(late, e)
		}
	}
	if len(late) > maxLate && o.blockSize >= busyBlock && q.After != "request" {
		late = nil
	}
	slices.SortFunc(late, func(a, b *entry) int { return a.arrived.Compare(b.arrived) })
	for _, e := range late[:min(len(late), max(q.Limit, 0))] {
		e.relayPause = min(cmp.Or(2*e.relayPause, firstRelayPause), maxRelayPause)
		e.relayAt = now.Add(e.relayPause)
		chosen = append(chosen, e.record)
	}
	if hasBatch {
		o.relayAllUntil = time.Time{}
	} else if q.After != "pause" && float64(len(chosen)) > relayAllShare*float64(o.blockSize) {
		o.relayAllUntil = now.Add(relayAllFor)
	}
	return chosen, now.Before(o.relayAllUntil)
}

// takeRelayed gives geth the transactions that another node has relayed. This node need not relay those itself.
func (o *Outbox) takeRelayed(req *jsonrpc.Request) (methods.Handler, error) {
	var raws []hexutil.Bytes
	if err := req.DecodeParams(&raws); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		raws = slices.DeleteFunc(raws, func(raw hexutil.Bytes) bool { return o.takeNotice(ctx, raw) })
		var hashes []common.Hash
		var unknown, missing []hexutil.Bytes
		o.mu.Lock()
		for _, raw := range raws {
			hash := crypto.Keccak256Hash(raw)
			if e := o.entries[hash]; e != nil && e.isPooled {
				e.relayAt = time.Now().Add(firstRelayPause)
			} else if e == nil && !o.included.Contains(hash) {
				hashes, unknown = append(hashes, hash), append(unknown, raw)
			}
		}
		o.mu.Unlock()
		found, errs := o.lookUp(ctx, hashes)
		for i, raw := range unknown {
			if isMissing(found[i], errs[i]) {
				missing = append(missing, raw)
			}
		}
		geth.CallEach[common.Hash](ctx, o.geth, "eth_sendRawTransaction", missing) // a refusal concerns only the sender
		return nil, nil
	}, nil
}
