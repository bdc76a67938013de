package geth

import (
	"context"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

const (
	firstPoolDelay = 5 * time.Millisecond
	maxPoolDelay   = 2 * time.Second // all delays together are at most twice as long
)

// IsNonceTaken recognizes geth's errors for a used nonce (core/txpool/errors.go and core/error.go).
func IsNonceTaken(err error) bool {
	if err == nil {
		return false
	}
	text := err.Error()
	return strings.Contains(text, "nonce too low") || strings.Contains(text, "replacement transaction underpriced") ||
		strings.Contains(text, "already known")
}

// WaitForPool calls done until it returns true, for a few seconds at most.
//
// geth's pool accepts a transaction at once, but raises the account's pending nonce in the background
// (core/txpool/legacypool, runReorg). A busy geth therefore hands out the same nonce again.
func WaitForPool(ctx context.Context, done func() bool) {
	for delay := firstPoolDelay; !done() && delay <= maxPoolDelay; delay *= 2 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return
		}
	}
}

// NonceAt returns an account's public nonce at a block such as "latest" or "pending".
func (c *Client) NonceAt(ctx context.Context, account common.Address, block string) (uint64, error) {
	var nonce hexutil.Uint64
	err := c.Call(ctx, &nonce, "eth_getTransactionCount", account, block)
	return uint64(nonce), err
}
