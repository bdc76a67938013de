package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

const codeReverted = 3 // geth's (internal/ethapi/errors.go)

// slotFormat matches the slots that geth takes. Clients write them with and without zeros in front.
var slotFormat = regexp.MustCompile(`^(0[xX])?[0-9a-fA-F]{0,64}$`)

// call answers eth_call to a private contract.
func (api *API) call(req *jsonrpc.Request) (methods.Handler, error) {
	return api.routeCall(req, func(ctx context.Context, s *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
		result, err := api.try(ctx, s, block)
		if err != nil {
			return nil, err
		}
		return hexutil.Bytes(result.Return), nil
	})
}

// routeCall has `run` answer a request with a call to a private contract, or with private fields.
func (api *API) routeCall(
	req *jsonrpc.Request, run func(context.Context, *txArgs, *rpc.BlockNumberOrHash) (any, error),
) (methods.Handler, error) {
	own := func() (methods.Handler, error) {
		s, block, err := readCall(req)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (any, error) { return run(ctx, s, block) }, nil
	}
	if req.PrivateField != "" {
		return own()
	}
	if to := common.HexToAddress(req.FirstParam().Get("to").Str); api.public.has(to) && !api.isPrivate(to) {
		return nil, nil // as with most calls, without decoding them
	}
	var target struct {
		To          *common.Address `json:"to"`
		Data, Input json.RawMessage
	}
	if req.DecodeParams(&target) != nil || target.To == nil {
		return nil, nil // geth says what is wrong with it
	}
	if target.Data == nil && target.Input == nil && !api.isPrivate(*target.To) {
		return nil, nil // a transfer of ether
	}
	return api.routeContract(*target.To, own)
}

func readCall(req *jsonrpc.Request) (*txArgs, *rpc.BlockNumberOrHash, error) {
	s, err := decodeTxArgs(req)
	if err != nil {
		return nil, nil, err
	}
	var block *rpc.BlockNumberOrHash
	var overrides [2]json.RawMessage
	if err := req.DecodeParams(new(json.RawMessage), &block, &overrides[0], &overrides[1]); err != nil {
		return nil, nil, err
	}
	for _, each := range overrides {
		if len(each) > 0 && string(each) != "null" && string(each) != "{}" {
			return nil, nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "private contracts cannot be called with other state or another block")
		}
	}
	s.Gas = maxGas
	if s.gas != nil && *s.gas != 0 {
		s.Gas = min(uint64(*s.gas), maxGas)
	}
	return s, block, nil
}

// try runs a transaction on the state after a block. The error is geth's, in its words and with its code, if the call fails.
func (api *API) try(ctx context.Context, s *txArgs, block *rpc.BlockNumberOrHash) (*private.Result, error) {
	number, err := api.executedBlock(ctx, block)
	if err != nil {
		return nil, err
	}
	transaction := s.Transaction
	if s.To == nil {
		// The constructor sees only private contracts with the same parties, the sender included.
		if s.parties != nil {
			if transaction.Parties, err = api.PartiesOfNew(ctx, s.parties.from, s.parties.to); err != nil {
				return nil, err
			}
		}
		// The nonce gives the new contract its address, which must be free.
		if s.nonce != nil {
			transaction.Nonce = uint64(*s.nonce)
		} else if transaction.Nonce, err = api.nonceOf(ctx, s.From); err != nil {
			return nil, err
		}
	}
	result, err := api.Call(ctx, &transaction, number)
	if err != nil {
		return nil, err
	}
	if errors.Is(result.Err, vm.ErrExecutionReverted) {
		return nil, reverted(result.Revert)
	}
	return result, result.Err
}

func reverted(data []byte) *jsonrpc.Error {
	text := "execution reverted"
	if reason, err := abi.UnpackRevert(data); err == nil {
		text = fmt.Sprintf("%s: %s", text, reason)
	}
	return &jsonrpc.Error{Code: codeReverted, Message: text, Data: hexutil.Bytes(data)}
}

// estimateGas returns an amount of gas with which the call succeeds: what it used, and more where that does not suffice, as a
// contract keeps a 64th of its gas from those that it calls.
func (api *API) estimateGas(req *jsonrpc.Request) (methods.Handler, error) {
	return api.routeCall(req, func(ctx context.Context, s *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
		result, err := api.try(ctx, s, block)
		if err != nil {
			return nil, err
		}
		most := s.Gas
		for s.Gas = result.GasUsed + result.GasUsed/32; s.Gas < most; s.Gas *= 2 {
			if _, err := api.try(ctx, s, block); err == nil {
				return hexutil.Uint64(s.Gas), nil
			} else if ctx.Err() != nil {
				return nil, err
			}
		}
		return hexutil.Uint64(most), nil
	})
}

func (api *API) code(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	if req.DecodeParams(&address) != nil {
		return nil, nil
	}
	return api.routeContract(address, func() (methods.Handler, error) {
		var block *rpc.BlockNumberOrHash
		if err := req.DecodeParams(&address, &block); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (any, error) {
			number, err := api.executedBlock(ctx, block)
			if err != nil {
				return nil, err
			}
			code, err := api.Code(address, number)
			return hexutil.Bytes(code), err
		}, nil
	})
}

func (api *API) storageAt(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	if req.DecodeParams(&address) != nil {
		return nil, nil
	}
	return api.routeContract(address, func() (methods.Handler, error) {
		var slot string
		var block *rpc.BlockNumberOrHash
		if err := req.DecodeParams(&address, &slot, &block); err != nil {
			return nil, err
		}
		if !slotFormat.MatchString(slot) {
			return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the slot is not a number of at most 32 bytes in hex")
		}
		return func(ctx context.Context) (any, error) {
			number, err := api.executedBlock(ctx, block)
			if err != nil {
				return nil, err
			}
			return api.Storage(address, common.HexToHash(slot), number)
		}, nil
	})
}
