package outbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// Register adds the public methods that send transactions, and those that tell what became of them. Routes that are added
// later see a request first.
func (o *Outbox) Register(table *methods.Table) {
	for name, method := range map[string]methods.Method{
		"eth_sendRawTransaction":     {Sends: o.sends(signedDraft)},
		"eth_sendTransaction":        {Sends: o.sends(unsignedDraft)},
		"eth_sendRawTransactionSync": {Route: o.sendRawSync},
		"eth_resend":                 {Sends: o.sends(o.draftToResend)},
		"personal_sendTransaction":   {Sends: o.sends(draftWithPassword)},
		"eth_getTransactionCount":    {Amend: o.countKept},

		"quorumkit_transactionStatus": {Route: o.transactionStatus, Right: auth.Read, Module: "eth"},
		"quorumkit_outbox":            {Route: SummaryRoute(o.Summarize), Right: auth.Read, Module: "eth"},

		// These are for the node program, on the owner's socket.
		"quorumkit_transactionsToRelay": {Route: o.transactionsToRelay},
		"quorumkit_replacementToRelay":  {Route: o.nextNotice},
		"quorumkit_takeRelayed":         {Route: o.takeRelayed},
	} {
		table.Add(name, method)
	}
}

// sends returns the field Sends of a method whose request is a draft, and whose result is the hash.
func (o *Outbox) sends(decode func(context.Context, *jsonrpc.Request) (*Draft, error)) methods.Sender {
	return func(ctx context.Context, reqs []*jsonrpc.Request) [][]byte {
		parcels, responses := make([]*parcel, len(reqs)), make([][]byte, len(reqs))
		for i, req := range reqs {
			d, err := decode(ctx, req)
			parcels[i] = &parcel{Draft: d, err: err}
		}
		o.sendAll(ctx, parcels)
		for i, p := range parcels {
			responses[i] = reqs[i].Response(p.hash, p.err)
		}
		return responses
	}
}

func signedDraft(_ context.Context, req *jsonrpc.Request) (*Draft, error) {
	var raw hexutil.Bytes
	if err := req.DecodeParams(&raw); err != nil {
		return nil, err
	}
	if len(raw) > 0 && raw[0] == types.BlobTxType { // whichever form it has
		return nil, errBlobs
	}
	d := &Draft{Signed: new(types.Transaction)}
	return d, d.Signed.UnmarshalBinary(raw)
}

func unsignedDraft(_ context.Context, req *jsonrpc.Request) (*Draft, error) {
	// geth matches the names of fields in any letter case, and a map loses their order. So those that were checked are
	// written again.
	var known struct {
		From, To *common.Address
		Nonce    *hexutil.Uint64
	}
	d := new(Draft)
	if err := req.DecodeParams(&known); err != nil {
		return nil, err
	}
	if req.DecodeParams(&d.Fields); d.Fields != nil {
		d.Fields["from"], _ = json.Marshal(known.From)
		d.Fields["to"], _ = json.Marshal(known.To)
		d.Fields["nonce"], _ = json.Marshal(known.Nonce)
	}
	return d, nil
}

func draftWithPassword(ctx context.Context, req *jsonrpc.Request) (*Draft, error) {
	d, err := unsignedDraft(ctx, req)
	if err != nil {
		return nil, err
	}
	d.Password = new(string)
	return d, req.DecodeParams(new(json.RawMessage), d.Password)
}

