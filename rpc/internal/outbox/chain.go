package outbox

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/permissions"
)

const (
	blocksKnown = 3 // blocks whose transactions are remembered, as news of a transaction can come after its block
	// maxBlocksRead limits the blocks that are read at once. The review finds the transactions of earlier ones by their nonces.
	maxBlocksRead = 8
	flushDelay    = 5 * time.Millisecond // copies that arrive within this time share a write
)

// chain is what the outbox knows of the newest blocks.
type chain struct {
	head atomic.Pointer[header]

	reading  sync.Mutex
	lastRead uint64

	// These fields are guarded by Outbox.mu.
	included [blocksKnown]map[common.Hash]bool // the newest block first
	next     chan struct{}                     // closed at the next block
}

type header struct {
	GasLimit      hexutil.Uint64
	BaseFeePerGas *hexutil.Big
}

func (c *chain) hasIncluded(hash common.Hash) bool {
	for _, block := range c.included {
		if block[hash] {
			return true
		}
	}
	return false
}

// follow calls notify with the events of a subscription until ctx is done. The review makes up for events that are missed.
func (o *Outbox) follow(ctx context.Context, notify func(json.RawMessage), params ...any) {
	req, _ := jsonrpc.NewRequest("eth_subscribe", params...)
	for ok := true; ok; ok = sleep(ctx, reviewInterval) {
		if events, err := o.geth.Subscribe(ctx, req); err == nil {
			events.Run(ctx, func(event any) { notify(event.(json.RawMessage)) })
		}
	}
}

func (o *Outbox) onHead(event json.RawMessage) {
	if head := new(header); json.Unmarshal(event, head) == nil {
		o.chain.head.Store(head)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.chain.next)
	o.chain.next = make(chan struct{})
}

// head returns geth's newest header, or an empty one if geth does not answer.
func (o *Outbox) head(ctx context.Context) *header {
	head := o.chain.head.Load()
	if head == nil {
		if head = new(header); o.geth.Call(ctx, head, "eth_getHeaderByNumber", "latest") == nil {
			o.chain.head.CompareAndSwap(nil, head)
		}
	}
	return head
}

// onPending notes a transaction that can run now, and keeps a copy if it is a peer's.
func (o *Outbox) onPending(fields json.RawMessage) {
	var r record
	var call permissions.Call
	for name, value := range gjson.ParseBytes(fields).ForEach {
		switch name.Str {
		case "hash":
			r.Hash = common.HexToHash(value.Str)
		case "from":
			r.From = common.HexToAddress(value.Str)
		case "nonce":
			r.Nonce, _ = hexutil.DecodeUint64(value.Str)
		case "to":
			if to := common.HexToAddress(value.Str); value.Str != "" {
				call.To = &to
			}
		case "authorizationList":
			call.SetsCode = true
		}
	}
	if r.Fields = fields; call.SetsCode {
		if tx, err := r.decode(); err == nil {
			call = permissions.CallOf(tx)
		}
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if o.file.buffer.Len() == 0 {
		defer func() {
			if o.file.buffer.Len() > 0 {
				time.AfterFunc(flushDelay, o.tidy)
			}
		}()
	}
	e := o.entries[r.Hash]
	if e == nil {
		if len(o.entries) >= maxEntries/2 || o.chain.hasIncluded(r.Hash) {
			return
		}
		if r.size() > largeSize && o.bytes > maxCopyBytes {
			r.Fields = nil // its role is still checked
		}
		if earlier, wasDropped := o.dropped.Peek(r.Hash); wasDropped {
			r.Accepted, r.Alias = earlier.Accepted, earlier.Alias
		}
		e = &entry{record: r, call: call, arrived: time.Now()}
		o.put(e)
	}
	o.setSender(e, r.From)
	o.setPooled(e)
}

// setPooled notes that geth has a transaction, and that it can run. The caller holds o.mu.
func (o *Outbox) setPooled(e *entry) {
	e.refusal, e.refusedAt = "", time.Time{}
	if e.relayAt.IsZero() {
		e.relayAt = time.Now().Add(gossipTime)
	}
	if e.WaitingSince != 0 && o.entries[e.Hash] == e {
		e.WaitingSince = 0
		o.file.append(&e.record)
	}
}

// removeIncluded removes the transactions of geth's new blocks.
func (o *Outbox) removeIncluded(ctx context.Context) error {
	c := &o.chain
	c.reading.Lock()
	defer c.reading.Unlock()
	head, err := o.geth.BlockNumber(ctx)
	if err != nil {
		return err
	}
	for number := max(c.lastRead, head-min(head, maxBlocksRead)) + 1; number <= head; number++ {
		var block struct{ Transactions []common.Hash }
		if err := o.geth.Call(ctx, &block, "eth_getBlockByNumber", hexutil.Uint64(number), false); err != nil {
			return err
		}
		hashes := make(map[common.Hash]bool, len(block.Transactions))
		o.mu.Lock()
		for _, hash := range block.Transactions {
			if hashes[hash] = true; o.entries[hash] != nil {
				o.remove(o.entries[hash])
			}
		}
		copy(c.included[1:], c.included[:])
		c.included[0] = hashes
		o.mu.Unlock()
	}
	c.lastRead = head
	return nil
}

// maxGasOfBlock returns the gas that proposers fill a block with, if that is less than its limit. Gas stays free only as long as
// no block is more than half full (EIP-1559).
func (o *Outbox) maxGasOfBlock(ctx context.Context) uint64 {
	if o.FreeGas {
		if head := o.head(ctx); head.BaseFeePerGas != nil {
			return uint64(head.GasLimit) / 2
		}
	}
	return math.MaxUint64
}

// whyNoBlockTakes runs a transaction alone in a next block. It returns why proposers leave it out although geth's pool keeps it,
// or "" if it finds no reason. The geth of Clique has neither the method nor such transactions.
func (o *Outbox) whyNoBlockTakes(ctx context.Context, tx *types.Transaction, from common.Address) string {
	call := map[string]any{
		"from": from, "to": tx.To(), "gas": hexutil.Uint64(tx.Gas()), "value": (*hexutil.Big)(tx.Value()),
		"input": hexutil.Bytes(tx.Data()), "accessList": tx.AccessList(), "authorizationList": tx.SetCodeAuthorizations(),
	}
	var parent struct{ Number, Timestamp hexutil.Uint64 }
	if o.geth.Call(ctx, &parent, "eth_getHeaderByNumber", "latest") != nil {
		return ""
	}
	now := max(parent.Timestamp+1, hexutil.Uint64(time.Now().Unix())) // a fork may have begun since the last block
	block := map[string]any{"calls": []any{call}, "blockOverrides": map[string]any{"time": now}}
	var simulated []struct{ GasUsed hexutil.Uint64 }
	err := o.geth.Call(ctx, &simulated, "eth_simulateV1", map[string]any{"blockStateCalls": []any{block}}, parent.Number)
	for _, final := range []error{core.ErrIntrinsicGas, core.ErrFloorDataGas} {
		if err != nil && strings.Contains(err.Error(), final.Error()) {
			return fmt.Sprintf("%v: its gas limit of %d does not cover the present prices of gas", final, tx.Gas())
		}
	}
	if limit := o.maxGasOfBlock(ctx); len(simulated) > 0 && uint64(simulated[0].GasUsed) > limit {
		return fmt.Sprintf("the transaction uses %d gas, and with free gas a block has room for %d, half of its gas limit: use less, "+
			"or raise the limit with \"quorumkit rules set --gas-limit\"", simulated[0].GasUsed, limit)
	}
	return ""
}
