package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/accounts"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// accounts returns the accounts that the node signs for.
func (api *API) accounts(ctx context.Context) (own []common.Address, err error) {
	err = api.geth.Call(ctx, &own, "eth_accounts")
	return own, err
}

// nodeAccount returns the node's own account.
func (api *API) nodeAccount(ctx context.Context) (common.Address, error) {
	own, err := api.accounts(ctx)
	if err != nil {
		return common.Address{}, err
	}
	if len(own) == 0 {
		return common.Address{}, errors.New("this node has no account that its clients may use")
	}
	return own[0], nil
}

// coinbase answers eth_coinbase, with which GoQuorum's clients ask for the node's account.
func (api *API) coinbase(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) { return api.nodeAccount(ctx) }, nil
}

// unlockAccount answers personal_unlockAccount. The node's account is always unlocked, so the password is ignored.
func (api *API) unlockAccount(req *jsonrpc.Request) (methods.Handler, error) {
	var account common.Address
	if err := req.DecodeParams(&account); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		own, err := api.accounts(ctx)
		if err == nil && !slices.Contains(own, account) {
			err = accounts.ErrUnknownAccount
		}
		return true, err
	}, nil
}

// withoutPassword returns a route that answers a method of the module personal like a table's method of the module eth.
func withoutPassword(table *methods.Table, method string) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		params := []json.RawMessage{}
		if first := req.FirstParam(); first.Exists() {
			params = append(params, json.RawMessage(first.Raw))
		}
		return func(ctx context.Context) (any, error) {
			var result json.RawMessage
			err := callTable(ctx, table, &result, method, params, req.PrivateField)
			return result, err
		}, nil
	}
}

// callTable calls a method of the module eth, with the checks that a client's request gets. privateField is that of the
// client's request, so that the call is not published if that field was outside its parameters.
func callTable(ctx context.Context, table *methods.Table, result any, method string, params any, privateField string) error {
	req, err := jsonrpc.NewRequest(method)
	if err != nil {
		return err
	}
	if req.Params, err = json.Marshal(params); err != nil {
		return err
	}
	req.PrivateField = privateField
	ctx = auth.NewContext(ctx, nil) // the client's request has been authorized, counted and logged
	return jsonrpc.DecodeResult(table.Answer(ctx, req, []string{"eth"}), result)
}
