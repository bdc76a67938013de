package outbox

import (
	"context"
	"fmt"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
)

// lowestBaseFee is where a falling base fee stops, because EIP-1559 lowers it by an eighth and rounds down.
const lowestBaseFee = 7

// checkPrice refuses a price that no block will ever take. geth's pool counts a transaction's whole fee cap as its tip, and a
// proposer only what the base fee leaves of it. The pool refuses a low tip itself.
func (o *Outbox) checkPrice(tx *types.Transaction) error {
	baseFee := o.head.Load().BaseFeePerGas.ToInt()
	if o.MinTip == 0 || baseFee == nil || baseFee.Sign() == 0 {
		return nil
	}
	lowest := o.MinTip + lowestBaseFee
	if baseFee.Cmp(big.NewInt(lowestBaseFee)) < 0 {
		lowest = o.MinTip + baseFee.Uint64()
	}
	if tx.GasFeeCap().Cmp(new(big.Int).SetUint64(lowest)) >= 0 {
		return nil
	}
	return fmt.Errorf("%w: %s, and never less than %d; nothing was sent: offer the price of eth_gasPrice",
		txpool.ErrTxGasPriceTooLow, o.whyPriceWaits(tx.GasFeeCap()), lowest)
}

// whyPriceWaits returns why blocks leave out a transaction with this fee cap at present, or "" if it is enough.
func (o *Outbox) whyPriceWaits(feeCap *big.Int) string {
	baseFee := o.head.Load().BaseFeePerGas.ToInt()
	if feeCap == nil || baseFee == nil {
		return ""
	}
	needed := new(big.Int).Add(baseFee, new(big.Int).SetUint64(o.MinTip))
	if feeCap.Cmp(needed) >= 0 {
		return ""
	}
	return fmt.Sprintf("it offers %v wei for gas, and a block needs %v at present (a base fee of %v and a tip of %d)",
		feeCap, needed, baseFee, o.MinTip)
}

// replaceForFree lets a transaction without a price replace another one, which geth allows only for a higher price. An account
// without ether could otherwise take nothing back.
//
// That works while the earlier transaction waits for a missing nonce, as geth tells its peers only of those that can run. It is
// dropped here, and the next review takes it out of geth's pool.
func (o *Outbox) replaceForFree(ctx context.Context, p *parcel) {
	if !geth.IsUnderpricedReplacement(p.err) || !o.FreeGas || !p.hasNonce() || p.tx.GasFeeCap().Sign() > 0 {
		return
	}
	rival := o.waitingRival(ctx, p)
	if rival == nil {
		p.err = fmt.Errorf("%v: the account's transaction with this nonce may have reached other nodes, where only a higher "+
			"price replaces it; nothing was sent", p.err)
		return
	}
	hash := p.tx.Hash()
	o.update(rival.Hash, func(e *entry) {
		e.From = p.from
		o.dropFor(e, hash)
	})
	o.mustClear.Store(true)

	ctx, cancel := detach(ctx) // the earlier transaction is gone, even if the client leaves
	defer cancel()
	for deadline := time.Now().Add(3 * maxReviewPause); time.Now().Before(deadline) && sleep(ctx, retryInterval); {
		if o.submit(ctx, []*parcel{p}); !geth.IsUnderpricedReplacement(p.err) {
			return
		}
	}
}

// waitingRival returns the transaction without a price that has a parcel's sender and nonce, if it has never been able to run.
func (o *Outbox) waitingRival(ctx context.Context, p *parcel) *entry {
	if o.head.Load().BaseFeePerGas == nil { // the geth of Clique cannot clear its pool
		return nil
	}
	if next, err := o.NextNonce(ctx, p.sender()); err != nil || p.tx.Nonce() < next {
		return nil
	}
	for _, e := range o.snapshot(func(e *entry) bool { return e.Nonce == p.tx.Nonce() && e.relayAt.IsZero() }) {
		if tx, err := e.decode(); err == nil && tx.GasFeeCap().Sign() == 0 {
			if from, _ := geth.Sender(tx); from == p.from {
				return e
			}
		}
	}
	return nil
}

// dropFor drops a transaction in favour of another one with its nonce. The caller holds o.mu.
func (o *Outbox) dropFor(e *entry, successor common.Hash) {
	e.ReplacedBy = &successor
	o.drop(e, fmt.Sprintf("it was replaced by %v, which has the same nonce", successor))
}
