package privateapi

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// Two kinds of client ask a private URL for the nonce of an unknown address at a block number, and need different answers.
// MetaMask asks for a new account, and needs the group's first nonce. A tool that forks the chain, such as forge script, asks for
// the address of a contract that it is about to create, and takes any other nonce than 0 for a collision. Such a tool loads a whole
// account, so it asks for the code at the same time.

// codeWindow is the time before and after a request for a nonce in which a request for the code counts as the same client's.
var codeWindow = time.Second

// lookups remembers how clients of private URLs have used addresses.
type lookups struct {
	codeAsked *lru.Cache[common.Address, time.Time]
	callers   *lru.Cache[common.Address, struct{}] // a wallet estimates gas before it signs, and may ask for its own code too
}

func newLookups() lookups {
	return lookups{lru.NewCache[common.Address, time.Time](cacheSize), lru.NewCache[common.Address, struct{}](cacheSize)}
}

// noteCode is a route of eth_getCode.
func (l lookups) noteCode(req *jsonrpc.Request) (methods.Handler, error) {
	l.codeAsked.Add(common.HexToAddress(req.FirstParam().Str), time.Now())
	return nil, nil
}

// noteCaller remembers the sender of a call.
func (l lookups) noteCaller(req *jsonrpc.Request) {
	l.callers.Add(common.HexToAddress(req.FirstParam().Get("from").Str), struct{}{})
}

// isForked reports whether a tool that forks the chain is loading an address. It waits for the request for the code.
func (l lookups) isForked(ctx context.Context, address common.Address) bool {
	for start := time.Now(); !l.callers.Contains(address) && ctx.Err() == nil; time.Sleep(pollInterval / 10) {
		if asked, _ := l.codeAsked.Get(address); start.Sub(asked) < codeWindow {
			return true
		}
		if time.Since(start) > codeWindow {
			break
		}
	}
	return false
}
