package outbox

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/permissions"
)

var errBlobs = errors.New("this chain has no blob transactions (EIP-4844); nothing was sent")

// admit applies all checks to a transaction, and takes a part of the next block and room in the pool for it. It calls
// beforeWaiting if it has to wait for either.
func (o *Outbox) admit(ctx context.Context, p *parcel, beforeWaiting func()) error {
	if err := ctx.Err(); err != nil {
		return notSent(err)
	}
	if p.tx.Type() == types.BlobTxType { // geth would return a hash, and drop it
		return errBlobs
	}
	if err := o.checkPrice(p.tx); err != nil {
		return err
	}
	if o.Roles.AreEnforced() && p.sender() != (common.Address{}) {
		if err := o.CheckRole(ctx, p.from, permissions.CallOf(p.tx)); err != nil {
			return err
		}
	}
	if p.tx.Gas() > o.maxGasOfBlock() {
		if reason := o.whyNoBlockTakes(ctx, p.tx, p.sender()); reason != "" {
			return fmt.Errorf("%s; nothing was sent", reason)
		}
	}
	if p.Deliver != nil {
		if err := o.checkAccount(ctx, p.tx, p.sender(), p.hasNonce()); err != nil {
			return err
		}
	}
	if err := o.waitForShare(ctx, p, beforeWaiting); err != nil {
		return err
	}
	return o.reserve(ctx, p, beforeWaiting)
}

func notSent(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; nothing was sent", err)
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

// GasLimit returns the gas limit of the newest block, or 0 if that is not known.
func (o *Outbox) GasLimit() uint64 { return uint64(o.head.Load().GasLimit) }

// maxGasOfBlock returns the gas that proposers fill a block with, if that is less than its limit. Gas stays free only as long as
// no block is more than half full (EIP-1559).
func (o *Outbox) maxGasOfBlock() uint64 {
	if head := o.head.Load(); o.FreeGas && head.BaseFeePerGas != nil {
		return uint64(head.GasLimit) / 2
	}
	return math.MaxUint64
}

// whyNoBlockTakes runs a transaction alone in a next block. It returns why proposers leave it out although geth's pool keeps it,
// or "" if it finds no reason. The geth of Clique has neither the method nor such transactions.
func (o *Outbox) whyNoBlockTakes(ctx context.Context, tx *types.Transaction, from common.Address) string {
	call := map[string]any{
		"from": from, "to": tx.To(), "gas": hexutil.Uint64(tx.Gas()), "value": (*hexutil.Big)(tx.Value()),
		"input": hexutil.Bytes(tx.Data()), "accessList": tx.AccessList(), "authorizationList": tx.SetCodeAuthorizations(),
	}
	var parent struct{ Number, Timestamp hexutil.Uint64 }
	if o.geth.Call(ctx, &parent, "eth_getHeaderByNumber", "latest") != nil {
		return ""
	}
	now := max(parent.Timestamp+1, hexutil.Uint64(time.Now().Unix())) // a fork may have begun since the last block
	block := map[string]any{"calls": []any{call}, "blockOverrides": map[string]any{"time": now}}
	var simulated []struct{ GasUsed hexutil.Uint64 }
	err := o.geth.Call(ctx, &simulated, "eth_simulateV1", map[string]any{"blockStateCalls": []any{block}}, parent.Number)
	for _, final := range []error{core.ErrIntrinsicGas, core.ErrFloorDataGas} {
		if err != nil && strings.Contains(err.Error(), final.Error()) {
			return fmt.Sprintf("%v: its gas limit of %d does not cover the present prices of gas", final, tx.Gas())
		}
	}
	if limit := o.maxGasOfBlock(); len(simulated) > 0 && uint64(simulated[0].GasUsed) > limit {
		return fmt.Sprintf("the transaction uses %d gas, and with free gas a block has room for %d, half of its gas limit: use less, "+
			"or raise the limit with \"quorumkit rules set --gas-limit GAS\"", simulated[0].GasUsed, limit)
	}
	return ""
}