// draftToResend is for eth_resend, which replaces a transaction of the node's by one with another gas price or gas limit.
func (o *Outbox) draftToResend(ctx context.Context, req *jsonrpc.Request) (*Draft, error) {
	var price *hexutil.Big
	var gas *hexutil.Uint64
	d, err := unsignedDraft(ctx, req)
	if err = cmp.Or(err, req.DecodeParams(new(json.RawMessage), &price, &gas)); err != nil {
		return nil, err
	}
	if !d.hasNonce() {
		return nil, errors.New("missing transaction nonce in transaction spec") // geth's text
	}
	old, fields, err := o.fill(ctx, d.Fields)
	if err != nil {
		return nil, err
	}
	var from common.Address
	json.Unmarshal(fields["from"], &from) // unsignedDraft has written it
	if !slices.ContainsFunc(o.byAccount(0)[from], func(e *entry) bool {
		tx, err := e.decode()
		return err == nil && tx.Nonce() == old.Nonce() && reflect.DeepEqual(tx.To(), old.To()) &&
			tx.Value().Cmp(old.Value()) == 0 && bytes.Equal(tx.Data(), old.Data())
	}) {
		return nil, fmt.Errorf("transaction %v not found: no such transaction is pending; nothing was sent", old.Hash())
	}
	if price != nil && price.ToInt().Sign() > 0 {
		d.Fields["gasPrice"], _ = json.Marshal(price)
		d.Fields["maxFeePerGas"], d.Fields["maxPriorityFeePerGas"] = nil, nil
	}
	if gas != nil && *gas > 0 {
		d.Fields["gas"], _ = json.Marshal(gas)
	}
	return d, nil
}

// countKept amends eth_getTransactionCount, so that a client does not take the nonce of a transaction that geth lacks for a moment.
func (o *Outbox) countKept(_ context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
	var account common.Address
	var block string
	var nonce hexutil.Uint64
	if req.DecodeParams(&account, &block) != nil || block != "pending" || jsonrpc.DecodeResult(response, &nonce) != nil {
		return response
	}
	return req.Response(hexutil.Uint64(o.skipKept(account, uint64(nonce))), nil)
}

func (o *Outbox) sendRawSync(req *jsonrpc.Request) (methods.Handler, error) {
	d, err := signedDraft(context.Background(), req)
	if err != nil {
		return nil, err
	}
	return o.Sync(req, d.Signed.Hash(), o.receipt, func(ctx context.Context) (common.Hash, error) { return o.Send(ctx, d) })
}

func (o *Outbox) receipt(ctx context.Context, hash common.Hash) (any, error) {
	var receipt json.RawMessage
	if err := o.geth.Call(ctx, &receipt, "eth_getTransactionReceipt", hash); err != nil || string(receipt) == "null" {
		return nil, err
	}
	return receipt, nil
}

// Dropped is the reason why a transaction will never run.
type Dropped string

func (reason Dropped) Error() string { return "the transaction was dropped: " + string(reason) }

// Sync returns a handler for eth_sendRawTransactionSync (EIP-7966), whose second parameter is a timeout in milliseconds. receipt
// returns nil until there is one, and a [Dropped] if there will be none.
func (o *Outbox) Sync(
	req *jsonrpc.Request, hash common.Hash, receipt func(context.Context, common.Hash) (any, error),
	send func(context.Context) (common.Hash, error),
) (methods.Handler, error) {
	const codeNoReceipt = 4
	var milliseconds uint32
	if err := req.DecodeParams(new(json.RawMessage), &milliseconds); err != nil {
		return nil, err
	}
	timeout := o.SyncTimeout
	if milliseconds > 0 {
		timeout = min(o.MaxSyncTimeout, time.Duration(milliseconds)*time.Millisecond)
	}
	return func(ctx context.Context) (any, error) {
		if _, err := send(ctx); err != nil {
			return nil, err
		}
		for expired := time.After(timeout); ; {
			o.mu.Lock()
			nextBlock := o.nextBlock
			dropped, _ := o.dropped.Peek(hash)
			o.mu.Unlock()
			found, err := receipt(ctx, hash)
			if found != nil && err == nil { // geth may still be indexing
				return found, nil
			} else if reason := Dropped(dropped.Dropped); errors.As(err, &reason) || reason != "" {
				return nil, &jsonrpc.Error{Code: jsonrpc.CodeServer, Message: reason.Error(), Data: hash}
			}
			select {
			case <-nextBlock:
			case <-time.After(reviewInterval):
			case <-ctx.Done():
				if ctx.Err() == context.Canceled {
					return nil, &jsonrpc.Error{Code: codeNoReceipt, Message: "the node is stopping, and has stored the transaction", Data: hash}
				}
				return nil, ctx.Err()
			case <-expired:
				message := fmt.Sprintf("The transaction was added to the transaction pool but wasn't processed in %v", timeout) // geth's text
				return nil, &jsonrpc.Error{Code: codeNoReceipt, Message: message, Data: hash}
			}
		}
	}, nil
}
