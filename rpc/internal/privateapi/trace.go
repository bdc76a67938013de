package privateapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/ethereum/go-ethereum/eth/tracers/logger"
	_ "github.com/ethereum/go-ethereum/eth/tracers/native" // registers callTracer and the others
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// defaultTraceTimeout is geth's (eth/tracers/api.go).
const defaultTraceTimeout = 5 * time.Second

// traceTransaction answers debug_traceTransaction for a private transaction that this node is a party of.
func (api *API) traceTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	var hash common.Hash
	var config tracers.TraceConfig
	if req.DecodeParams(&hash, &config) != nil {
		return nil, nil // geth says what is wrong with it
	}
	var answer methods.Handler
	answer = func(ctx context.Context) (any, error) {
		public, isAlias, err := api.lookUp(ctx, "eth_getTransactionReceipt", hash)
		if ledger.ReasonOf(err) != "" {
			return nil, err
		} else if public == nil || err != nil {
			return nil, api.gethsError(ctx, req, cmp.Or(err, errors.New("transaction not found")))
		}
		receipt, view, err := api.privateResult(ctx, public)
		if err != nil {
			return nil, err
		} else if isAlias && api.isOvertaken(hash, public) {
			return answer(ctx)
		} else if receipt == nil {
			return nil, methods.ErrPass
		} else if view == nil || receipt.Reason != "" && receipt.GasUsed == 0 { // an empty trace would look like a success
			return nil, refuse("the transaction has failed without running: %s", api.WithNames(receipt.Reason))
		}
		trace, err := api.trace(ctx, &config, placeOf(receipt, hash), func(ctx context.Context, hooks *tracing.Hooks) error {
			return view.Trace(ctx, receipt.Block, map[common.Hash]*tracing.Hooks{receipt.Transaction: hooks})
		})
		return withFailure(trace, api.WithNames(receipt.Reason)), err
	}
	return answer, nil
}

// gethsError returns geth's error for a request about something that it has lacked. If it has that by now, its trace could be that
// of a marker, so the node's own error stands.
func (api *API) gethsError(ctx context.Context, req *jsonrpc.Request, own error) error {
	return cmp.Or(api.geth.Forward(ctx, new(json.RawMessage), req), own)
}

// withFailure adds a failure by the rules for private contracts to a trace that has a field for it. The EVM does not see those.
func withFailure(trace json.RawMessage, reason string) json.RawMessage {
	switch found := gjson.ParseBytes(trace); {
	case reason == "":
	case found.Get("failed").Exists():
		return jsonrpc.WithFields(trace, jsonrpc.Fields{"failed": true})
	case found.Get("type").Exists() && !found.Get("error").Exists():
		return jsonrpc.WithFields(trace, jsonrpc.Fields{"error": reason})
	case found.Get("0.traceAddress").Exists(): // flatCallTracer lists the outermost call first
		var frames []json.RawMessage
		json.Unmarshal(trace, &frames) // the tracer wrote it
		frames[0] = withFailure(frames[0], reason)
		return jsonrpc.List(frames)
	}
	return trace
}

func placeOf(receipt *wire.Receipt, hash common.Hash) *tracers.Context {
	return &tracers.Context{
		BlockHash: receipt.BlockHash, BlockNumber: new(big.Int).SetUint64(receipt.Block), TxIndex: int(receipt.Index), TxHash: hash,
	}
}

// traceBlock returns the route of a method that traces a block. The group's calls replace the traces of their markers.
func (u *privateURL) traceBlock(req *jsonrpc.Request) (methods.Handler, error) {
	var block rpc.BlockNumberOrHash
	var config tracers.TraceConfig
	var options json.RawMessage
	if req.DecodeParams(&block, &config) != nil || req.DecodeParams(&block, &options) != nil {
		return nil, nil // geth says what is wrong with it
	}
	return func(ctx context.Context) (any, error) {
		number, err := u.api.number(ctx, &block)
		if err != nil {
			return nil, u.api.gethsError(ctx, req, err)
		}
		_, calls, err := u.callsIn(ctx, number)
		if err != nil {
			return nil, err
		} else if len(calls) == 0 {
			if _, isNumber := block.Number(); isNumber { // geth may have a newer latest block by now
				req.Params = jsonrpc.Marshal([]any{hexutil.Uint64(number), options})
			}
			return nil, methods.ErrPass
		}
		var traces []any
		var public []json.RawMessage
		if err := u.api.geth.Call(ctx, &public, "debug_traceBlockByNumber", hexutil.Uint64(number), options); err != nil {
			return nil, err
		}
		for _, trace := range public {
			traces = append(traces, trace)
		}
		return traces, u.traceCalls(ctx, number, calls, &config, traces)
	}, nil
}

