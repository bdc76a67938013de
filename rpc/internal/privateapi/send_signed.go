package privateapi

import (
	"context"
	"encoding/json"
	"math/big"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

// privateV is what GoQuorum's clients add to v, which is 27 or 28, in the signature of a private transaction.
const privateV = 10

// sendRaw looks at signed transactions before geth publishes them.
func (api *API) sendRaw(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField != "" {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%s is for eth_sendRawPrivateTransaction; nothing was sent", req.PrivateField)
	}
	var raw hexutil.Bytes
	var transaction types.Transaction
	if req.DecodeParams(&raw) != nil || transaction.UnmarshalBinary(raw) != nil {
		return nil, nil // geth says what is wrong with it
	}
	if !api.AllowUnprotected && !transaction.Protected() {
		return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "only replay-protected (EIP-155) transactions allowed over RPC") // in geth's words
	}
	if to := transaction.To(); req.Method == "eth_sendRawTransaction" || to == nil || *to != private.MarkerAddress {
		return nil, api.refuseToPublish(to)
	}
	return func(ctx context.Context) (any, error) {
		var receipt json.RawMessage
		if err := api.geth.Forward(ctx, &receipt, req); err != nil { // with the client's time limit
			return nil, err
		}
		return api.receiptOf(ctx, receipt, unchanged)
	}, nil
}

// sendRawPrivate answers eth_sendRawPrivateTransaction. web3js-quorum and quorum.js give the payload to the transaction manager
// (storeraw), sign a transaction with its hash as the data, and mark the signature. Without the mark it is a valid public
// transaction, and serves as the marker itself.
func (api *API) sendRawPrivate(req *jsonrpc.Request) (methods.Handler, error) {
	var raw hexutil.Bytes
	var given map[string]json.RawMessage
	if err := req.DecodeParams(&raw, &given); err != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%v; nothing was sent", err)
	}
	parties, err := partiesOf(req, given)
	if err != nil {
		return nil, err
	}
	if parties == nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "eth_sendRawPrivateTransaction needs privateFor in its second argument; nothing was sent")
	}
	signed := new(types.Transaction)
	if err := signed.UnmarshalBinary(raw); err != nil {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%v; nothing was sent", err)
	}
	signed = withoutMark(signed)
	if len(signed.Data()) != payloadHashLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the data of a signed private transaction is the hash of its payload (64 bytes), as "+
			"storeraw of the transaction manager returns it; nothing was sent")
	}
	if signed.Value().Sign() != 0 {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "a private transaction cannot send ether: leave value out; nothing was sent")
	}
	return func(ctx context.Context) (any, error) {
		// The payload of a transaction that eth_fillTransaction made is with its parties already.
		if to := signed.To(); to == nil || *to != private.MarkerAddress {
			if sealed, _ := api.Payload(ctx, signed.Data()); sealed != nil {
				return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "this payload is of eth_fillTransaction: sign the transaction with the recipient "+
					"(to) that it returned, %v; nothing was sent", private.MarkerAddress)
			}
			if to != nil {
				if isPrivate, err := api.isPrivateNow(ctx, *to); !isPrivate && err != nil {
					return nil, err
				}
			}
			if err := api.SealSigned(ctx, signed, parties.to); err != nil {
				return nil, jsonrpc.Errorf(jsonrpc.CodeServer, "%v; nothing was sent", err)
			}
		}
		public, err := signed.MarshalBinary()
		if err != nil {
			return nil, err
		}
		return api.geth.SendRawTransaction(ctx, hexutil.Bytes(public))
	}, nil
}

// signTransaction signs a private transaction whose data is the hash of its payload, for eth_sendRawPrivateTransaction. Clients
// of GoQuorum take the hash from eth_fillTransaction, but not the recipient.
func (api *API) signTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField == "" {
		return nil, nil
	}
	s, err := decodeTxArgs(req)
	if err != nil {
		return nil, err
	}
	if len(s.Data) != payloadHashLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "eth_signTransaction: the data of a private transaction is the hash of its payload, as "+
			"eth_fillTransaction returns it; nothing was signed")
	}
	return func(ctx context.Context) (any, error) {
		unsigned := map[string]json.RawMessage{}
		for name, value := range s.given {
			if !jsonrpc.IsPrivateField(name) {
				unsigned[name] = value
			}
		}
		if sealed, _ := api.Payload(ctx, s.Data); sealed != nil {
			unsigned["to"], _ = json.Marshal(private.MarkerAddress)
		}
		return api.geth.SignTransaction(ctx, unsigned)
	}, nil
}

// withoutMark returns a transaction with an ordinary signature.
func withoutMark(signed *types.Transaction) *types.Transaction {
	v, r, s := signed.RawSignatureValues()
	if signed.Type() != types.LegacyTxType || !v.IsUint64() || v.Uint64() != 27+privateV && v.Uint64() != 28+privateV {
		return signed
	}
	return types.NewTx(&types.LegacyTx{
		Nonce: signed.Nonce(), GasPrice: signed.GasPrice(), Gas: signed.Gas(), To: signed.To(), Value: signed.Value(),
		Data: signed.Data(), V: new(big.Int).Sub(v, big.NewInt(privateV)), R: r, S: s,
	})
}
