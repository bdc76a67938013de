package main

import (
	"context"
	"encoding/json"
	"strings"
	"time"
)

const (
	newAccountWithin = 15 * time.Second
	newAccountRetry  = 200 * time.Millisecond
	mostNewAccounts  = 1000 // requests that wait at once
)

// isOneAtATime recognises geth's refusals of a further transaction from an account that is not in the state yet
// (core/txpool/legacypool/legacypool.go, checkDelegationLimit).
func isOneAtATime(err error) bool {
	return err != nil && (strings.Contains(err.Error(), "in-flight transaction limit reached") ||
		strings.Contains(err.Error(), "gapped-nonce tx from delegated"))
}

// publish sends a signed transaction and returns its hash. geth takes one transaction at a time from an account that is new to the
// chain; a further one waits here until the first is in a block.
func (b *backend) publish(ctx context.Context, raw any) (json.RawMessage, error) {
	return b.publishUntil(ctx, raw, time.Now().Add(newAccountWithin))
}

func (b *backend) publishUntil(ctx context.Context, raw any, until time.Time) (hash json.RawMessage, err error) {
	send := func() (isRefused bool) {
		err = b.call(ctx, &hash, "eth_sendRawTransaction", raw)
		return isOneAtATime(err)
	}
	if !send() {
		return hash, err
	}
	select {
	case b.newAccounts <- struct{}{}:
		defer func() { <-b.newAccounts }()
	default:
		return nil, err
	}
	end := time.After(time.Until(until))
	for {
		select {
		case <-time.After(newAccountRetry):
			if !send() {
				return hash, err
			}
		case <-end:
			return nil, err
		case <-ctx.Done():
			return nil, err
		}
	}
}

// publishOne returns how to answer a request to publish a transaction, and nil for any other request.
func (s *service) publishOne(call *request) work {
	raw := rawTransaction(call)
	if raw == "" {
		return nil
	}
	return func(ctx context.Context) (any, error) { return s.geth.publish(ctx, raw) }
}

// publishRefused sends the transactions of a batch again that geth refused because their account is new, and replaces their
// answers. They share one time limit.
func (b *backend) publishRefused(ctx context.Context, calls []request, answers [][]byte) {
	until := time.Now().Add(newAccountWithin)
	for i := range calls {
		if raw := rawTransaction(&calls[i]); raw != "" && isOneAtATime(resultOf(answers[i], new(json.RawMessage))) {
			hash, err := b.publishUntil(ctx, raw, until)
			answers[i] = answerOf(&calls[i], hash, err)
		}
	}
}

// rawTransaction returns the transaction that a client wants published and waits for; it is empty for any other request.
func rawTransaction(call *request) string {
	if call.Method != "eth_sendRawTransaction" || call.isNotification() {
		return ""
	}
	return call.firstArgument().Str
}
