package geth

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

const (
	// ResendTimeout is how long a transaction of a new account waits for the account's previous transaction.
	ResendTimeout = 15 * time.Second

	resendInterval = 200 * time.Millisecond
	maxRetrying    = 1000 // transactions that wait at once
)

// IsInFlightLimit reports whether text contains geth's refusal of a second pending transaction from an account that is not in
// the state yet (core/txpool/legacypool/legacypool.go, checkDelegationLimit).
func IsInFlightLimit(text string) bool {
	return strings.Contains(text, "in-flight transaction limit reached") || strings.Contains(text, "gapped-nonce tx from delegated")
}

// Sender recovers the sender of a public transaction, which is signed for its own chain ID or for none.
func Sender(tx *types.Transaction) (common.Address, error) {
	if tx.ChainId().Sign() > 0 {
		return types.Sender(types.LatestSignerForChainID(tx.ChainId()), tx)
	}
	return types.Sender(types.HomesteadSigner{}, tx)
}

// SendRawTransaction sends a signed transaction and returns its hash. geth takes one transaction at a time from an account that
// is new to the chain, so a further transaction waits here until the first is in a block.
func (c *Client) SendRawTransaction(ctx context.Context, raw string) (json.RawMessage, error) {
	return c.SendRawTransactionUntil(ctx, raw, time.Now().Add(ResendTimeout))
}

// SendRawTransactionUntil is like [Client.SendRawTransaction], and stops waiting at the deadline.
func (c *Client) SendRawTransactionUntil(ctx context.Context, raw string, deadline time.Time) (hash json.RawMessage, err error) {
	send := func() (retry bool) {
		err = c.Call(ctx, &hash, "eth_sendRawTransaction", raw)
		if err == nil && c.OnAccepted != nil {
			c.OnAccepted(raw)
		}
		return err != nil && IsInFlightLimit(err.Error())
	}
	if !send() {
		return hash, err
	}
	select {
	case c.retrying <- struct{}{}:
		defer func() { <-c.retrying }()
	default:
		return nil, err
	}
	expired := time.After(time.Until(deadline))
	for {
		select {
		case <-time.After(resendInterval):
			if !send() {
				return hash, err
			}
		case <-expired:
			return nil, err
		case <-ctx.Done():
			return nil, err
		}
	}
}

// SignTransaction signs a transaction with the node's account.
func (c *Client) SignTransaction(ctx context.Context, tx map[string]json.RawMessage) (signed json.RawMessage, err error) {
	if !c.NeedsSigner(tx) {
		err = c.Call(ctx, &signed, "eth_signTransaction", tx)
		return signed, err
	}
	tx = maps.Clone(tx)
	delete(tx, "type") // follows from the other fields; geth ignores it
	err = c.Signer.Call(ctx, &signed, "account_signTransaction", tx)
	return signed, err
}

// NeedsSigner reports whether a transaction goes straight to geth's signer, because geth refuses to sign a gas price of 0.
func (c *Client) NeedsSigner(tx map[string]json.RawMessage) bool {
	return c.Signer != nil && (IsZero(tx["gasPrice"]) || IsZero(tx["maxFeePerGas"])) && tx["gas"] != nil && tx["nonce"] != nil
}

// IsZero reports whether a JSON value is the hexadecimal quantity 0, with any number of digits.
func IsZero(value json.RawMessage) bool {
	digits, hasPrefix := strings.CutPrefix(string(bytes.Trim(value, `"`)), "0x")
	number, ok := new(big.Int).SetString(digits, 16)
	return hasPrefix && ok && number.Sign() == 0
}
