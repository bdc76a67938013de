package history

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"math/bits"
	"strings"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
)

// A blockAnswer returns JSON for a request whose first parameter is an old block, or "" for null.
type blockAnswer func(v view, number uint64, req *jsonrpc.Request) (string, error)

var ofBlock = map[string]blockAnswer{
	"eth_getBlockByNumber": view.block, "eth_getBlockByHash": view.block,
	"eth_getHeaderByNumber": view.bareHeader, "eth_getHeaderByHash": view.bareHeader,
	"eth_getBlockReceipts": view.blockReceipts,

	"eth_getBlockTransactionCountByNumber": lengthOf("transactions"), "eth_getUncleCountByBlockNumber": lengthOf("uncles"),
	"eth_getBlockTransactionCountByHash": lengthOf("transactions"), "eth_getUncleCountByBlockHash": lengthOf("uncles"),

	"eth_getTransactionByBlockNumberAndIndex":    byIndex(view.transaction),
	"eth_getTransactionByBlockHashAndIndex":      byIndex(view.transaction),
	"eth_getRawTransactionByBlockNumberAndIndex": byIndex(view.rawTransaction),
	"eth_getRawTransactionByBlockHashAndIndex":   byIndex(view.rawTransaction),

	"debug_traceBlockByNumber": view.notKept, "debug_traceBlockByHash": view.notKept, "eth_getBlockAccessList": view.notKept,
	"debug_getRawBlock": view.notKept, "debug_getRawHeader": view.notKept, "debug_getRawReceipts": view.notKept,
}

// ofTransaction has the methods whose first parameter is the hash of a transaction.
var ofTransaction = map[string]func(view, position) (string, error){
	"eth_getTransactionByHash":         view.transaction,
	"eth_getRawTransactionByHash":      view.rawTransaction,
	"debug_getRawTransaction":          view.rawTransaction,
	"eth_getTransactionReceipt":        resultOf(receipt),
	"eth_getPrivateTransactionByHash":  resultOf(innerTransaction),
	"eth_getPrivateTransactionReceipt": resultOf(innerReceipt),
	"debug_traceTransaction":           func(v view, p position) (string, error) { return "", v.noState(p.block()) },
}

func (v view) block(number uint64, req *jsonrpc.Request) (string, error) {
	var isFull bool
	shown, err := v.header(number)
	if err = cmp.Or(req.DecodeParams(new(any), &isFull), err); err != nil || !isFull {
		return shown, err
	}
	hashes := gjson.Get(shown, "transactions")
	transactions, err := v.items(v.public, at(number, transaction, 0), len(hashes.Array()))
	return replaced(shown, hashes, listOf(transactions)), err
}

// headerSize is the fixed part of a header's size, which GoQuorum measures in its memory (Size in core/types/block.go).
const headerSize = 544

func (v view) bareHeader(number uint64, _ *jsonrpc.Request) (string, error) {
	shown, err := v.header(number)
	changes := jsonrpc.Fields{"transactions": nil, "uncles": nil, "size": nil}
	if h := parse(shown); h.get("totalDifficulty") != "" { // GoQuorum; geth has given up both fields
		numbers := new(big.Int).SetBytes(numberIn(h.get("difficulty"))).BitLen() + bits.Len64(number)
		changes["size"] = hexutil.Uint(headerSize + len(bytesIn(h.get("extraData"))) + numbers/8)
	}
	return string(jsonrpc.WithFields(json.RawMessage(shown), changes)), err
}

func (v view) blockReceipts(number uint64, _ *jsonrpc.Request) (string, error) {
	block, err := v.item(v.public, startOf(number))
	if err != nil {
		return "", err
	}
	receipts, err := v.results(at(number, receipt, 0), int(gjson.Get(block, "transactions.#").Int()))
	return listOf(receipts), err
}

func lengthOf(field string) blockAnswer {
	return func(v view, number uint64, _ *jsonrpc.Request) (string, error) {
		block, err := v.item(v.public, startOf(number))
		return fmt.Sprintf(`"%#x"`, gjson.Get(block, field+".#").Int()), err
	}
}

func byIndex(answer func(view, position) (string, error)) blockAnswer {
	return func(v view, number uint64, req *jsonrpc.Request) (string, error) {
		var index hexutil.Uint
		if err := req.DecodeParams(new(any), &index); err != nil || index >= maxTransactions {
			return "", err
		}
		return answer(v, at(number, transaction, int(index)))
	}
}

func (v view) notKept(number uint64, req *jsonrpc.Request) (string, error) {
	return "", v.unavailable(req.Method, number)
}

func (v view) transaction(p position) (string, error) { return v.item(v.public, p) }

func (v view) rawTransaction(p position) (string, error) {
	tx, err := v.transaction(p)
	if tx == "" {
		return `"0x"`, err
	}
	return fmt.Sprintf(`"%#x"`, encodeTransaction(parse(tx))), nil
}

func resultOf(k kind) func(view, position) (string, error) {
	return func(v view, p position) (string, error) {
		found, err := v.results(p.with(k), 1)
		if err != nil {
			return "", err
		}
		return found[0], nil
	}
}

// payload returns ErrPass unless a hash is the input of an old transaction.
func (v view) payload(hash string) (string, error) {
	hash, k := "0x"+strings.TrimPrefix(hash, "0x"), payload
	found, ok, err := v.find(v.public, transaction, "input", hash)
	if !ok && err == nil {
		k = innerPayload
		found, ok, err = v.find(v.private, innerTransaction, "input", hash)
	}
	if !ok {
		return "", cmp.Or(err, methods.ErrPass)
	}
	data, err := resultOf(k)(v, found)
	return cmp.Or(data, `"0x"`), cmp.Or(v.check(), err)
}
