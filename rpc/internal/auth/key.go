// Package auth authenticates the clients of the JSON-RPC port, by API key or by the token of an identity provider.
package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
)

// A Right is a kind of request that a key may make.
type Right string

// The rights of a key.
const (
	Read    Right = "read"    // read the chain
	Send    Right = "send"    // send signed transactions
	Sign    Right = "sign"    // use the node's account
	Private Right = "private" // apply the other rights to the node's private contracts too
	Debug   Right = "debug"   // trace transactions, and read raw state
)

var allRights = []Right{Read, Send, Sign, Private, Debug}

// A Key is an authenticated client. The nil *Key is the node's operator, or any client of a node without authentication; it
// has no restrictions.
type Key struct {
	Name string

	rights   []Right
	limiter  *rate.Limiter   // nil without a rate limit
	valid    context.Context // done when the key is removed, or the key that signed the token is withdrawn
	expires  time.Time       // zero for an API key
	provider *Provider       // nil for an API key
}

// Has reports whether the key has a right.
func (k *Key) Has(right Right) bool {
	return k == nil || slices.Contains(k.rights, right)
}

// Lacks returns the sentence for a client whose key lacks a right. For a token, it names the missing scope.
func (k *Key) Lacks(right Right) string {
	sentence := fmt.Sprintf("the key %s lacks the right %q", k.Name, right)
	if p := k.provider; p != nil {
		sentence += fmt.Sprintf(": its token needs %s%s in the claim %s", p.ScopePrefix, right, strings.Join(p.ScopeClaims, " or "))
	}
	return sentence
}

// Allow counts a request, and reports whether it is within the key's rate limit.
func (k *Key) Allow() bool {
	return k == nil || k.limiter == nil || k.limiter.Allow()
}

// Rate returns the key's limit in requests a second. The key must have a limit.
func (k *Key) Rate() int { return k.limiter.Burst() }

// WhileValid returns a context that carries the key, and is done when the key is removed or expires.
func (k *Key) WhileValid() (context.Context, context.CancelFunc) {
	switch {
	case k == nil:
		return context.WithCancel(context.Background())
	case !k.expires.IsZero():
		return context.WithDeadline(NewContext(k.valid, k), k.expires)
	}
	return context.WithCancel(NewContext(k.valid, k))
}

type contextKey struct{}

// NewContext returns a context that carries a key.
func NewContext(ctx context.Context, key *Key) context.Context {
	if key == nil {
		return ctx
	}
	return context.WithValue(ctx, contextKey{}, key)
}

// FromContext returns the key of a request's client.
func FromContext(ctx context.Context) *Key {
	key, _ := ctx.Value(contextKey{}).(*Key)
	return key
}
