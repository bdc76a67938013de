package privateapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

const codeReverted = 3 // geth's (internal/ethapi/errors.go)

// multicall3 is the address of the Multicall3 contract on all chains.
var multicall3 = common.HexToAddress("0xcA11bde05977b3631167028862bE2a173976CA11")

// A callFunc answers a request that holds a private call and a block.
type callFunc func(ctx context.Context, req *jsonrpc.Request, args *txArgs, block *rpc.BlockNumberOrHash) (any, error)

// read returns the route of a method that runs a call, at the node's own URL.
func (api *API) read(answer callFunc) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) { return api.routeCall(req, nil, answer) }
}

// routeCall has answer run a call that concerns private contracts, and leaves other calls to geth. A call publishes nothing,
// so private fields do not make it fail. url is nil at the node's own URL.
func (api *API) routeCall(req *jsonrpc.Request, url *privateURL, answer callFunc) (methods.Handler, error) {
	first := req.FirstParam()
	hasRecipients := url != nil || req.PrivateField != "" && first.Get("privateFor").IsArray()
	runPrivately := func(ctx context.Context) (any, error) {
		args, block, err := decodeCall(req)
		if err == nil && api.needsGethCheck(req, args) {
			err = api.geth.Forward(ctx, new(json.RawMessage), req) // geth sees an empty address, so it fails only for the request
		}
		if err != nil {
			return nil, err
		}
		if url != nil {
			recipients, err := url.recipients(ctx)
			if err != nil {
				return nil, err
			}
			args.parties, args.GroupChain = &parties{to: recipients}, true
		} else if hasRecipients && (args.To == nil || req.Method == "eth_estimateGas") {
			if args.parties, err = decodeParties(args.fields); err != nil {
				return nil, err
			}
		}
		return answer(ctx, req, args, block)
	}
	if hasRecipients && req.Method == "eth_estimateGas" {
		return runPrivately, nil
	}
	// A call that changes the state of a private contract first is private. At a private URL, so is code that it brings along.
	overrides, concerned := api.overridden(req)
	if to := common.HexToAddress(first.Get("to").Str); concerned == nil && to != multicall3 && api.public.Contains(to) && !api.isPrivate(to) {
		return nil, nil // most calls end here, before they are decoded
	}
	var call struct {
		To          *common.Address `json:"to"`
		Data, Input *hexutil.Bytes
		Gas         *hexutil.Uint64
	}
	var block *rpc.BlockNumberOrHash
	err := req.DecodeParams(&call, &block)
	data := *cmp.Or(call.Input, call.Data, new(hexutil.Bytes))
	switch {
	case err != nil:
		return nil, nil // geth says what is wrong with it
	case call.To == nil && hasRecipients, call.To != nil && url != nil && overrides.HasCode(*call.To):
		return runPrivately, nil
	case call.To == nil && req.Method == "eth_call": // libraries run code in this way, such as a multicall that is not deployed
		if contract, ok := api.privateContractIn(data); ok {
			return nil, errCannotSee(contract, "a call without recipient and parties", "a private URL")
		}
		return nil, nil
	case call.To == nil:
		return nil, nil
	case len(data) == 0 && req.Method == "eth_estimateGas" && !api.isPrivate(*call.To): // a transfer waits for no group
		if concerned == nil {
			return nil, nil
		}
	case *call.To == multicall3 && req.Method != "eth_estimateGas":
		concerned = append(concerned, addressesIn(data)...)
	case concerned == nil:
		return api.routeContract(*call.To, block, runPrivately), nil
	default:
		concerned = append(concerned, *call.To)
	}
	return func(ctx context.Context) (any, error) {
		if err := api.hadPrivate(ctx, block, concerned); err != nil {
			return nil, passPublic(err)
		}
		return runPrivately(ctx)
	}, nil
}

// overridden returns a call's state overrides, and those of their addresses that may have a private contract.
func (api *API) overridden(req *jsonrpc.Request) (overrides wire.Overrides, concerned []common.Address) {
	if req.NumParams() <= 2 {
		return nil, nil
	}
	args, _, err := decodeCall(req)
	if err != nil {
		return nil, nil // the route of its recipient says what is wrong
	}
	for address, o := range args.Overrides { // simulations give ether to unused accounts, which must not wait for any group
		if api.isPrivate(address) || o.Code != nil || o.State != nil || o.StateDiff != nil {
			concerned = append(concerned, address)
		}
	}
	return args.Overrides, concerned
}

