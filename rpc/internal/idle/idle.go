// Package idle runs calls and gas estimates at the present time while the chain makes no blocks.
//
// geth runs them at the time of the latest block, which can be minutes old. A deadline that has passed would then seem
// open, and a transaction that would succeed in the next block would be refused. The node's bridge keeps a file for as
// long as the chain sleeps (engines/bft/bridge/idling.py).
package idle

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// freshFor is the age in seconds up to which a block's time counts as the present, as on a chain that does not sleep.
const freshFor = 2

// A Clock is the path of the bridge's file.
type Clock string

// Now returns the chain's present time, if the chain sleeps and the time of its latest block is over.
func (c Clock) Now() (seconds uint64, ok bool) {
	var file struct {
		BlockTime   int64   `json:"block_time"`
		ClockOffset float64 `json:"clock_offset"` // the validators' time minus this machine's, in seconds
	}
	content, err := os.ReadFile(string(c))
	if err != nil || json.Unmarshal(content, &file) != nil {
		return 0, false
	}
	now := time.Now().Add(time.Duration(file.ClockOffset * float64(time.Second))).Unix()
	return uint64(now), now > file.BlockTime+freshFor
}

// Register adds the routes. They are for public calls, so add the routes of private transactions later.
func (c Clock) Register(table *methods.Table, client *geth.Client) {
	for _, name := range []string{"eth_call", "eth_estimateGas"} {
		table.Add(name, methods.Method{Route: c.overrideTime})
	}
	table.Add("debug_traceCall", methods.Method{Route: c.overrideTraceTime})
	table.Add("eth_createAccessList", methods.Method{Route: c.usePendingBlock})
	for _, name := range []string{"eth_fillTransaction", "eth_sendTransaction"} {
		table.Add(name, methods.Method{Route: func(req *jsonrpc.Request) (methods.Handler, error) { return c.fillGas(req, client), nil }})
	}
}

// overrideTime gives a call at the latest block the present time, unless the call has block overrides of its own.
func (c Clock) overrideTime(req *jsonrpc.Request) (methods.Handler, error) {
	now, ok := c.Now()
	if !ok || req.NumParams() == 0 || req.NumParams() > 4 {
		return nil, nil
	}
	var call, state, overrides *json.RawMessage
	block := "latest"
	if req.DecodeParams(&call, &block, &state, &overrides) == nil && overrides == nil && (block == "latest" || block == "pending") {
		req.Params, _ = json.Marshal([]any{call, block, state, at(now)})
	}
	return nil, nil
}

// overrideTraceTime is overrideTime for debug_traceCall, which has the overrides among its options. A call between the
// transactions of the latest block keeps that block's time.
func (c Clock) overrideTraceTime(req *jsonrpc.Request) (methods.Handler, error) {
	now, ok := c.Now()
	var call *json.RawMessage
	var block string
	var given map[string]*json.RawMessage
	if !ok || req.NumParams() > 3 || req.DecodeParams(&call, &block, &given) != nil || block != "latest" {
		return nil, nil
	}
	options := map[string]any{"blockOverrides": at(now)}
	for name, value := range given {
		if value == nil {
			continue
		}
		if strings.EqualFold(name, "blockOverrides") || strings.EqualFold(name, "txIndex") { // geth ignores the case
			return nil, nil
		}
		options[name] = value
	}
	req.Params, _ = json.Marshal([]any{call, block, options})
	return nil, nil
}

// usePendingBlock moves eth_createAccessList, which takes no block overrides, from the latest block to the pending one. That
// has the present time, and the same state, as the chain sleeps only while no transaction is pending.
func (c Clock) usePendingBlock(req *jsonrpc.Request) (methods.Handler, error) {
	var call, state *json.RawMessage
	block := "latest"
	if _, ok := c.Now(); ok && req.NumParams() > 0 && req.NumParams() <= 3 && req.DecodeParams(&call, &block, &state) == nil &&
		block == "latest" {
		req.Params, _ = json.Marshal([]any{call, "pending", state})
	}
	return nil, nil
}

// fillGas returns a handler that estimates the gas of a transaction without any, which geth would do at the old time.
func (c Clock) fillGas(req *jsonrpc.Request, client *geth.Client) methods.Handler {
	now, ok := c.Now()
	var tx map[string]*json.RawMessage
	if !ok || req.NumParams() != 1 || req.DecodeParams(&tx) != nil || tx == nil || tx["gas"] != nil {
		return nil
	}
	return func(ctx context.Context) (any, error) {
		var gas json.RawMessage
		if err := client.Call(ctx, &gas, "eth_estimateGas", tx, "latest", nil, at(now)); err != nil {
			return nil, err
		}
		tx["gas"] = &gas
		req.Params, _ = json.Marshal([]any{tx})
		return nil, methods.ErrPass
	}
}

// at returns geth's block overrides for a time.
func at(seconds uint64) map[string]hexutil.Uint64 {
	return map[string]hexutil.Uint64{"time": hexutil.Uint64(seconds)}
}
