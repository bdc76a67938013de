package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// privateMark is what GoQuorum's clients add to v, which is 27 or 28, in the signature of a private transaction.
const privateMark = 10

// sendRaw checks a signed public transaction or marker before geth publishes it.
func (api *API) sendRaw(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField != "" {
		return nil, refuse("%s is for eth_sendRawPrivateTransaction", req.PrivateField)
	}
	tx, err := decodeRawTx(req)
	if err != nil {
		return nil, nil // geth says what is wrong with it
	}
	if !api.AllowUnprotected && !tx.Protected() {
		return nil, errors.New("only replay-protected (EIP-155) transactions allowed over RPC") // geth's text
	}
	mayBePrivate := isMarker(tx.To()) || len(tx.Data()) == payloadHashLength && tx.Type() != types.BlobTxType
	if req.Method == "eth_sendRawTransaction" || !mayBePrivate {
		return api.routePublic(tx.To(), tx.Data())
	}
	return api.outbox.Sync(req, tx.Hash(), api.receiptOf, func(ctx context.Context) (common.Hash, error) {
		if !isMarker(tx.To()) {
			if err := api.checkPublicTarget(ctx, tx.To(), tx.Data()); err != nil {
				return common.Hash{}, err
			}
		}
		return api.outbox.Send(ctx, &outbox.Draft{Signed: tx})
	})
}

func (api *API) receiptOf(ctx context.Context, hash common.Hash) (any, error) {
	return api.receiptByHash(ctx, hash, api.mergedReceipt)
}

func decodeRawTx(req *jsonrpc.Request) (*types.Transaction, error) {
	var raw hexutil.Bytes
	tx := new(types.Transaction)
	err := req.DecodeParams(&raw)
	if err == nil {
		err = tx.UnmarshalBinary(raw)
	}
	if err != nil {
		return nil, refuse("%v", err)
	}
	return tx, nil
}

func isMarker(to *common.Address) bool { return to != nil && *to == wire.MarkerAddress }

// sendRawPrivate answers eth_sendRawPrivateTransaction.
//
// GoQuorum's clients store the payload in the transaction manager (storeraw), sign a transaction with the payload's hash as its
// data, and mark the signature. Without the mark that is a valid public transaction, which serves as its own marker.
func (api *API) sendRawPrivate(req *jsonrpc.Request) (methods.Handler, error) {
	tx, args, err := decodeSignedPrivate(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		draft := &outbox.Draft{Signed: tx}
		if !tx.Protected() {
			draft.Alias = &outbox.Alias{Hash: addToV(tx, privateMark).Hash()}
		}
		var err error
		if isMarker(tx.To()) {
			err = api.checkFilled(ctx, args)
		} else {
			err = api.prepareStored(ctx, args)
			draft.Deliver = func(ctx context.Context) error {
				if err := api.DeliverStored(ctx, tx, &args.Transaction, args.from, args.to); err != nil {
					return notSent(err)
				}
				return nil
			}
		}
		if err != nil {
			return nil, err
		}
		hash, err := api.outbox.Send(ctx, draft)
		if err != nil {
			return nil, err
		}
		if draft.Deliver != nil {
			args.Parties, _ = api.PartiesOfNew(ctx, args.from, args.to)
			api.creations.add(&args.Transaction)
		}
		if draft.Alias != nil {
			api.marked.Add(draft.Alias.Hash, hash)
		}
		return hash, nil
	}, nil
}

// distribute answers eth_distributePrivateTransaction. It returns the hash of a payload, which the client sends in a marker
// with the sender and the nonce of the private transaction.
func (api *API) distribute(req *jsonrpc.Request) (methods.Handler, error) {
	_, args, err := decodeSignedPrivate(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if err := api.prepareStored(ctx, args); err != nil {
			return nil, err
		}
		data, err := api.markerData(ctx, args, args.Nonce)
		return hexutil.Bytes(data), err
	}, nil
}

// decodeSignedPrivate reads a signed transaction and its private fields. It returns the transaction without GoQuorum's mark,
// and arguments whose data is still the hash of the payload.
func decodeSignedPrivate(req *jsonrpc.Request) (*types.Transaction, *txArgs, error) {
	tx, err := decodeRawTx(req)
	if err != nil {
		return nil, nil, err
	}
	if v, _, _ := tx.RawSignatureValues(); tx.Type() == types.LegacyTxType && v.IsUint64() &&
		(v.Uint64() == 27+privateMark || v.Uint64() == 28+privateMark) {
		tx = addToV(tx, -privateMark)
	}
	args, err := argsOf(tx)
	if err != nil {
		return nil, nil, err
	}
	var fields map[string]json.RawMessage
	if err := req.DecodeParams(new(json.RawMessage), &fields); err != nil {
		return nil, nil, refuse("%v", err)
	}
	if args.parties, err = decodeParties(fields); err != nil {
		return nil, nil, err
	}
	if len(tx.Data()) != payloadHashLength {
		return nil, nil, refuse("the data of a signed private transaction is the hash of its payload (64 bytes), as " +
			"storeraw of the transaction manager returns it")
	}
	return tx, args, nil
}