// needsGethCheck reports whether a call has parts that geth may refuse, and that the executor does not look at.
func (api *API) needsGethCheck(req *jsonrpc.Request, args *txArgs) bool {
	has := func(name string) bool { return args.fields[name] != nil && string(args.fields[name]) != "null" }
	return args.To != nil && api.isPrivate(*args.To) && (req.NumParams() > 4 || has("chainId") ||
		has("gasPrice") && (has("maxFeePerGas") || has("maxPriorityFeePerGas")) || args.Gas < api.intrinsicGas(args.To, args.Data))
}

// hadPrivate returns nil if one of some addresses had a private contract after a block, and otherwise ErrPublic or a refusal. The
// known contracts come first, as they make it unnecessary to wait for the groups that may have the others.
func (api *API) hadPrivate(ctx context.Context, block *rpc.BlockNumberOrHash, all []common.Address) error {
	known := slices.DeleteFunc(slices.Clone(all), func(a common.Address) bool { return !api.isPrivate(a) })
	for _, list := range [][]common.Address{known, all} {
		if len(list) == 0 {
			continue
		}
		view, err := api.enterState(ctx, block, list...)
		if err != nil {
			return err
		}
		for _, address := range list {
			if nonce, err := view.Nonce(address, view.Block); nonce > 0 || err != nil {
				return err
			}
		}
	}
	return ledger.ErrPublic
}

// addressesIn returns the words of ABI-encoded call data that may be addresses.
func addressesIn(data []byte) (addresses []common.Address) {
	const selectorLength = 4
	for end := selectorLength + common.HashLength; end <= len(data); end += common.HashLength {
		if word := common.TrimLeftZeroes(data[end-common.HashLength : end]); len(word) <= common.AddressLength {
			addresses = append(addresses, common.BytesToAddress(word))
		}
	}
	return addresses
}

// decodeCall reads a call and its block.
func decodeCall(req *jsonrpc.Request) (*txArgs, *rpc.BlockNumberOrHash, error) {
	args, err := decodeTxArgs(req)
	if err != nil {
		return nil, nil, err
	}
	var block *rpc.BlockNumberOrHash
	var overrides struct {
		StateOverrides wire.Overrides
		BlockOverrides map[string]json.RawMessage
	}
	if req.Method == "debug_traceCall" {
		err = req.DecodeParams(new(json.RawMessage), &block, &overrides)
	} else {
		err = req.DecodeParams(new(json.RawMessage), &block, &overrides.StateOverrides, &overrides.BlockOverrides)
	}
	if err != nil {
		return nil, nil, err
	}
	if len(overrides.BlockOverrides) > 0 {
		return nil, nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "private contracts cannot be called with block overrides")
	}
	args.Overrides = overrides.StateOverrides
	args.Gas = wire.MaxAmsterdamGas // the executor lowers it for earlier blocks
	if args.gas != nil && *args.gas != 0 {
		args.Gas = min(uint64(*args.gas), args.Gas)
	}
	return args, block, nil
}

// callResult answers eth_call.
func (api *API) callResult(ctx context.Context, _ *jsonrpc.Request, args *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
	result, err := api.try(ctx, args, block)
	if err != nil {
		return nil, err
	}
	return hexutil.Bytes(result.Return), nil
}

