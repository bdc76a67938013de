package logindex

import (
	"context"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/rpc"
)

const requestTimeout = 30 * time.Second

// gethChain is the Chain of a running geth. It reads the binary forms, which cost geth less than JSON.
type gethChain struct{ client *rpc.Client }

func (g gethChain) Head(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var head hexutil.Uint64
	err := g.client.CallContext(ctx, &head, "eth_blockNumber")
	return uint64(head), err
}

func (g gethChain) Headers(ctx context.Context, blocks Range) ([]*types.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	encoded := make([]hexutil.Bytes, blocks.To-blocks.From+1)
	calls := make([]rpc.BatchElem, len(encoded))
	for i := range calls {
		number := hexutil.Uint64(blocks.From + uint64(i))
		calls[i] = rpc.BatchElem{Method: "debug_getRawHeader", Args: []any{number}, Result: &encoded[i]}
	}
	if err := g.client.BatchCallContext(ctx, calls); err != nil {
		return nil, err
	}
	var headers []*types.Header
	for i, call := range calls {
		header := new(types.Header)
		if call.Error == nil {
			call.Error = rlp.DecodeBytes(encoded[i], header)
		}
		if call.Error != nil {
			return nil, fmt.Errorf("header of block %d: %w", blocks.From+uint64(i), call.Error)
		}
		headers = append(headers, header)
	}
	return headers, nil
}

func (g gethChain) Logs(ctx context.Context, block common.Hash) (logs []*types.Log, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var receipts []hexutil.Bytes
	if err := g.client.CallContext(ctx, &receipts, "debug_getRawReceipts", block); err != nil {
		return nil, fmt.Errorf("receipts of block %s: %w", block, err)
	}
	for _, encoded := range receipts {
		var receipt types.Receipt
		if err := receipt.UnmarshalBinary(encoded); err != nil {
			return nil, fmt.Errorf("receipts of block %s: %w", block, err)
		}
		logs = append(logs, receipt.Logs...)
	}
	if logs == nil { // geth returns no error for receipts that it lacks
		return nil, fmt.Errorf("geth has no logs of block %s", block)
	}
	return logs, nil
}
