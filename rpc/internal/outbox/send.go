package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/overload"
	"quorumkit.invalid/rpc/internal/permissions"
)

const (
	// newAccountTimeout is how long a transaction of a new account waits for the account's previous transaction.
	newAccountTimeout  = 15 * time.Second
	newAccountInterval = 200 * time.Millisecond
	maxNewAccountWaits = 1000 // requests that wait at once
)

var errBlobs = errors.New("this chain has no blob transactions (EIP-4844); nothing was sent")

// A Draft is a transaction that a client asks for: signed, or as the fields for an account of the node's.
type Draft struct {
	Signed *types.Transaction
	Fields map[string]json.RawMessage // as for eth_sendTransaction
	// Deliver, if it is set, gives a private payload to its parties once all checks have passed. For a draft with fields it
	// returns the transaction's data, and is called again if the transaction gets another nonce.
	Deliver func(ctx context.Context, nonce uint64) (data []byte, err error)
	Alias   *Alias
}

func (d *Draft) hasNonce() bool {
	return d.Signed != nil || d.Fields["nonce"] != nil && string(d.Fields["nonce"]) != "null"
}

// An Outcome is the hash of a transaction that was sent, or the reason why it was not.
type Outcome struct {
	Hash common.Hash
	Err  error
}

// A parcel is a signed transaction that has passed the checks.
type parcel struct {
	tx      *types.Transaction
	from    common.Address // zero if no check needed it
	alias   *Alias
	outcome *Outcome
}

// Send checks a transaction, gives it to geth and stores it.
func (o *Outbox) Send(ctx context.Context, d *Draft) (common.Hash, error) {
	outcome := o.SendAll(ctx, []*Draft{d})[0]
	return outcome.Hash, outcome.Err
}

// SendAll is like Send for several transactions, in order. Signed ones share messages to geth and writes to the disk.
func (o *Outbox) SendAll(ctx context.Context, drafts []*Draft) []Outcome {
	outcomes := make([]Outcome, len(drafts))
	var group, sent []parcel
	submit := func() {
		o.submit(ctx, group)
		o.room.Release(len(group))
		group, sent = nil, append(sent, group...)
	}
	for i, d := range drafts {
		if d.Signed == nil || len(group) == geth.MaxBatchSize {
			submit()
		}
		p := parcel{tx: d.Signed, alias: d.Alias, outcome: &outcomes[i]}
		var err error
		if d.Signed == nil {
			p.outcome.Hash, err = o.signAndSend(ctx, d, p)
		} else if err = o.admit(ctx, d, &p, submit); err == nil {
			if d.Deliver != nil {
				_, err = d.Deliver(ctx, p.tx.Nonce())
			}
			if err == nil {
				group = append(group, p)
			} else {
				o.room.Release(1)
			}
		}
		p.outcome.Err = err
	}
	submit()
	o.retryForNewAccounts(ctx, sent)
	return outcomes
}

// admit applies all checks to a transaction, and reserves room in the pool. It calls beforeWaiting if it has to wait for room.
func (o *Outbox) admit(ctx context.Context, d *Draft, p *parcel, beforeWaiting func()) error {
	tx := p.tx
	if err := ctx.Err(); err != nil {
		return err
	}
	if tx.Type() == types.BlobTxType { // geth would return a hash, and drop it
		return errBlobs
	}
	sender := func() common.Address {
		if p.from == (common.Address{}) {
			p.from, _ = geth.Sender(tx) // geth refuses an invalid signature
		}
		return p.from
	}
	if o.Roles.AreEnforced() && sender() != (common.Address{}) {
		if err := o.CheckRole(ctx, p.from, permissions.CallOf(tx)); err != nil {
			return err
		}
	}
	if limit := o.maxGasOfBlock(ctx); tx.Gas() > limit {
		if reason := o.whyNoBlockTakes(ctx, tx, sender()); reason != "" {
			return fmt.Errorf("%s; nothing was sent", reason)
		}
	}
	if d.Deliver != nil {
		if err := o.checkAccount(ctx, tx, sender(), d.hasNonce()); err != nil {
			return err
		}
	}
	if err := o.checkSpace(int(tx.Size())); err != nil || o.room.TryReserve() {
		return err
	}
	beforeWaiting()
	return o.room.Reserve(ctx, func() bool {
		next, err := o.NextNonce(ctx, sender())
		return err == nil && tx.Nonce() > next
	})
}

// checkAccount applies geth's checks of nonce and balance early, so that no payload is delivered in vain.
func (o *Outbox) checkAccount(ctx context.Context, tx *types.Transaction, from common.Address, hasNonce bool) error {
	if hasNonce {
		if next, err := o.geth.NonceAt(ctx, from, "latest"); err == nil && tx.Nonce() < next {
			return fmt.Errorf("%w: next nonce %d, tx nonce %d", core.ErrNonceTooLow, next, tx.Nonce())
		}
	}
	var balance hexutil.Big
	if cost := tx.Cost(); cost.Sign() > 0 && o.geth.Call(ctx, &balance, "eth_getBalance", from, "latest") == nil && balance.ToInt().Cmp(cost) < 0 {
		return fmt.Errorf("%w: %v has %v, tx cost %v", core.ErrInsufficientFunds, from, balance.ToInt(), cost)
	}
	return nil
}

// CheckRole refuses a transaction whose sender lacks its role. A method that delivers a payload for a transaction which the
// client sends later calls it first.
func (o *Outbox) CheckRole(ctx context.Context, from common.Address, call permissions.Call) error {
	if missing := o.Roles.Missing(ctx, from, call); missing != nil {
		return missing.Refusal()
	}
	return nil
}

