package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/ethereum/go-ethereum/eth/tracers/logger"
	_ "github.com/ethereum/go-ethereum/eth/tracers/native" // registers callTracer and the others
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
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
	return func(ctx context.Context) (any, error) {
		public, _, err := api.lookUp(ctx, "eth_getTransactionReceipt", hash)
		if public == nil || err != nil {
			return nil, methods.ErrPass
		}
		receipt, _, err := api.privateResult(ctx, public)
		if err != nil {
			return nil, err
		} else if receipt == nil {
			return nil, methods.ErrPass
		}
		place := &tracers.Context{
			BlockHash: receipt.BlockHash, BlockNumber: new(big.Int).SetUint64(receipt.Block), TxIndex: int(receipt.Index), TxHash: hash,
		}
		return api.trace(ctx, &config, place, func(ctx context.Context, hooks *tracing.Hooks) error {
			return api.Trace(ctx, receipt.Transaction, hooks)
		})
	}, nil
}

// callTrace answers debug_traceCall.
func (api *API) callTrace(ctx context.Context, req *jsonrpc.Request, args *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
	var config tracers.TraceConfig
	if err := req.DecodeParams(new(json.RawMessage), new(json.RawMessage), &config); err != nil {
		return nil, err
	}
	call, number, err := api.callAt(ctx, args, block)
	if err != nil {
		return nil, err
	}
	return api.trace(ctx, &config, new(tracers.Context), func(ctx context.Context, hooks *tracing.Hooks) error {
		_, err := api.TraceCall(ctx, call, number, hooks)
		return err
	})
}

// trace calls run with the hooks of the tracer that the client has chosen, and returns the tracer's result.
func (api *API) trace(
	ctx context.Context, config *tracers.TraceConfig, place *tracers.Context, run func(context.Context, *tracing.Hooks) error,
) (json.RawMessage, error) {
	tracer, err := api.newTracer(config, place)
	if err != nil {
		return nil, err
	}
	timeout := defaultTraceTimeout
	if config.Timeout != nil {
		if timeout, err = time.ParseDuration(*config.Timeout); err != nil {
			return nil, err
		}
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
