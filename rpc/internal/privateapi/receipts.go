package privateapi

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

// payloadHashLength is that of the hash by which transaction managers know a payload.
const payloadHashLength = 64

// transactionReceipt answers eth_getTransactionReceipt. The receipt of a marker is that of its private transaction, if this
// node is a party; there is none before the private transaction has run.
func (api *API) transactionReceipt(req *jsonrpc.Request) (methods.Handler, error) {
	return api.receiptWith(req, unchanged)
}

func unchanged(public json.RawMessage) any { return public }

// privateReceipt answers eth_getPrivateTransactionReceipt, which knows no public ones.
func (api *API) privateReceipt(req *jsonrpc.Request) (methods.Handler, error) {
	return api.receiptWith(req, func(json.RawMessage) any { return nil })
}

func (api *API) receiptWith(req *jsonrpc.Request, ofPublic func(json.RawMessage) any) (methods.Handler, error) {
	var hash common.Hash
	if err := req.DecodeParams(&hash); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		var public json.RawMessage
		if err := api.geth.Call(ctx, &public, "eth_getTransactionReceipt", hash); err != nil {
			return nil, err
		}
		return api.receiptOf(ctx, public, ofPublic)
	}, nil
}

// receiptOf returns the private receipt for a public one, or what `ofPublic` makes of that.
func (api *API) receiptOf(ctx context.Context, public json.RawMessage, ofPublic func(json.RawMessage) any) (any, error) {
	of, err := api.markerOf(ctx, public)
	if of == nil || err != nil {
		return ofPublic(public), err
	}
	if api.waitFor(ctx, uint64(of.BlockNumber)) != nil {
		return nil, nil // as of a transaction that is in no block yet: clients ask again
	}
	receipt, err := api.Receipt(of.TransactionHash)
	if receipt == nil || err != nil {
		return ofPublic(public), err
	}
	return withPrivate(public, receipt)
}

// blockReceipts answers eth_getBlockReceipts.
func (api *API) blockReceipts(req *jsonrpc.Request) (methods.Handler, error) {
	var block json.RawMessage
	if err := req.DecodeParams(&block); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		var all []json.RawMessage
		if err := api.geth.Call(ctx, &all, "eth_getBlockReceipts", block); err != nil || all == nil {
			return nil, err
		}
		receipts := make([]any, len(all))
		for i, public := range all {
			receipts[i] = public
			of, err := api.markerOf(ctx, public)
			if err != nil {
				return nil, err
			} else if of == nil {
				continue
			}
			if err := api.waitFor(ctx, uint64(of.BlockNumber)); err != nil {
				return nil, err
			}
			receipt, err := api.Receipt(of.TransactionHash)
			if err == nil && receipt != nil {
				receipts[i], err = withPrivate(public, receipt)
			}
			if err != nil {
				return nil, err
			}
		}
		return receipts, nil
	}, nil
}

// publicReceipt has what is needed of geth's receipts.
type publicReceipt struct {
	TransactionHash common.Hash
	BlockNumber     hexutil.Uint64
}

// markerOf decodes a receipt that can be that of a private transaction: of a marker, or of a signed private transaction, which
// goes to a private contract or creates one. It returns nil for other receipts, which do not wait for private transactions.
func (api *API) markerOf(ctx context.Context, public json.RawMessage) (receipt *publicReceipt, err error) {
	block, _ := geth.ParseBlockNumber(gjson.GetBytes(public, "blockNumber").Str)
	hasRun := block <= api.Block() // or the recipient can be a private contract that the executor does not know yet
	to := gjson.GetBytes(public, "to").Str
	isPrivate := common.HexToAddress(to) == private.MarkerAddress || to != "" && api.isPrivate(common.HexToAddress(to))
	if to != "" && hasRun && !isPrivate {
		return nil, nil
	}
	if err = json.Unmarshal(public, &receipt); err != nil || receipt == nil || hasRun || isPrivate {
		return receipt, err
	}
	var transaction struct{ Input hexutil.Bytes }
	err = api.geth.Call(ctx, &transaction, "eth_getTransactionByHash", receipt.TransactionHash)
	if len(transaction.Input) != payloadHashLength {
		return nil, err
	}
	return receipt, err
}

