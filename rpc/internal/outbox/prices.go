package outbox

import (
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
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
