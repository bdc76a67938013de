package geth

import (
	"context"
	"strings"
	"time"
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
