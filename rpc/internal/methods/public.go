package methods

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/subscription"
)

// NewTable returns the table of a network without private transactions. freeGas is set if the chain's gas price is 0.
func NewTable(client *geth.Client, freeGas bool) *Table {
	t := &Table{geth: client, methods: map[string]entry{}}
	t.addGethRights()
	for name, method := range map[string]Method{
		"admin_startHTTP":            {Route: refuseToOpenPort},
		"admin_startRPC":             {Route: refuseToOpenPort},
		"admin_startWS":              {Route: refuseToOpenPort},
		"eth_getLogs":                {Route: t.getLogs},
		"eth_sendRawTransaction":     {Route: refuseBlobs, Amend: t.resendForNewAccount},
		"eth_sendRawTransactionSync": {Route: refuseBlobs},
		"eth_sendTransaction":        {Route: t.sendWithFreeNonce},
		"eth_signTransaction":        {Route: t.signTransaction},
	} {
		t.Add(name, method)
	}
	if freeGas {
		for _, name := range []string{"eth_createAccessList", "eth_fillTransaction", "eth_sendTransaction", "personal_sendTransaction"} {
			t.Add(name, Method{Route: omitZeroPrice})
		}
	}
	return t
}

func refuseToOpenPort(req *jsonrpc.Request) (Handler, error) {
	return nil, jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "%s: this would open a port of geth's own, which publishes private "+
		"transactions; name API modules in rpc.http and rpc.ws of quorumkit.yaml", req.Method)
}

// refuseBlobs refuses a blob transaction, for which geth would return a hash and then drop it.
func refuseBlobs(req *jsonrpc.Request) (Handler, error) {
	if raw := req.FirstParam().Str; len(raw) > 4 && strings.EqualFold(raw[:4], "0x03") {
		return nil, errors.New("this chain has no blob transactions (EIP-4844); nothing was sent")
	}
	return nil, nil
}

// resendForNewAccount sends a transaction again if geth refused it only because its account is new. The transactions of a batch
// share one time limit.
func (t *Table) resendForNewAccount(ctx context.Context, req *jsonrpc.Request, response []byte, start time.Time) []byte {
	if !geth.IsInFlightLimit(string(response)) || jsonrpc.DecodeResult(response, new(json.RawMessage)) == nil {
		return response
	}
	return req.Response(t.geth.SendRawTransactionUntil(ctx, req.FirstParam().Str, start.Add(geth.ResendTimeout)))
}

// sendWithFreeNonce sends a transaction whose nonce geth chooses, and sends it again if geth chose a used nonce.
func (t *Table) sendWithFreeNonce(req *jsonrpc.Request) (Handler, error) {
	var tx struct{ From, Nonce *json.RawMessage }
	if req.IsNotification() || req.DecodeParams(&tx) != nil || tx.From == nil || tx.Nonce != nil {
		return nil, nil
	}
	return func(ctx context.Context) (_ any, err error) {
		var result json.RawMessage
		geth.WaitForPool(ctx, func() bool {
			err = jsonrpc.DecodeResult(t.amend(ctx, req, t.forward(ctx, req), time.Now()), &result)
			return !geth.IsNonceTaken(err)
		})
		return result, err
	}, nil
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
