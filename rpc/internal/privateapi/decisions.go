package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// publish is the node's [wire.Publisher].
func (api *API) publish(ctx context.Context, data []byte, spared common.Address) (hash common.Hash, err error) {
	nodeAccount, accountErr := api.nodeAccount(ctx)
	from, err := api.outbox.MarkerSender(ctx, nodeAccount, common.Hash{})
	if err == nil && from == nodeAccount {
		if err = accountErr; err == nil && from == spared {
			err = errors.New("its marker account lacks ether or a role, and the client has taken the next nonce of its own account")
		}
	}
	if err == nil {
		fields := api.marker(&txArgs{Transaction: wire.Transaction{From: from}}, nil, data)
		fields["gas"], _ = json.Marshal(hexutil.Uint64(markerGas + api.intrinsicGas(&wire.MarkerAddress, data)))
		hash, err = api.outbox.Send(ctx, &outbox.Draft{Fields: fields, IsOwn: true})
	}
	if err != nil {
		return hash, fmt.Errorf("this node has to send a transaction for the group, and cannot (see `quorumkit status`): %v", err)
	}
	return hash, nil
}

// voidPrivate answers quorumkit_voidPrivate.
func (api *API) voidPrivate(req *jsonrpc.Request) (methods.Handler, error) {
	var id common.Hash
	var approves *bool
	if err := req.DecodeParams(&id, &approves); err != nil {
		return nil, err
	}
	if approves == nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the second argument is true to approve or false to withdraw the approval")
	}
	return api.afterLatestBlock(func(ctx context.Context) (any, error) { return api.Void(ctx, id, *approves) }), nil
}

// acknowledgeIncident answers quorumkit_acknowledgeIncident.
func (api *API) acknowledgeIncident(req *jsonrpc.Request) (methods.Handler, error) {
	var id common.Hash
	if err := req.DecodeParams(&id); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) { return api.Acknowledge(ctx, id) }, nil
}
