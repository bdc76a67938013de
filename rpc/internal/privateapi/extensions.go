package privateapi

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// extendContract answers quorumExtension_extendContract, whose arguments are the contract, the new party's key, the account that
// is to approve for it, and the fields of a transaction. As in GoQuorum, the receipt has the address to vote at.
func (api *API) extendContract(req *jsonrpc.Request) (methods.Handler, error) {
	var contract, recipient common.Address
	var party string
	var fields map[string]json.RawMessage
	if err := req.DecodeParams(&contract, &party, &recipient, &fields); err != nil {
		return nil, err
	}
	if recipient == (common.Address{}) {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the third argument is the account that approves the extension for the new party")
	}
	return func(ctx context.Context) (any, error) {
		key, err := api.KeyOf(ctx, party)
		if err != nil {
			return nil, err
		}
		if !isKey(key) {
			return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%q is not the key of a transaction manager (32 bytes in base64)", party)
		}
		if _, err := api.enter(ctx, nil, lists); err != nil {
			return nil, err
		}
		if !api.isPrivate(contract) {
			return nil, api.errNotExtendable(ctx, contract)
		}
		return api.sendTo(ctx, fields, nil, wire.ExtensionRequest(contract, key, recipient), []string{key}) // and to all others
	}, nil
}

// errNotExtendable returns the error for an address that is no private contract. It has GoQuorum's texts, which applications
// compare.
func (api *API) errNotExtendable(ctx context.Context, address common.Address) error {
	if isPublic, err := api.isPublicContract(ctx, address); err != nil {
		return err
	} else if isPublic {
		return errors.New("extending a public contract!!! not allowed")
	}
	return errors.New("extending a non-existent private contract!!! not allowed")
}

// approveExtension answers quorumExtension_approveExtension: address, vote, and the fields of a transaction.
func (api *API) approveExtension(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	var vote bool
	var fields map[string]json.RawMessage
	if err := req.DecodeParams(&address, &vote, &fields); err != nil {
		return nil, err
	}
	return api.voting(address, fields, statedb.ExtensionVote(vote)), nil
}

func (api *API) cancelExtension(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	var fields map[string]json.RawMessage
	if err := req.DecodeParams(&address, &fields); err != nil {
		return nil, err
	}
	return api.voting(address, fields, statedb.ExtensionCancel()), nil
}

// voting sends data to an extension, for all its parties.
func (api *API) voting(address common.Address, fields map[string]json.RawMessage, data []byte) methods.Handler {
	return func(ctx context.Context) (any, error) {
		extension, err := api.extension(ctx, address)
		if err != nil {
			return nil, err
		}
		return api.sendTo(ctx, fields, &address, data, extension.Parties)
	}
}

// sendTo sends a private transaction with a client's other fields, as eth_sendTransaction does.
func (api *API) sendTo(
	ctx context.Context, fields map[string]json.RawMessage, to *common.Address, data []byte, parties []string,
) (any, error) {
	transaction := map[string]any{}
	for name, value := range fields {
		transaction[name] = value
	}
	delete(transaction, "input")
	transaction["to"], transaction["data"], transaction["privateFor"] = to, hexutil.Bytes(data), parties
	params, err := json.Marshal([]any{transaction})
	if err != nil {
		return nil, err
	}
	send, err := api.sendTransaction(&jsonrpc.Request{Method: "eth_sendTransaction", Params: params, PrivateField: "privateFor"})
	if err != nil {
		return nil, err
	}
	return send(ctx)
}

// extension returns the extension at that address.
func (api *API) extension(ctx context.Context, address common.Address) (*changes.Extension, error) {
	if err := unlessPublic(api.enter(ctx, nil, addresses(address))); err != nil {
		return nil, err
	}
	all, err := api.Extensions()
	if err != nil {
		return nil, err
	}
	for i := range all {
		if all[i].Address == address {
			return &all[i], nil
		}
	}
	return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "%v is no contract extension that this node knows: it is the contractAddress in the receipt "+
		"of quorumExtension_extendContract", address)
}

// routeExtension answers a request about the extension at the address in its first argument.
func (api *API) routeExtension(answer func(*changes.Extension) any) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		var address common.Address
		if err := req.DecodeParams(&address); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (any, error) {
			extension, err := api.extension(ctx, address)
			if err != nil {
				return nil, err
			}
			return answer(extension), nil
		}, nil
	}
}

// extensionStatus answers quorumExtension_getExtensionStatus.
func extensionStatus(extension *changes.Extension) any {
	if extension.HasEnded {
		return "DONE"
	}
	return "ACTIVE"
}

// activeExtensions answers quorumExtension_activeExtensionContracts.
func (api *API) activeExtensions(*jsonrpc.Request) (methods.Handler, error) {
	return func(ctx context.Context) (any, error) {
		if _, err := api.enter(ctx, nil, lists); err != nil {
			return nil, err
		}
		all, err := api.Extensions()
		active := []any{}
		for _, each := range all {
			if each.HasEnded {
				continue
			}
			fields := map[string]any{
				"contractExtended": each.Contract, "initiator": each.Initiator, "recipient": each.Recipient,
				"managementContractAddress": each.Address, "recipientPtmKey": each.Party,
			}
			if warnings, err := api.Warnings(ctx, each.Address); err != nil {
				return nil, err
			} else if len(warnings) > 0 {
				fields["warnings"] = warnings
			}
			active = append(active, fields)
		}
		return active, err
	}, nil
}

// approvalUuid answers quorumExtension_generateExtensionApprovalUuid. GoQuorum's clients put the text into doVote(true, uuid), to
// sign that with a key of their own. Here it has no meaning.
func approvalUuid(extension *changes.Extension) any { return extension.Address }