// signAndSend sends a transaction from an account of the node's.
func (o *Outbox) signAndSend(ctx context.Context, d *Draft, p parcel) (common.Hash, error) {
	if err := json.Unmarshal(d.Fields["from"], &p.from); err != nil || !o.isOwn(ctx, p.from) {
		return common.Hash{}, accounts.ErrUnknownAccount
	}
	var filled struct {
		Raw hexutil.Bytes
		Tx  map[string]json.RawMessage
	}
	if err := o.geth.Call(ctx, &filled, "eth_fillTransaction", d.Fields); err != nil {
		return common.Hash{}, err
	}
	p.tx = new(types.Transaction)
	if err := p.tx.UnmarshalBinary(filled.Raw); err != nil {
		return common.Hash{}, err
	}
	if err := o.admit(ctx, d, &p, func() {}); err != nil {
		return common.Hash{}, err
	}
	defer o.room.Release(1)

	// From here on a payload may have reached its parties, and other transactions count on the nonce.
	ctx, cancel := detach(ctx)
	defer cancel()
	fields, nonce, isSigned := filled.Tx, p.tx.Nonce(), false
	maps.DeleteFunc(fields, func(name string, value json.RawMessage) bool {
		return string(value) == "null" || slices.Contains([]string{"hash", "v", "r", "s", "yParity"}, name)
	})
	fields["from"] = d.Fields["from"]
	sign := func(nonce uint64) (err error) {
		if !isSigned || p.tx.Nonce() != nonce {
			p.tx, err = o.sign(ctx, d, fields, nonce)
			isSigned = err == nil
		}
		return err
	}
	send := func(nonce uint64) (common.Hash, error) {
		if err := sign(nonce); err != nil {
			return common.Hash{}, err
		}
		o.submit(ctx, []parcel{p})
		o.retryForNewAccounts(ctx, []parcel{p})
		return p.outcome.Hash, p.outcome.Err
	}
	if d.hasNonce() {
		return send(nonce)
	}
	return o.sendInTurn(ctx, p.from, sign, send)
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

func (o *Outbox) sign(ctx context.Context, d *Draft, fields map[string]json.RawMessage, nonce uint64) (*types.Transaction, error) {
	fields["nonce"], _ = json.Marshal(hexutil.Uint64(nonce))
	if d.Deliver != nil {
		data, err := d.Deliver(ctx, nonce)
		if err != nil {
			return nil, err
		}
		fields["input"], _ = json.Marshal(hexutil.Bytes(data))
	}
	var signed struct{ Raw hexutil.Bytes }
	text, err := o.geth.SignTransaction(ctx, fields)
	if err == nil {
		err = json.Unmarshal(text, &signed)
	}
	if err != nil {
		return nil, err
	}
	tx := new(types.Transaction)
	return tx, tx.UnmarshalBinary(signed.Raw)
}

// detach returns a context that does not end when the client leaves.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), geth.RequestTimeout)
}

// submit gives transactions to geth, and stores those that geth accepts. It waits for geth's answer even if the client leaves.
func (o *Outbox) submit(ctx context.Context, parcels []parcel) {
	if len(parcels) == 0 {
		return
	}
	ctx, cancel := detach(ctx)
	defer cancel()
	raws := make([]hexutil.Bytes, len(parcels))
	for i, p := range parcels {
		raws[i], _ = p.tx.MarshalBinary()
	}
	arrived := time.Now()
	hashes, errs := geth.CallEach[common.Hash](ctx, o.geth, "eth_sendRawTransaction", raws)
	for i, p := range parcels {
		*p.outcome = Outcome{hashes[i], overload.Explain(errs[i])}
	}
	o.keep(parcels, raws, arrived)
}

// keep stores the transactions that geth has accepted.
func (o *Outbox) keep(parcels []parcel, raws []hexutil.Bytes, arrived time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i, p := range parcels {
		if p.outcome.Err != nil {
			continue
		}
		r := record{Hash: p.outcome.Hash, From: p.from, Nonce: p.tx.Nonce(), Raw: raws[i], Accepted: arrived.Unix(), Alias: p.alias}
		e := &entry{record: r, call: permissions.CallOf(p.tx), arrived: arrived.Add(time.Duration(i))}
		if known := o.entries[r.Hash]; known != nil && known.hasSender() { // geth's notification came first
			e.From, e.arrived, e.relayAt = known.From, known.arrived, known.relayAt
		}
		if !o.chain.hasIncluded(r.Hash) {
			o.put(e)
		}
	}
	if err := o.file.flush(); err != nil {
		for _, p := range parcels {
			if p.outcome.Err == nil {
				p.outcome.Err = jsonrpc.Errorf(jsonrpc.CodeInternal, "the transaction %v was sent, but a crash would lose it: %v", p.outcome.Hash, err)
			}
		}
	}
}

// retryForNewAccounts repeats the transactions that geth refused only because their account is new to the chain. geth takes one
// at a time from such an account, so a further transaction waits here until the first is in a block.
func (o *Outbox) retryForNewAccounts(ctx context.Context, parcels []parcel) {
	isDone := func(p parcel) bool { return !geth.IsInFlightLimit(p.outcome.Err) }
	if parcels = slices.DeleteFunc(parcels, isDone); len(parcels) == 0 {
		return
	}
	defer o.newAccountWaits.Add(-1)
	if o.newAccountWaits.Add(1) > maxNewAccountWaits {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, newAccountTimeout)
	defer cancel()
	for len(parcels) > 0 && sleep(ctx, newAccountInterval) {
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
