package outbox

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/permissions"
)

const (
	// newAccountTimeout is how long a transaction of a new account waits for the account's previous transaction.
	newAccountTimeout = 15 * time.Second
	retryInterval     = 200 * time.Millisecond
	maxRetrying       = 1000 // requests that wait at once
)

// A Draft is a transaction that a client asks for: signed, or as the fields for an account of the node's.
type Draft struct {
	Signed *types.Transaction
	Fields map[string]json.RawMessage // as for eth_sendTransaction
	// Password unlocks the account for this transaction, as for personal_sendTransaction.
	Password *string
	// Deliver, if it is set, gives a private payload to its parties once all checks have passed. It runs before a nonce is taken,
	// so a party that is away delays no other transaction.
	Deliver func(ctx context.Context) error
	// Data, if it is set, returns the data for a draft with fields. It is called again if the transaction gets another nonce.
	Data  func(ctx context.Context, nonce uint64) ([]byte, error)
	IsOwn bool // the node sends it for itself
	Alias *Alias
	// User is the account that has signed the payload of a marker, if that has a nonce of its group. It is secret, and so not stored.
	User *common.Address
}

func (d *Draft) hasNonce() bool {
	return d.Signed != nil || d.Fields["nonce"] != nil && string(d.Fields["nonce"]) != "null"
}

// A parcel is a draft on its way.
type parcel struct {
	*Draft
	tx   *types.Transaction
	from common.Address // zero until it is needed
	hash common.Hash
	err  error

	isSigned      bool      // by the node, with the nonce of tx
	claim         *claim    // nil until it asks for its share of a block
	isBulk        bool      // its message has many transactions
	shareDeadline time.Time // when it stops waiting for its share of a block
	began         time.Time // when it first asked for room
}

// sender returns the zero address for an invalid signature, which geth refuses.
func (p *parcel) sender() common.Address {
	if p.from == (common.Address{}) {
		p.from, _ = geth.Sender(p.tx)
	}
	return p.from
}

// Send checks a transaction, gives it to geth and stores it.
func (o *Outbox) Send(ctx context.Context, d *Draft) (common.Hash, error) {
	p := &parcel{Draft: d}
	o.sendAll(ctx, []*parcel{p})
	return p.hash, p.err
}

// sendAll sends the parcels that have no error yet, in order. Signed ones share messages to geth and writes to the disk.
func (o *Outbox) sendAll(ctx context.Context, parcels []*parcel) {
	var group, sent []*parcel
	submit := func() {
		o.submit(ctx, group)
		o.release(len(group))
		o.returnShares(group)
		group, sent = nil, append(sent, group...)
	}
	deadline := shareDeadline(ctx)
	for _, p := range parcels {
		if p.isBulk, p.shareDeadline = len(parcels) > bulkSize, deadline; p.err != nil {
			continue
		}
		if p.Signed == nil || len(group) == geth.MaxBatchSize {
			submit()
		}
		if p.tx = p.Signed; p.tx == nil {
			o.signAndSend(ctx, p)
		} else if p.err = o.admit(ctx, p, submit); p.err == nil {
			if p.Deliver != nil {
				p.err = p.Deliver(ctx)
			}
			if p.err == nil {
				group = append(group, p)
			} else {
				o.release(1)
			}
		}
	}
	submit()
	o.settleRefused(ctx, sent)
	o.returnShares(parcels)
}

// settleRefused gives the parcels that geth has refused a second chance, if they deserve one.
func (o *Outbox) settleRefused(ctx context.Context, parcels []*parcel) {
	for _, p := range parcels {
		o.replaceForFree(ctx, p)
	}
	o.retryRefused(ctx, slices.Clone(parcels))
}

// detach returns a context that does not end when the client leaves.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), geth.RequestTimeout)
}

// submit gives transactions to geth, and stores those that geth accepts. It waits for geth's answer even if the client leaves.
func (o *Outbox) submit(ctx context.Context, parcels []*parcel) {
	if len(parcels) == 0 {
		return
	}
	ctx, cancel := detach(ctx)
	defer cancel()
	raws := make([]hexutil.Bytes, len(parcels))
	for i, p := range parcels {
		raws[i], _ = p.tx.MarshalBinary()
		p.sender() // the pending nonce must count the transaction as soon as its sender has the hash
	}
	arrived := time.Now()
	hashes, errs := geth.CallEach[common.Hash](ctx, o.geth, "eth_sendRawTransaction", raws)

	o.mu.Lock()
	defer o.mu.Unlock()
	for i, p := range parcels {
		if p.hash, p.err = hashes[i], explainFull(errs[i]); p.err != nil {
			continue
		}
		e := &entry{call: permissions.CallOf(p.tx), arrived: arrived.Add(time.Duration(i))}
		if known := o.entries[p.hash]; known != nil { // geth's notification came first
			e.arrived, e.isPooled, e.relayAt = known.arrived, known.isPooled, known.relayAt
		}
		e.record = record{Hash: p.hash, From: p.from, Nonce: p.tx.Nonce(), Raw: raws[i], Accepted: arrived.Unix(), Alias: p.Alias}
		e.demand = demandOf(p.tx)
		o.put(e)
	}
	if err := o.file.Flush(); err != nil {
		for _, p := range parcels {
			if p.err == nil {
				p.err = jsonrpc.Errorf(jsonrpc.CodeInternal, "the transaction %v was sent, but a crash would lose it: %v", p.hash, err)
			}
		}
	}
}

// retryRefused repeats the transactions that geth will take soon. It takes one at a time from an account that is new to the chain.
// And its pool can be full while the outbox counts room: of large transactions, of those that it has yet to report, or of
// dropped ones that the review is about to clear.
func (o *Outbox) retryRefused(ctx context.Context, parcels []*parcel) {
	isDone := func(p *parcel) bool {
		waitsForRoom := o.FreeGas && geth.IsPoolFull(p.err) && time.Since(p.began) < maxFullWait
		return !waitsForRoom && !geth.IsInFlightLimit(p.err)
	}
	if parcels = slices.DeleteFunc(parcels, isDone); len(parcels) == 0 {
		return
	}
	defer o.retrying.Add(-1)
	if o.retrying.Add(1) > maxRetrying {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, newAccountTimeout)
	defer cancel()
	for len(parcels) > 0 && !o.isStopping.Load() && sleep(ctx, retryInterval) {
		o.submit(ctx, parcels)
		parcels = slices.DeleteFunc(parcels, isDone)
	}
}

// sleep returns false if ctx is done before the time has passed.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return true
	}
}
