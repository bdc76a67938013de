package outbox

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/permissions"
)

// gatherTime is the pause after each group of events. In a burst, waking up for each transaction costs more than keeping it.
const gatherTime = 20 * time.Millisecond

type header struct {
	Number        hexutil.Uint64
	GasLimit      hexutil.Uint64
	BaseFeePerGas *hexutil.Big
}

// follow calls notify with the events of a subscription until ctx is done. The review makes up for events that are missed.
func (o *Outbox) follow(ctx context.Context, notify func(json.RawMessage), params ...any) {
	req, _ := jsonrpc.NewRequest("eth_subscribe", params...)
	for ok := true; ok; ok = sleep(ctx, reviewInterval) {
		if events, err := o.geth.Subscribe(ctx, req); err == nil {
			events.Run(ctx, func(event any) {
				if notify(event.(json.RawMessage)); !events.HasMore() {
					o.tidy()
					time.Sleep(gatherTime)
				}
			})
		}
	}
}

func (o *Outbox) onHead(ctx context.Context, event json.RawMessage) {
	head := new(header)
	if json.Unmarshal(event, head) != nil {
		return
	}
	if o.count() > 0 {
		o.removeIncluded(ctx, head.Number)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.head.Store(head)
	o.noteFullness()
	o.startShare()
	close(o.nextBlock)
	o.nextBlock = make(chan struct{})
}

// copyOf reads geth's description of a transaction, without decoding all of it.
func copyOf(fields json.RawMessage) (r record, call permissions.Call) {
	var gasPrice, tipCap, feeCap string
	for name, value := range gjson.ParseBytes(fields).ForEach {
		switch name.Str {
		case "hash":
			r.Hash = common.HexToHash(value.Str)
		case "from":
			r.From = common.HexToAddress(value.Str)
		case "nonce":
			r.Nonce, _ = hexutil.DecodeUint64(value.Str)
		case "gas":
			r.demand.gas = price(value.Str)
		case "gasPrice":
			gasPrice = value.Str
		case "maxPriorityFeePerGas":
			tipCap = value.Str
		case "maxFeePerGas":
			feeCap = value.Str
		case "to":
			if to := common.HexToAddress(value.Str); value.Str != "" {
				call.To = &to
			}
		case "authorizationList":
			call.SetsCode = true
		}
	}
	r.demand.tipCap, r.demand.feeCap = price(cmp.Or(tipCap, gasPrice)), price(cmp.Or(feeCap, gasPrice))
	if r.Fields = fields; call.SetsCode {
		if tx, err := r.decode(); err == nil {
			call = permissions.CallOf(tx)
		}
	}
	return r, call
}

// onPending notes a transaction that can run now, and keeps a copy if it is a peer's.
func (o *Outbox) onPending(fields json.RawMessage) {
	r, call := copyOf(fields)
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.entries[r.Hash]
	if e == nil {
		if o.isReplaced(r.Hash) { // a peer has sent it again while the pool was empty
			o.mustClear.Store(true)
			return
		}
		if len(o.entries) >= maxEntries/2 || o.included.Contains(r.Hash) {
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
	if o.entries[r.Hash] == e { // unless a later one has replaced it
		o.setPooled(e)
	}
}

// removeIncluded removes the transactions of a block. Those who must not be a block behind call it with "latest".
func (o *Outbox) removeIncluded(ctx context.Context, number any) error {
	var block struct {
		Transactions []common.Hash
		GasUsed      hexutil.Uint64
	}
	if err := o.geth.Call(ctx, &block, "eth_getBlockByNumber", number, false); err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.blockSize = len(block.Transactions)
	var found, declared float64
	for _, hash := range block.Transactions {
		o.included.Add(hash, struct{}{})
		if e := o.entries[hash]; e != nil {
			found, declared = found+1, declared+float64(e.demand.gas)
			if o.remove(e); e.Accepted != 0 {
				o.unservedSince, o.shares.isStalled = time.Time{}, false
			}
			if next := o.slots[slot{e.From, e.Nonce + 1}]; next != nil {
				next.movedAt = time.Now()
			}
		}
	}
	if declared > 0 {
		o.shares.noteGas(min(declared, float64(block.GasUsed)*found/float64(o.blockSize)), declared)
	}
	return nil
}
