package geth

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// signing limits the requests to the signer, which accepts few connections.
var signing = make(chan struct{}, 4)

// IsInFlightLimit recognizes geth's refusal of a second pending transaction from an account that is not in the state yet
// (core/txpool/legacypool/legacypool.go, checkDelegationLimit).
func IsInFlightLimit(err error) bool {
	return saysOneOf(err, "in-flight transaction limit reached", "gapped-nonce tx from delegated")
}

// IsNonceTaken recognizes geth's errors for a used nonce (core/txpool/errors.go and core/error.go).
func IsNonceTaken(err error) bool {
	return saysOneOf(err, "nonce too low", "replacement transaction underpriced", "already known")
}

// IsUnderpricedReplacement recognizes geth's error for a nonce that another transaction in its pool has.
func IsUnderpricedReplacement(err error) bool {
	return saysOneOf(err, "replacement transaction underpriced")
}

// IsPoolFull recognizes geth's errors for a full pool (core/txpool/legacypool/legacypool.go, add). The error for a
// used nonce contains one of their texts.
func IsPoolFull(err error) bool {
	return !IsNonceTaken(err) &&
		saysOneOf(err, "transaction underpriced", "txpool is full", "future transaction tries to replace pending")
}

func saysOneOf(err error, texts ...string) bool {
	return err != nil && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// NonceAt returns an account's public nonce at a block such as "latest" or "pending".
func (c *Client) NonceAt(ctx context.Context, account common.Address, block string) (uint64, error) {
	var nonce hexutil.Uint64
	err := c.Call(ctx, &nonce, "eth_getTransactionCount", account, block)
	return uint64(nonce), err
}

// CallEach calls a short method once for each value, in order and in few messages. A value is the first parameter, before more.
func CallEach[Result, Value any](ctx context.Context, c *Client, method string, values []Value, more ...any) ([]Result, []error) {
	results, errs := make([]Result, len(values)), make([]error, len(values))
	if len(values) == 1 { // it can share a message with those of other callers
		errs[0] = c.Call(ctx, &results[0], method, append([]any{values[0]}, more...)...)
		return results, errs
	}
	for first := 0; first < len(values); first += MaxBatchSize {
		reqs := make([]*jsonrpc.Request, min(MaxBatchSize, len(values)-first))
		for i := range reqs {
			reqs[i], _ = jsonrpc.NewRequest(method, append([]any{values[first+i]}, more...)...)
		}
		responses, err := c.Batch(ctx, reqs)
		for i := range reqs {
			if errs[first+i] = err; err == nil {
				errs[first+i] = jsonrpc.DecodeResult(responses[i], &results[first+i])
			}
		}
	}
	return results, errs
}

// Sender recovers the sender of a public transaction, which is signed for its own chain ID or for none.
func Sender(tx *types.Transaction) (common.Address, error) {
	if tx.ChainId().Sign() > 0 {
		return types.Sender(types.LatestSignerForChainID(tx.ChainId()), tx)
	}
	return types.Sender(types.HomesteadSigner{}, tx)
}

// SignTransaction signs a transaction with the node's account.
func (c *Client) SignTransaction(ctx context.Context, tx map[string]json.RawMessage) (signed json.RawMessage, err error) {
	if !c.NeedsSigner(tx) {
		err = c.Call(ctx, &signed, "eth_signTransaction", tx)
		return signed, err
	}
	tx = maps.Clone(tx)
	delete(tx, "type") // follows from the other fields; geth ignores it
	signing <- struct{}{}
	defer func() { <-signing }()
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
