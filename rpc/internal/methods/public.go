package methods

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/subscription"
)

// NewTable returns a table with the public methods, except those that send, which the outbox adds.
// freeGas is set if the chain's gas price is 0.
func NewTable(client *geth.Client, freeGas bool) *Table {
	t := &Table{geth: client, methods: map[string]entry{}}
	t.addGethRights()
	for name, method := range map[string]Method{
		"admin_startHTTP":     {Route: refuseToOpenPort},
		"admin_startRPC":      {Route: refuseToOpenPort},
		"admin_startWS":       {Route: refuseToOpenPort},
		"eth_getLogs":         {Route: t.getLogs},
		"eth_signTransaction": {Route: t.signTransaction},
	} {
		t.Add(name, method)
	}
	if freeGas {
		for _, name := range []string{
			"eth_createAccessList", "eth_fillTransaction", "eth_resend", "eth_sendTransaction", "personal_sendTransaction",
		} {
			t.Add(name, Method{Route: omitZeroPrice})
		}
	}
	return t
}

func refuseToOpenPort(req *jsonrpc.Request) (Handler, error) {
	return nil, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%s: this would open a port of geth's own, which publishes private "+
		"transactions; name API modules in rpc.http and rpc.ws of quorumkit.yaml", req.Method)
}

// signTransaction signs a transaction that pays nothing, which geth would refuse.
func (t *Table) signTransaction(req *jsonrpc.Request) (Handler, error) {
	var tx map[string]json.RawMessage
	if req.DecodeParams(&tx) != nil || !t.geth.NeedsSigner(tx) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return t.geth.SignTransaction(ctx, tx) }, nil
}

// getLogs reads a long range of blocks in pages.
func (t *Table) getLogs(req *jsonrpc.Request) (Handler, error) {
	if !t.geth.IsLongLogQuery(req) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return t.geth.GetLogs(ctx, req) }, nil
}

// subscribe starts a subscription in geth, and relays its events.
func (t *Table) subscribe(req *jsonrpc.Request) (Handler, error) {
	return func(ctx context.Context) (any, error) {
		if err := subscription.Check(ctx); err != nil {
			return nil, err
		}
		upstream, err := t.geth.Subscribe(ctx, req)
		if err != nil {
			return nil, err
		}
		subscription.Start(ctx, moduleOf(req.Method), upstream.ID, upstream.Run)
		return upstream.ID, nil
	}, nil
}

// unsubscribe ends a subscription. It leaves an unknown ID or a malformed request to geth, which has the error texts.
func unsubscribe(req *jsonrpc.Request) (Handler, error) {
	return func(ctx context.Context) (any, error) {
		if req.NumParams() != 1 || !subscription.Stop(ctx, req.FirstParam().Str) {
			return nil, ErrPass
		}
		return true, nil
	}, nil
}

// RefuseUnprotected is a route that refuses a signed transaction without a chain ID, as geth does by default.
func RefuseUnprotected(req *jsonrpc.Request) (Handler, error) {
	var raw hexutil.Bytes
	var tx types.Transaction
	if req.DecodeParams(&raw) == nil && tx.UnmarshalBinary(raw) == nil && !tx.Protected() {
		return nil, errors.New("only replay-protected (EIP-155) transactions allowed over RPC")
	}
	return nil, nil
}