// argsOf returns the sender and the fields of a signed transaction.
func argsOf(tx *types.Transaction) (*txArgs, error) {
	if tx.Value().Sign() != 0 {
		return nil, errEther
	}
	var signer types.Signer = types.HomesteadSigner{}
	if tx.ChainId().Sign() > 0 {
		signer = types.NewLondonSigner(tx.ChainId())
	}
	sender, err := types.Sender(signer, tx)
	if err != nil {
		return nil, refuse("invalid sender: %v", err)
	}
	return argsFrom(sender, tx), nil
}

func argsFrom(sender common.Address, tx *types.Transaction) *txArgs {
	gas := hexutil.Uint64(tx.Gas())
	return &txArgs{Transaction: wire.Transaction{From: sender, Nonce: tx.Nonce(), To: tx.To(), Data: tx.Data()}, gas: &gas}
}

// addToV returns a copy of a legacy transaction with another v.
func addToV(tx *types.Transaction, delta int64) *types.Transaction {
	v, r, s := tx.RawSignatureValues()
	return types.NewTx(&types.LegacyTx{
		Nonce: tx.Nonce(), GasPrice: tx.GasPrice(), Gas: tx.Gas(), To: tx.To(), Value: tx.Value(), Data: tx.Data(),
		V: new(big.Int).Add(v, big.NewInt(delta)), R: r, S: s,
	})
}

// prepareStored replaces the hash in a transaction's data with the stored payload, and prepares the transaction.
func (api *API) prepareStored(ctx context.Context, args *txArgs) error {
	filled, err := api.Payload(ctx, args.Data)
	if err != nil {
		return notSent(err)
	}
	if filled != nil && !filled.Raw {
		return refuse("this payload is from eth_fillTransaction: sign the transaction with the recipient (to) that it "+
			"returned, %v", wire.MarkerAddress)
	}
	if args.Data, err = api.Stored(ctx, args.Data); err != nil {
		return notSent(err)
	}
	return api.prepare(ctx, args)
}

// checkFilled refuses a marker whose payload has other parties than the client names now.
func (api *API) checkFilled(ctx context.Context, args *txArgs) error {
	if err := api.resolveNames(ctx, args.parties); err != nil {
		return err
	}
	filled, err := api.Payload(ctx, args.Data)
	if err != nil {
		return notSent(err)
	}
	if filled == nil || filled.Raw {
		return refuse("the data of a transaction to %v is the hash that eth_fillTransaction returned on this node",
			wire.MarkerAddress)
	}
	if same, err := api.namesAll(ctx, args.parties, filled.Parties); err != nil {
		return notSent(err)
	} else if !same {
		return refuse("the transaction was filled for %s, and these parties have its data: set privateFor to %s, or fill "+
			"it again for the new recipients", api.Describe(filled.Parties...), api.privateFor(ctx, filled.Parties))
	}
	if len(without(args.mandatory, filled.Mandatory)) > 0 {
		return refuse("the transaction was filled without these mandatory recipients: fill it again")
	}
	return nil
}

// signTransaction answers eth_signTransaction. The data of a private transaction is the hash of its payload, from storeraw or
// from eth_fillTransaction.
func (api *API) signTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField == "" {
		return nil, nil
	}
	args, err := decodePrivateTx(req)
	if err != nil {
		return nil, err
	}
	if len(args.Data) != payloadHashLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "%s: the data of a private transaction is the hash of its "+
			"payload, as eth_fillTransaction returns it; nothing was sent or signed", req.Method)
	}
	return func(ctx context.Context) (any, error) {
		maps.DeleteFunc(args.fields, func(name string, _ json.RawMessage) bool { return jsonrpc.IsPrivateField(name) })
		filled, err := api.Payload(ctx, args.Data)
		if err != nil {
			return nil, err
		}
		if filled != nil && !filled.Raw {
			payloadHash, err := api.refill(ctx, args, filled)
			if err != nil {
				return nil, err
			}
			delete(args.fields, "input")
			args.fields["data"], _ = json.Marshal(hexutil.Bytes(payloadHash))
			args.fields["to"], _ = json.Marshal(wire.MarkerAddress)
		}
		return api.geth.SignTransaction(ctx, args.fields)
	}, nil
}

// refill returns the hash of the payload to sign for a filled transaction. GoQuorum's payloads hold only the data, so its
// clients may change the other fields before they sign. The data is delivered again in that case.
func (api *API) refill(ctx context.Context, args *txArgs, filled *wire.Transaction) ([]byte, error) {
	if err := api.resolveNames(ctx, args.parties); err != nil {
		return nil, err
	}
	if isMarker(args.To) || args.To == nil && !filled.Message {
		args.To = filled.To
	}
	nonce, err := api.nonceFor(ctx, args)
	if err != nil {
		return nil, err
	}
	sameParties, err := api.namesAll(ctx, args.parties, filled.Parties)
	if err != nil {
		return nil, err
	}
	sameTarget := args.To == filled.To || args.To != nil && filled.To != nil && *args.To == *filled.To
	if sameParties && sameTarget && args.From == filled.From && nonce == filled.Nonce {
		return args.Data, nil
	}
	args.Data, args.gas = filled.Data, (*hexutil.Uint64)(&filled.Gas)
	if err := api.prepare(ctx, args); err != nil {
		return nil, err
	}
	return api.markerData(ctx, args, nonce)
}
