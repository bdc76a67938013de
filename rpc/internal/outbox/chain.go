package outbox

import (
	"context"
	"encoding/json"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/permissions"
)

// maxBlocksRead limits the blocks that are read at once. The review finds the transactions of earlier ones by their nonces.
const maxBlocksRead = 8

type header struct {
	GasLimit      hexutil.Uint64
	BaseFeePerGas *hexutil.Big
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

func (o *Outbox) onHead(ctx context.Context, event json.RawMessage) {
	if head := new(header); json.Unmarshal(event, head) == nil {
		o.newest.Store(head)
	}
	if o.count() > 0 {
		o.removeIncluded(ctx)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.noteFullness()
	close(o.nextBlock)
	o.nextBlock = make(chan struct{})
}

// head returns geth's newest header, or an empty one if geth does not answer.
func (o *Outbox) head(ctx context.Context) *header {
	head := o.newest.Load()
	if head == nil {
		if head = new(header); o.geth.Call(ctx, head, "eth_getHeaderByNumber", "latest") == nil {
			o.newest.CompareAndSwap(nil, head)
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
	e := o.entries[r.Hash]
	if e == nil {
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
	if o.setSender(e, r.From); o.entries[r.Hash] == e { // unless a later one has replaced it
		o.setPooled(e)
	}
}

// removeIncluded removes the transactions of geth's new blocks.
func (o *Outbox) removeIncluded(ctx context.Context) error {
	o.reading.Lock()
	defer o.reading.Unlock()
	head, err := o.geth.BlockNumber(ctx)
	if err != nil {
		return err
	}
	for number := max(o.lastRead, head-min(head, maxBlocksRead)) + 1; number <= head; number++ {
		var block struct{ Transactions []common.Hash }
		if err := o.geth.Call(ctx, &block, "eth_getBlockByNumber", hexutil.Uint64(number), false); err != nil {
			return err
		}
		o.mu.Lock()
		o.blockSize = len(block.Transactions)
		for _, hash := range block.Transactions {
			if o.included.Add(hash, struct{}{}); o.entries[hash] != nil {
				o.remove(o.entries[hash])
			}
		}
		o.mu.Unlock()
	}
	o.lastRead = head
	return nil
}
