package outbox

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/permissions"
)

// geth replaces a transaction only for a higher price, so with free gas an account without ether could take nothing back. The
// outbox swaps the two itself, and the next review clears geth's pool and fills it again. Other nodes cannot tell which of the two
// is the later one, so the relay carries a notice to them. As with any replacement, a proposer may have taken the first one already.

// A notice is noticeMark, the hash of the replaced transaction, and its successor. No transaction starts like this, so a node of an
// earlier release ignores it.
const noticeMark = "replaces"

const (
	maxNotices = 100             // that wait for the relay
	noticeWait = 5 * time.Second // for which the relay's request waits for one
)

// CanReplace reports whether transactions without a price can be replaced. The geth of Clique cannot clear its pool.
func (o *Outbox) CanReplace() bool { return o.FreeGas && o.head.Load().BaseFeePerGas != nil }

// PlaceOf returns the sender and the nonce of a kept transaction.
func (o *Outbox) PlaceOf(hash common.Hash) (from common.Address, nonce uint64, isKept bool) {
	o.update(hash, func(e *entry) { from, nonce, isKept = e.From, e.Nonce, true })
	return from, nonce, isKept
}

// replaceForFree lets a client's transaction replace another one, if geth has refused it only for its price of 0.
func (o *Outbox) replaceForFree(ctx context.Context, p *parcel) {
	if !geth.IsUnderpricedReplacement(p.err) || !p.hasNonce() {
		return
	}
	rival := o.freeRival(p)
	if rival == nil {
		return
	}
	// geth tells its peers only of transactions that can run.
	next, err := o.NextNonce(ctx, p.sender())
	hasSpread := err != nil || p.tx.Nonce() < next || !rival.relayAt.IsZero()
	if hasSpread && p.User == nil && o.mustPayToReplace(ctx, p) {
		p.err = fmt.Errorf("%v: the account has a pending transaction with this nonce; nothing was sent: to replace it, offer "+
			"at least 1 wei for gas", p.err)
		return
	}
	if p.hash, p.err = p.tx.Hash(), o.swap(rival, p, time.Now().Unix()); p.err != nil {
		return
	}
	if hasSpread {
		raw, _ := p.tx.MarshalBinary()
		select {
		case o.notices <- slices.Concat([]byte(noticeMark), rival.Hash[:], raw):
		default: // the relay is away, so the replacement counts only on this node
		}
	}
	// The client expects to find its transaction at once.
	deadline := time.Now().Add(2 * maxReviewPause)
	for o.Has(p.hash) && time.Now().Before(deadline) && !o.isStopping.Load() && sleep(ctx, roomInterval) {
		if found, _ := o.lookUp(ctx, []common.Hash{p.hash}); found[0] != nil {
			return
		}
	}
}

// mustPayToReplace reports whether an account is the node's, or can pay 1 wei for gas. Several programs share such accounts, and
// count on a refusal if two of them choose the same nonce.
func (o *Outbox) mustPayToReplace(ctx context.Context, p *parcel) bool {
	var balance hexutil.Big
	err := o.geth.Call(ctx, &balance, "eth_getBalance", p.from, "latest")
	return err != nil || balance.ToInt().Cmp(new(big.Int).SetUint64(p.tx.Gas())) >= 0 || o.isOwn(ctx, p.from)
}

// freeRival returns the other transaction with a parcel's sender and nonce, if neither has a price. A replaced transaction has
// none, because wallets send their pending transactions again and again.
func (o *Outbox) freeRival(p *parcel) *entry {
	if !o.CanReplace() || p.tx.GasFeeCap().Sign() > 0 {
		return nil
	}
	hash, sender := p.tx.Hash(), p.sender()
	o.mu.Lock()
	defer o.mu.Unlock()
	e := o.slots[slot{sender, p.tx.Nonce()}]
	if e == nil || e.Hash == hash || e.demand.feeCap > 0 || o.isReplaced(hash) {
		return nil
	}
	rival := *e
	return &rival
}

// swap keeps a parcel in the place of its rival. accepted is 0 for a peer's transaction.
func (o *Outbox) swap(rival *entry, p *parcel, accepted int64) error {
	raw, _ := p.tx.MarshalBinary()
	r := record{Hash: p.tx.Hash(), From: p.from, Nonce: p.tx.Nonce(), Raw: raw, Accepted: accepted, Alias: p.Alias, demand: demandOf(p.tx)}
	o.mu.Lock()
	defer o.mu.Unlock()
	if e := o.entries[rival.Hash]; e != nil {
		o.dropFor(e, r.Hash)
	}
	o.replaced.Add(rival.Hash, slot{r.From, r.Nonce})
	o.put(&entry{record: r, call: permissions.CallOf(p.tx), arrived: time.Now()})
	o.mustClear.Store(true)
	return o.file.Flush()
}

// nextNotice answers quorumkit_replacementToRelay with a notice, or with null after a while.
func (o *Outbox) nextNotice(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		select {
		case notice := <-o.notices:
			return notice, nil
		case <-time.After(noticeWait):
		case <-ctx.Done():
		}
		return nil, nil
	}, nil
}

// takeNotice applies another node's replacement. It returns false if the data is no notice.
func (o *Outbox) takeNotice(ctx context.Context, data []byte) bool {
	data, isNotice := bytes.CutPrefix(data, []byte(noticeMark))
	p := &parcel{Draft: new(Draft), tx: new(types.Transaction)}
	if len(data) < common.HashLength || !isNotice || p.tx.UnmarshalBinary(data[common.HashLength:]) != nil {
		return isNotice
	}
	// geth checks the successor, and takes it if it lacks the earlier transaction.
	err := o.geth.Call(ctx, new(common.Hash), "eth_sendRawTransaction", hexutil.Bytes(data[common.HashLength:]))
	if !geth.IsUnderpricedReplacement(err) {
		return true
	}
	var earlier json.RawMessage
	if hash := common.Hash(data); !o.Has(hash) && o.geth.Call(ctx, &earlier, "eth_getTransactionByHash", hash) == nil &&
		gjson.GetBytes(earlier, "blockNumber").Raw == "null" {
		o.onPending(earlier) // the notice has overtaken geth's notification
	}
	if rival := o.freeRival(p); rival != nil && rival.Hash == common.Hash(data) {
		o.swap(rival, p, 0) // a copy need not reach the disk
	}
	return true
}

// The caller of the following methods holds o.mu.

// isReplaced reports whether a transaction was swapped for one that is still kept.
func (o *Outbox) isReplaced(hash common.Hash) bool {
	at, wasSwapped := o.replaced.Peek(hash)
	return wasSwapped && o.slots[at] != nil && o.slots[at].Hash != hash
}

// dropFor drops a transaction in favour of another one with its nonce.
func (o *Outbox) dropFor(e *entry, successor common.Hash) {
	e.ReplacedBy = &successor
	o.drop(e, fmt.Sprintf("it was replaced by %v, which has the same nonce", successor))
}