// gasEstimate answers eth_estimateGas with an amount that suffices for the call. That can be more than the call used, because a
// contract keeps a 64th of its gas from the contracts that it calls.
func (api *API) gasEstimate(ctx context.Context, _ *jsonrpc.Request, args *txArgs, block *rpc.BlockNumberOrHash) (any, error) {
	args.IsTrial = true
	if args.To == nil || api.isPrivate(*args.To) || !api.hasPendingContract(ctx, block, *args.To) {
		if err := api.resolveTarget(ctx, args); err != nil {
			return nil, err
		}
	}
	if args.Gas < params.TxGas { // as in geth, such a limit counts as none
		args.Gas = wire.MaxAmsterdamGas
	}
	result, err := api.try(ctx, args, block)
	if errors.Is(err, vm.ErrOutOfGas) && args.Gas < wire.MaxAmsterdamGas {
		return nil, fmt.Errorf("gas required exceeds allowance (%d)", args.Gas) // geth's text
	} else if err != nil {
		return nil, err
	}
	// A transaction with v 37 or 38 is its own marker, so its gas must also pay for a payload's hash.
	minimum := api.intrinsicGas(args.To, bytes.Repeat([]byte{1}, payloadHashLength))
	limit, err := api.MaxGas(ctx)
	if err != nil {
		return nil, err
	}
	limit = min(limit, args.Gas)
	for args.Gas = max(result.GasUsed+result.GasUsed/32, minimum, 1); args.Gas < limit; args.Gas *= 2 {
		if _, err := api.try(ctx, args, block); err == nil {
			return hexutil.Uint64(args.Gas), nil
		} else if ctx.Err() != nil {
			return nil, err
		}
	}
	return hexutil.Uint64(limit), nil
}

// try runs a transaction on the state after a block. If the call fails, the error has geth's text and code.
func (api *API) try(ctx context.Context, args *txArgs, block *rpc.BlockNumberOrHash) (*wire.Result, error) {
	if args.Message {
		return &wire.Result{GasUsed: api.intrinsicGas(args.To, args.Data)}, nil
	}
	call, view, err := api.callAt(ctx, args, block)
	if err != nil {
		return nil, err
	}
	result, err := view.Call(ctx, call, view.Block)
	if err != nil {
		return nil, err
	}
	if errors.Is(result.Err, vm.ErrExecutionReverted) {
		return nil, reverted(result.Revert)
	}
	return result, result.Err
}

// callAt returns the call for the executor, and the view of its block.
func (api *API) callAt(ctx context.Context, args *txArgs, block *rpc.BlockNumberOrHash) (*wire.Transaction, *ledger.View, error) {
	var contracts []common.Address // the executor judges the contracts that these call
	if args.To != nil && *args.To == multicall3 {
		contracts = slices.DeleteFunc(addressesIn(args.Data), func(a common.Address) bool { return !api.isPrivate(a) })
	} else if args.To != nil && (api.isPrivate(*args.To) || !args.IsTrial) { // a contract that the node lacks would have other parties
		contracts = []common.Address{*args.To}
	}
	view, err := api.enterState(ctx, block, contracts...)
	if err == ledger.ErrPublic {
		view, err = api.enterState(ctx, block)
	}
	if err != nil {
		return nil, nil, err
	}
	if err := args.Overrides.Check(); err != nil {
		return nil, nil, err
	}
	call := args.Transaction
	if block != nil {
		tag, _ := block.Number()
		call.AtBlockTime = tag != rpc.LatestBlockNumber && tag != rpc.PendingBlockNumber
	}
	// A private contract runs with its own parties. Other code sees the contracts of the transaction's parties.
	hasOwn := args.To != nil && api.isPrivate(*args.To)
	if hasOwn && args.Overrides.HasCode(*args.To) { // which also runs at a block from before the contract
		nonce, err := view.Nonce(*args.To, view.Block)
		if hasOwn = nonce > 0; err != nil {
			return nil, nil, err
		}
	}
	if args.parties != nil && !hasOwn {
		if u := urlOf(ctx); u != nil && args.GroupChain {
			call.Parties, err = u.partiesAfter(ctx, view.Block)
		} else if err = api.resolveNames(ctx, args.parties); err == nil {
			call.Parties, err = api.PartiesOfNew(ctx, args.from, args.to)
		}
	}
	if args.To == nil && err == nil {
		call.Nonce, err = api.nonceFor(ctx, args) // it gives the new contract its address, which must be free
	}
	return &call, view, err
}

func reverted(data []byte) *jsonrpc.Error {
	text := "execution reverted"
	if reason, err := abi.UnpackRevert(data); err == nil {
		text = fmt.Sprintf("%s: %s", text, reason)
	}
	return &jsonrpc.Error{Code: codeReverted, Message: text, Data: hexutil.Bytes(data)}
}