// withPrivate puts the results of a private transaction into the receipt of its marker.
func withPrivate(public json.RawMessage, receipt *private.Receipt) (any, error) {
	var fields map[string]any
	if err := json.Unmarshal(public, &fields); err != nil {
		return nil, err
	}
	logs := receipt.Logs
	if logs == nil {
		logs = []*types.Log{}
	}
	fields["to"], fields["contractAddress"] = receipt.To, receipt.Contract
	fields["status"], fields["gasUsed"] = hexutil.Uint64(receipt.Status), hexutil.Uint64(receipt.GasUsed)
	fields["logs"], fields["logsBloom"] = logs, types.CreateBloom(&types.Receipt{Logs: logs})
	if len(receipt.Revert) > 0 {
		fields["revertReason"] = hexutil.Bytes(receipt.Revert) // GoQuorum's name
	}
	if receipt.Reason != "" {
		fields["reason"] = receipt.Reason
	}
	return fields, nil
}

// privateTransaction answers eth_getPrivateTransactionByHash as GoQuorum does: the input stays the payload's hash, for
// eth_getQuorumPayload.
func (api *API) privateTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	var hash common.Hash
	if err := req.DecodeParams(&hash); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		var marker *struct {
			To    *common.Address
			Input hexutil.Bytes
		}
		var raw json.RawMessage
		if err := api.geth.Call(ctx, &raw, "eth_getTransactionByHash", hash); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(raw, &marker); err != nil || marker == nil || len(marker.Input) != payloadHashLength {
			return nil, err
		}
		if marker.To == nil || *marker.To != private.MarkerAddress {
			// A signed private transaction is its own marker.
			receipt, err := api.Receipt(hash)
			if receipt == nil || err != nil {
				return nil, err
			}
			return raw, nil
		}
		sealed, err := api.Payload(ctx, marker.Input)
		if sealed == nil || err != nil {
			return nil, err
		}
		var fields map[string]any
		err = json.Unmarshal(raw, &fields)
		fields["to"], fields["gas"] = sealed.To, hexutil.Uint64(sealed.Gas)
		return fields, err
	}, nil
}

// payload answers eth_getQuorumPayload: the data of the private transaction whose payload has that hash, and none if this
// node is not a party.
func (api *API) payload(req *jsonrpc.Request) (methods.Handler, error) {
	var text string
	if err := req.DecodeParams(&text); err != nil {
		return nil, err
	}
	hash, err := hex.DecodeString(strings.TrimPrefix(text, "0x"))
	if err != nil || len(hash) != payloadHashLength {
		return nil, jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "the hash of a payload has 64 bytes: it is the input of the transaction")
	}
	return func(ctx context.Context) (any, error) {
		sealed, err := api.Payload(ctx, hash)
		if sealed == nil {
			return hexutil.Bytes{}, err
		}
		return hexutil.Bytes(sealed.Data), err
	}, nil
}

// privacyMetadata answers eth_getContractPrivacyMetadata, with null for a public contract. The flag is GoQuorum's for contracts
// whose parties compare their state, as all do here.
func (api *API) privacyMetadata(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	if err := req.DecodeParams(&address); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if isPrivate, err := api.isPrivateNow(ctx, address); !isPrivate {
			return nil, err
		}
		metadata := map[string]any{"privacyFlag": 3}
		created, err := api.Creation(address)
		if created == nil || err != nil {
			return metadata, err
		}
		var marker struct{ Input hexutil.Bytes }
		err = api.geth.Call(ctx, &marker, "eth_getTransactionByHash", created)
		metadata["creationTxHash"] = []byte(marker.Input) // in Base64, as GoQuorum has it
		return metadata, err
	}, nil
}
