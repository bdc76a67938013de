package outbox

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// maxAttempts is how many nonces are tried for one transaction.
const maxAttempts = 10

// ErrNotTried is the error of a draft that was not sent because an earlier one has failed.
var ErrNotTried = errors.New("an earlier transaction was not sent")

// SendInOrder is like [Outbox.Send] for drafts that have the same fields, and gives them nonces in their order. Their payloads
// are delivered concurrently, and they share messages to geth.
func (o *Outbox) SendInOrder(ctx context.Context, drafts []*Draft) (hashes []common.Hash, errs []error) {
	parcels, deadline := make([]*parcel, len(drafts)), shareDeadline(ctx)
	for i, d := range drafts {
		parcels[i] = &parcel{Draft: d, isBulk: len(drafts) > bulkSize, shareDeadline: deadline}
	}
	o.signAndSend(ctx, parcels...)
	o.returnShares(parcels)
	for _, p := range parcels {
		hashes, errs = append(hashes, p.hash), append(errs, p.err)
	}
	return hashes, errs
}

// signAndSend sends transactions with the same fields from an account of the node's, until one fails.
func (o *Outbox) signAndSend(ctx context.Context, parcels ...*parcel) {
	first := parcels[0]
	var unsigned *types.Transaction
	var fields map[string]json.RawMessage
	err := accounts.ErrUnknownAccount
	if json.Unmarshal(first.Fields["from"], &first.from) == nil && (o.keyFor(first) != nil || o.isOwn(ctx, first.from)) {
		unsigned, fields, err = o.fill(ctx, first.Fields)
	}
	var admitted []*parcel
	hasFailed := false
	send := func() {
		if hasFailed {
			giveUp(admitted)
		} else {
			o.deliverAndSend(ctx, admitted, fields)
		}
		o.release(len(admitted))
		admitted, hasFailed = nil, hasFailed || slices.ContainsFunc(admitted, (*parcel).hasFailed)
	}
	for i, p := range parcels {
		if p.from, p.tx, p.err = first.from, unsigned, err; err != nil {
			continue
		}
		if p.err = o.admit(ctx, p, send); p.err == nil {
			admitted = append(admitted, p)
		}
		if p.err != nil || hasFailed {
			giveUp(parcels[i+1:])
			break
		}
	}
	send()
}

func (p *parcel) hasFailed() bool { return p.err != nil }

func giveUp(parcels []*parcel) {
	for _, p := range parcels {
		p.err = cmp.Or(p.err, ErrNotTried)
	}
}

// untilFailure takes a step for all parcels concurrently. It returns those before the first that fails, and gives up the others.
func untilFailure(parcels []*parcel, step func(i int, p *parcel) error) []*parcel {
	var wg sync.WaitGroup
	for i, p := range parcels {
		take := func() {
			defer func() {
				if reason := recover(); reason != nil {
					p.err = jsonrpc.Crashed("sending a transaction", reason)
				}
			}()
			p.err = step(i, p)
		}
		if i == len(parcels)-1 {
			take() // most transactions come alone, and need no goroutine
		} else {
			wg.Go(take)
		}
	}
	wg.Wait()
	if failed := slices.IndexFunc(parcels, (*parcel).hasFailed); failed >= 0 {
		giveUp(parcels[failed:])
		return parcels[:failed]
	}
	return parcels
}

// deliverAndSend delivers the payloads of parcels that have passed all checks, and then signs and sends these.
func (o *Outbox) deliverAndSend(ctx context.Context, parcels []*parcel, fields map[string]json.RawMessage) {
	parcels = untilFailure(parcels, func(_ int, p *parcel) error {
		if p.Deliver == nil {
			return nil
		}
		return p.Deliver(ctx)
	})
	if len(parcels) == 0 {
		return
	}
	// From here on a payload may have reached its parties, and other transactions count on the nonces.
	ctx, cancel := detach(ctx)
	defer cancel()
	if first := parcels[0]; first.hasNonce() {
		o.sendSigned(ctx, o.signFrom(ctx, parcels, fields, first.tx.Nonce()))
	} else {
		o.sendInTurn(ctx, parcels, fields)
	}
}

// signFrom signs parcels with consecutive nonces, and returns those before the first failure.
func (o *Outbox) signFrom(ctx context.Context, parcels []*parcel, fields map[string]json.RawMessage, first uint64) []*parcel {
	return untilFailure(parcels, func(i int, p *parcel) (err error) {
		if nonce := first + uint64(i); !p.isSigned || p.tx.Nonce() != nonce {
			p.tx, err = o.sign(ctx, p, maps.Clone(fields), nonce)
			p.isSigned = err == nil
		}
		return err
	})
}

