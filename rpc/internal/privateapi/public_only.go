package privateapi

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// registerPublicOnly guards geth's methods that see only the public state. They would take a private contract for an empty
// address, and so report success for any call to it.
func (api *API) registerPublicOnly(table *methods.Table) {
	for name, method := range map[string]methods.Method{
		"eth_simulateV1":       api.publicOnly(simulatedTargets, "eth_call"),
		"eth_createAccessList": api.publicOnly(targetsOfFirst, "eth_estimateGas"),
		"eth_getProof":         api.publicOnly(addressAt("0"), "eth_getStorageAt or eth_storageRoot"),
		"eth_getStorageValues": api.publicOnly(keysOfFirst, "eth_getStorageAt"),
		"debug_storageRangeAt": api.publicOnly(addressAt("2"), "eth_getStorageAt"),
	} {
		table.Add(name, method)
	}
	table.Add("quorumkit_checkPublic", methods.Method{Route: api.checkPublic, Right: auth.Read, Module: "eth", Private: true})
}

// publicOnly returns a method that refuses a request about a private contract, and leaves all others to geth. addressesOf finds
// the accounts in the parameters, and instead names the methods to use. The check follows geth's answer, which may be from a new block.
func (api *API) publicOnly(addressesOf func(args gjson.Result) []common.Address, instead string) methods.Method {
	route := func(req *jsonrpc.Request) (methods.Handler, error) {
		if req.PrivateField != "" {
			return nil, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%s is not supported for private transactions: use %s", req.Method, instead)
		}
		return nil, nil
	}
	amend := func(ctx context.Context, req *jsonrpc.Request, response []byte, _ time.Time) []byte {
		if err := api.refusePrivate(ctx, addressesOf(gjson.ParseBytes(req.Params)), req.Method, instead); err != nil {
			return req.Response(nil, err)
		}
		return response
	}
	return methods.Method{Route: route, Amend: amend, Private: true}
}

// checkPublic answers quorumkit_checkPublic, with which the server guards GraphQL. It fails if an address is a private contract.
func (api *API) checkPublic(req *jsonrpc.Request) (methods.Handler, error) {
	var addresses []common.Address
	if err := req.DecodeParams(&addresses); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		return true, api.refusePrivate(ctx, addresses, "GraphQL", "JSON-RPC")
	}, nil
}

// refusePrivate returns an error if one of the addresses is a private contract, or if the node cannot tell.
func (api *API) refusePrivate(ctx context.Context, addresses []common.Address, blind, instead string) error {
	if len(addresses) == 0 {
		return nil
	}
	err := unlessPublic(api.enter(ctx, nil, ledger.Scope{Addresses: addresses})) // a contract may be new
	if i := slices.IndexFunc(addresses, api.isPrivate); i >= 0 {
		return errCannotSee(addresses[i], blind, instead)
	}
	return err
}

func errCannotSee(contract common.Address, blind, instead string) error {
	return jsonrpc.Errorf(jsonrpc.CodeServer, "%v is a private contract, which %s cannot see: use %s", contract, blind, instead)
}

func addressAt(path string) func(gjson.Result) []common.Address {
	return func(args gjson.Result) []common.Address {
		return []common.Address{common.HexToAddress(args.Get(path).Str)}
	}
}

func keysOfFirst(args gjson.Result) []common.Address {
	var slots map[common.Address]json.RawMessage
	json.Unmarshal([]byte(args.Get("0").Raw), &slots) // geth says what is wrong with it
	return slices.Collect(maps.Keys(slots))
}

// simulatedTargets returns the contracts that the calls of eth_simulateV1 use.
func simulatedTargets(args gjson.Result) (targets []common.Address) {
	var options struct {
		BlockStateCalls []struct{ Calls []json.RawMessage }
	}
	json.Unmarshal([]byte(args.Get("0").Raw), &options) // geth says what is wrong with it
	for _, block := range options.BlockStateCalls {
		for _, call := range block.Calls {
			targets = append(targets, targetsOf(call)...)
		}
	}
	return targets
}

func targetsOfFirst(args gjson.Result) []common.Address {
	return targetsOf([]byte(args.Get("0").Raw))
}

// targetsOf returns the recipient of a call, or the contracts that it calls through Multicall3.
func targetsOf(object []byte) []common.Address {
	var call struct {
		To          *common.Address
		Data, Input hexutil.Bytes
	}
	switch json.Unmarshal(object, &call); {
	case call.To == nil:
		return nil
	case *call.To == multicall3:
		return append(addressesIn(call.Data), addressesIn(call.Input)...)
	}
	return []common.Address{*call.To}
}

// privateContractIn returns a private contract whose address is anywhere in some code.
func (api *API) privateContractIn(code []byte) (common.Address, bool) {
	for ; len(code) >= common.AddressLength; code = code[1:] {
		if address := common.Address(code); api.isPrivate(address) {
			return address, true
		}
	}
	return common.Address{}, false
}
