package privateapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// errEther has GoQuorum's text, which applications compare.
var errEther = jsonrpc.Errorf(jsonrpc.CodeInvalidParams, "ether value is not supported for private transactions")

// txArgs is a private transaction or call, as a client describes it.
type txArgs struct {
	wire.Transaction
	*parties // nil for a call that names none

	nonce  *hexutil.Uint64
	gas    *hexutil.Uint64
	fields map[string]json.RawMessage // all fields of the client's object
}

// decodeTxArgs reads the first parameter of a request, without its private fields.
func decodeTxArgs(req *jsonrpc.Request) (*txArgs, error) {
	var tx struct { // with pointers, because clients write null for a missing field
		From  *common.Address `json:"from"`
		To    *common.Address `json:"to"`
		Nonce *hexutil.Uint64 `json:"nonce"`
		Gas   *hexutil.Uint64 `json:"gas"`
		Value *hexutil.Big    `json:"value"`
		Data  *hexutil.Bytes  `json:"data"`
		Input *hexutil.Bytes  `json:"input"`

		AuthorizationList []json.RawMessage `json:"authorizationList"`
	}
	args := new(txArgs)
	if err := cmp.Or(req.DecodeParams(&args.fields), req.DecodeParams(&tx)); err != nil {
		return nil, err
	}
	args.From, args.To, args.nonce, args.gas = *cmp.Or(tx.From, new(common.Address)), tx.To, tx.Nonce, tx.Gas
	args.Data = *cmp.Or(tx.Input, tx.Data, new(hexutil.Bytes))
	switch {
	case tx.Data != nil && !bytes.Equal(*tx.Data, args.Data) && req.Method != "eth_call": // as in geth
		return nil, refuse("input and data differ")
	case tx.Value != nil && tx.Value.ToInt().Sign() != 0:
		return nil, errEther
	case len(tx.AuthorizationList) > 0:
		return nil, refuse("a private transaction cannot have authorizations (EIP-7702)")
	case args.To == nil && len(args.Data) == 0:
		return nil, asPoolError(refuse("contract creation without any data provided"))
	}
	return args, nil
}

// targetOf returns the recipient and the data of the public transaction in a request. geth says what is wrong with a malformed one.
func targetOf(req *jsonrpc.Request) (*common.Address, []byte) {
	var tx struct {
		To          *common.Address
		Data, Input string
	}
	req.DecodeParams(&tx)
	return tx.To, common.FromHex(cmp.Or(strings.TrimPrefix(tx.Input, "0x"), tx.Data))
}

// decodePrivateTx reads a transaction with its private fields.
func decodePrivateTx(req *jsonrpc.Request) (*txArgs, error) {
	args, err := decodeTxArgs(req)
	if err != nil {
		return nil, err
	}
	args.parties, err = decodeParties(args.fields)
	return args, err
}

// editFirstParam lets edit change the object in a request's first parameter. It does nothing if there is no such object.
func editFirstParam(req *jsonrpc.Request, edit func(fields map[string]json.RawMessage)) {
	var params []json.RawMessage
	var fields map[string]json.RawMessage
	if json.Unmarshal(req.Params, &params) != nil || len(params) == 0 || json.Unmarshal(params[0], &fields) != nil || fields == nil {
		return
	}
	edit(fields)
	params[0], _ = json.Marshal(fields)
	req.Params, _ = json.Marshal(params)
}

// refuse returns the error for a request that is wrong.
func refuse(format string, values ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, format+"; nothing was sent", values...)
}

// notSent returns the error for a transaction that could not be sent.
func notSent(err error) error {
	if ledger.ReasonOf(err) != "" || errors.As(err, new(private.Unfit)) || errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w; nothing was sent", err)
	}
	return jsonrpc.Errorf(jsonrpc.CodeServer, "%v; nothing was sent", err)
}

// isRefusal reports whether an error is one of refuse.
func isRefusal(err error) bool {
	var found *jsonrpc.Error
	return errors.As(err, &found) && found.Code == jsonrpc.CodeInvalidParams
}

// asPoolError gives a refusal the code that geth has for all that is wrong with a transaction. Libraries look for its texts only
// under that code.
func asPoolError(err error) error {
	if isRefusal(err) {
		return errors.New(err.Error())
	}
	return err
}