func (o *Outbox) sendSigned(ctx context.Context, parcels []*parcel) {
	o.submit(ctx, parcels)
	o.settleRefused(ctx, parcels)
}

// sendInTurn sends parcels with their account's next nonces.
//
// The nonce can be part of a payload, which takes a while to reach the parties. So the parcels are signed at once
// with the expected nonces, and only their way to geth waits for the account's earlier transactions.
func (o *Outbox) sendInTurn(ctx context.Context, parcels []*parcel, fields map[string]json.RawMessage) {
	account := parcels[0].from
	pendingNonce := func() (uint64, error) { return o.NextNonce(ctx, account) }
	turn, err := o.turns.begin(account, uint64(len(parcels)), pendingNonce)
	if err != nil {
		untilFailure(parcels, func(int, *parcel) error { return err })
		return
	}
	defer o.turns.end(account, turn)
	parcels = o.signFrom(ctx, parcels, fields, turn.nonce)
	turn.wait()
	for attempt := 1; ; attempt++ {
		parcels = o.signFrom(ctx, parcels, fields, turn.nonce)
		o.sendSigned(ctx, parcels)
		for ; len(parcels) > 0 && parcels[0].err == nil; parcels = parcels[1:] {
			turn.nonce++
		}
		if len(parcels) == 0 || attempt == maxAttempts || !geth.IsNonceTaken(parcels[0].err) {
			return
		}
		// A transaction outside the queue took the nonce. Parcels that geth has accepted keep theirs.
		parcels = slices.DeleteFunc(slices.Clone(parcels), func(p *parcel) bool { return !geth.IsNonceTaken(p.err) })
		next, err := pendingNonce()
		if err != nil {
			untilFailure(parcels, func(int, *parcel) error { return err })
			return
		}
		turn.nonce = max(next, turn.nonce+1)
	}
}

// isOwn reports whether geth signs for an account. If geth does not answer, the next request to it reports that.
func (o *Outbox) isOwn(ctx context.Context, account common.Address) bool {
	if _, isKnown := o.accounts.Load(account); isKnown {
		return true
	}
	var own []common.Address
	err := o.geth.Call(ctx, &own, "eth_accounts")
	if slices.Contains(own, account) {
		o.accounts.Store(account, true)
		return true
	}
	return err != nil
}

// fill has geth complete a transaction. It returns the unsigned transaction, and the fields that are needed to sign it.
func (o *Outbox) fill(ctx context.Context, fields map[string]json.RawMessage) (*types.Transaction, map[string]json.RawMessage, error) {
	var filled struct {
		Raw hexutil.Bytes
		Tx  map[string]json.RawMessage
	}
	if err := o.geth.Call(ctx, &filled, "eth_fillTransaction", fields); err != nil {
		return nil, nil, err
	}
	tx := new(types.Transaction)
	if err := tx.UnmarshalBinary(filled.Raw); err != nil {
		return nil, nil, err
	}
	maps.DeleteFunc(filled.Tx, func(name string, value json.RawMessage) bool {
		return string(value) == "null" || slices.Contains([]string{"hash", "v", "r", "s", "yParity"}, name)
	})
	filled.Tx["from"] = fields["from"]
	return tx, filled.Tx, nil
}

func (o *Outbox) sign(ctx context.Context, p *parcel, fields map[string]json.RawMessage, nonce uint64) (*types.Transaction, error) {
	fields["nonce"], _ = json.Marshal(hexutil.Uint64(nonce))
	if p.Data != nil {
		data, err := p.Data(ctx, nonce)
		if err != nil {
			return nil, err
		}
		fields["input"], _ = json.Marshal(hexutil.Bytes(data))
	}
	if key := o.keyFor(p); key != nil {
		return key.sign(fields)
	}
	var signed struct{ Raw hexutil.Bytes }
	var text json.RawMessage
	var err error
	if p.Password != nil {
		err = o.geth.Call(ctx, &text, "personal_signTransaction", fields, p.Password)
	} else {
		text, err = o.geth.SignTransaction(ctx, fields)
	}
	if err == nil {
		err = json.Unmarshal(text, &signed)
	}
	if err != nil {
		return nil, err
	}
	tx := new(types.Transaction)
	return tx, tx.UnmarshalBinary(signed.Raw)
}
