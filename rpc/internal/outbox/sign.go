package outbox

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
)

// maxAttempts is how many nonces are tried for one transaction.
const maxAttempts = 10

// signAndSend sends a transaction from an account of the node's.
func (o *Outbox) signAndSend(ctx context.Context, p *parcel) (err error) {
	if err := json.Unmarshal(p.Fields["from"], &p.from); err != nil || o.keyFor(p) == nil && !o.isOwn(ctx, p.from) {
		return accounts.ErrUnknownAccount
	}
	var fields map[string]json.RawMessage
	if p.tx, fields, err = o.fill(ctx, p.Fields); err != nil {
		return err
	}
	if err := o.admit(ctx, p, func() {}); err != nil {
		return err
	}
	defer o.release(1)
	if p.Deliver != nil {
		if err := p.Deliver(ctx); err != nil {
			return err
		}
	}

	// From here on a payload may have reached its parties, and other transactions count on the nonce.
	ctx, cancel := detach(ctx)
	defer cancel()
	isSigned := false
	sign := func(nonce uint64) (err error) {
		if !isSigned || p.tx.Nonce() != nonce {
			p.tx, err = o.sign(ctx, p, fields, nonce)
			isSigned = err == nil
		}
		return err
	}
	send := func(nonce uint64) error {
		if err := sign(nonce); err != nil {
			return err
		}
		o.submit(ctx, []*parcel{p})
		o.replaceForFree(ctx, p)
		o.retryRefused(ctx, []*parcel{p})
		return p.err
	}
	if p.hasNonce() {
		return send(p.tx.Nonce())
	}
	return o.sendInTurn(ctx, p.from, sign, send)
}

// sendInTurn calls send with the account's next nonce.
//
// The nonce can be part of a payload, which takes a while to reach the parties. So prepare is called at once
// with the expected nonce, and only the calls of send wait for each other.
func (o *Outbox) sendInTurn(ctx context.Context, account common.Address, prepare, send func(nonce uint64) error) error {
	pendingNonce := func() (uint64, error) { return o.NextNonce(ctx, account) }
	turn, err := o.turns.begin(account, pendingNonce)
	if err != nil {
		return err
	}
	defer o.turns.end(account, turn)
	if err := prepare(turn.nonce); err != nil {
		return err
	}
	turn.wait()
	for attempt := 1; ; attempt++ {
		err := send(turn.nonce)
		if err == nil {
			turn.nonce++
		}
		if attempt == maxAttempts || !geth.IsNonceTaken(err) {
			return err
		}
		// A transaction outside the queue took the nonce.
		next, err := pendingNonce()
		if err != nil {
			return err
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