// traceCalls runs a block once, and puts the traces of some calls into the list of the block's traces.
func (u *privateURL) traceCalls(ctx context.Context, block uint64, calls []groupCall, config *tracers.TraceConfig, traces []any) error {
	markers, err := u.api.transactionsIn(ctx, block)
	if err != nil {
		return err
	}
	all, hooks := make([]*tracers.Tracer, len(calls)), map[common.Hash]*tracing.Hooks{}
	for i, call := range calls {
		if all[i], err = u.api.newTracer(config, placeOf(call.Receipt, call.hash())); err != nil {
			return err
		}
		hooks[call.Transaction] = all[i].Hooks
	}
	timeout, err := traceTimeout(config)
	if err != nil {
		return err
	}
	running, cancel := context.WithTimeout(ctx, timeout*time.Duration(len(calls))) // geth's limit is for each transaction
	defer cancel()
	if err := calls[0].view.Trace(running, block, hooks); err != nil {
		return fmt.Errorf("tracing failed: %w", err)
	}
	for i, call := range calls {
		fields, isOwn, err := u.describe(ctx, call, json.RawMessage(markers[call.Index].Raw))
		if err != nil {
			return err
		} else if !isOwn {
			continue
		}
		trace := map[string]any{"txHash": call.hash()}
		if result, err := all[i].GetResult(); err == nil {
			trace["result"] = withFailure(result, u.api.WithNames(call.Reason))
		} else if config.Tracer != nil && *config.Tracer == "callTracer" {
			trace["result"] = frameWithoutCode(call.Receipt, fields)
		} else {
			trace["error"] = err.Error()
		}
		traces[call.Index] = trace
	}
	return nil
}

// frameWithoutCode returns callTracer's result for a transaction that ran no code, such as a message. Indexers need one for
// each transaction.
func frameWithoutCode(receipt *wire.Receipt, tx json.RawMessage) map[string]any {
	frame := map[string]any{
		"type": "CALL", "from": receipt.From, "to": receipt.To, "input": gjson.GetBytes(tx, "input").Str, "value": "0x0",
		"gas": gjson.GetBytes(tx, "gas").Str, "gasUsed": hexutil.Uint64(receipt.GasUsed),
	}
	if receipt.To == nil {
		frame["type"], frame["to"] = "CREATE", receipt.Contract
	}
	if receipt.Reason != "" {
		frame["error"] = receipt.Reason
	}
	return frame
}

func traceTimeout(config *tracers.TraceConfig) (time.Duration, error) {
	if config.Timeout == nil {
		return defaultTraceTimeout, nil
	}
	return time.ParseDuration(*config.Timeout)
}

// callTrace answers debug_traceCall.
func (api *API) callTrace(ctx context.Context, req *jsonrpc.Request, args *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
	var config struct {
		tracers.TraceConfig
		TxIndex *hexutil.Uint
	}
	if err := req.DecodeParams(new(json.RawMessage), new(json.RawMessage), &config); err != nil {
		return nil, err
	} else if isPending(block) {
		return nil, errors.New("tracing on top of pending is not supported") // geth's text
	} else if config.TxIndex != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "private calls can be traced only after a whole block: leave txIndex out")
	}
	call, view, err := api.callAt(ctx, args, block)
	if err != nil {
		return nil, err
	}
	var failure string
	trace, err := api.trace(ctx, &config.TraceConfig, new(tracers.Context), func(ctx context.Context, hooks *tracing.Hooks) error {
		result, err := view.TraceCall(ctx, call, view.Block, hooks)
		if err == nil && result.Err != nil {
			failure = result.Err.Error()
		}
		return err
	})
	return withFailure(trace, api.WithNames(failure)), err
}

// trace calls run with the hooks of the tracer that the client has chosen, and returns the tracer's result.
func (api *API) trace(
	ctx context.Context, config *tracers.TraceConfig, place *tracers.Context, run func(context.Context, *tracing.Hooks) error,
) (json.RawMessage, error) {
	tracer, err := api.newTracer(config, place)
	if err != nil {
		return nil, err
	}
	timeout, err := traceTimeout(config)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := run(ctx, tracer.Hooks); err != nil {
		return nil, fmt.Errorf("tracing failed: %w", err)
	}
	return tracer.GetResult()
}

func (api *API) newTracer(config *tracers.TraceConfig, place *tracers.Context) (*tracers.Tracer, error) {
	if config.Tracer == nil {
		steps := logger.NewStructLogger(config.Config)
		return &tracers.Tracer{Hooks: steps.Hooks(), GetResult: steps.GetResult, Stop: steps.Stop}, nil
	}
	if tracers.DefaultDirectory.IsJS(*config.Tracer) {
		return nil, errors.New("private calls cannot be traced with JavaScript: use callTracer, prestateTracer or the default tracer")
	}
	chain, err := api.chainConfig()
	if err != nil {
		return nil, err
	}
	return tracers.DefaultDirectory.New(*config.Tracer, place, config.TracerConfig, chain)
}
