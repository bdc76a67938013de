package history

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

const (
	batchSize     = 100
	answerTimeout = 5 * time.Minute
	// notRun is GoQuorum's error for a privacy marker whose private transaction did not run on the node.
	notRun = "could not find receipt for private transaction"
	// crashed is its error for a receipt if a private transaction follows one of its privacy markers in the block.
	crashed = "method handler crashed"
	// notOurs is the error for the private receipt of other parties' marker.
	notOurs = "private transaction not found for this participant"
)

// An oldNode sends a message to a node of the old network, and returns the answer.
type oldNode func(context.Context, []byte) ([]byte, error)

// connect takes an HTTP URL, or the absolute path of a socket.
func connect(endpoint string) oldNode {
	if strings.HasPrefix(endpoint, "/") {
		return geth.NewClient(endpoint).Exchange
	}
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: fetchers, DisableCompression: true}}
	return func(ctx context.Context, message []byte) ([]byte, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, bytes.NewReader(message))
		if err != nil {
			return nil, errors.New("its URL is not valid")
		}
		req.Header.Set("Content-Type", "application/json")
		response, err := client.Do(req)
		if err != nil {
			return nil, errors.Unwrap(err) // without the URL, which may have a secret
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return nil, fmt.Errorf("HTTP status %s", response.Status)
		}
		return io.ReadAll(response.Body)
	}
}

// ask calls a method once for each list of parameters, which is without brackets.
func (n oldNode) ask(ctx context.Context, method string, params ...string) (results []string, _ error) {
	for size := batchSize; len(params) > 0; {
		size = min(size, len(params))
		found, err := n.askTogether(ctx, method, params[:size])
		if errors.As(err, new(*jsonrpc.Error)) && size > 1 { // the node may limit batches
			size /= 2
		} else if err != nil {
			return nil, fmt.Errorf("the old node: %s: %w", method, err)
		}
		results, params = append(results, found...), params[len(found):]
	}
	return results, nil
}

func (n oldNode) askTogether(ctx context.Context, method string, params []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	requests, results := make([][]byte, len(params)), make([]string, len(params))
	for i, each := range params {
		requests[i] = fmt.Appendf(nil, `{"jsonrpc":"2.0","id":%d,"method":"%s","params":[%s]}`, i, method, each)
	}
	answer, err := n(ctx, jsonrpc.Join(requests))
	if err != nil {
		return nil, err
	}
	for _, response := range gjson.ParseBytes(answer).Array() {
		id, result := response.Get("id").Uint(), response.Get("result").Raw
		if result == "" {
			message := response.Get("error.message").Str
			if message != notRun && message != notOurs && (message != crashed || method != "eth_getTransactionReceipt") {
				return nil, &jsonrpc.Error{Message: cmp.Or(message, "no result")}
			}
			result = "null"
		}
		if id < uint64(len(results)) {
			results[id] = result
		}
	}
	if slices.Contains(results, "") {
		return nil, errors.New("the answer is not that of a JSON-RPC server")
	}
	return results, nil
}

// accounts returns the node's accounts, or none if it does not tell them.
func (n oldNode) accounts(ctx context.Context) (accounts []common.Address) {
	if found, err := n.ask(ctx, "eth_accounts", ""); err == nil {
		json.Unmarshal([]byte(found[0]), &accounts)
	}
	return accounts
}

// A source is a node of the old network with its database.
type source struct {
	oldNode
	database *database
}

// A fetched block is proven, and has the answers that only this node gives.
type fetched struct {
	block
	private []item
	stored  []*storedReceipt // if the node gave no receipts, or wrong ones
}

// fetch reads the blocks from one number to before another.
func (n source) fetch(ctx context.Context, from, to uint64, withPrivate bool) ([]fetched, error) {
	var numbers, hashes []string
	for number := from; number < to; number++ {
		numbers = append(numbers, fmt.Sprintf(`"%#x",true`, number))
	}
	answers, err := n.ask(ctx, "eth_getBlockByNumber", numbers...)
	if err != nil {
		return nil, err
	}
	blocks := make([]fetched, len(answers))
	for i, answer := range answers {
		b, list, first := &blocks[i], gjson.Get(answer, "transactions"), len(hashes)
		if b.number = from + uint64(i); !list.IsArray() {
			return nil, fmt.Errorf("the old node lacks block %d", b.number)
		}
		for _, tx := range list.ForEach {
			b.transactions, hashes = append(b.transactions, tx.Raw), append(hashes, tx.Get("hash").Raw)
		}
		b.header = replaced(answer, list, listOf(hashes[first:]))
	}
	receipts, err := n.ask(ctx, "eth_getTransactionReceipt", hashes...)
	for i := 0; i < len(blocks) && err == nil; i++ {
		b := &blocks[i]
		b.receipts, receipts = receipts[:len(b.transactions)], receipts[len(b.transactions):]
		if err := n.correctReceipts(ctx, b); err != nil {
			return nil, err
		}
		b.separate()
		err = b.prove()
	}
	if err == nil && withPrivate {
		err = n.fetchPrivate(ctx, blocks)
	}
	return blocks, err
}

// separate gives the block the receipts of its header's root, and keeps the node's own ones if they differ. Public logs are
// numbered again, as gaps would show the number of private ones.
func (b *fetched) separate() {
	if b.stored == nil && !slices.ContainsFunc(b.transactions, isPrivate) {
		return
	}
	var count uint64
	for i, own := range b.receipts {
		public, logs := own, []string{}
		if isPrivate(b.transactions[i]) {
			public = withText(withText(public, "status", "0x1"), "root", common.Hash{}.Hex())
			public = withText(public, "logsBloom", hexutil.Encode(types.Bloom{}.Bytes()))
			public = string(jsonrpc.WithFields(json.RawMessage(public), jsonrpc.Fields{"revertReason": nil}))
		} else {
			for _, log := range logsIn(own) {
				logs, count = append(logs, withText(log.Raw, "logIndex", hexutil.EncodeUint64(count))), count+1
			}
		}
		if b.receipts[i] = replaced(public, gjson.Get(public, "logs"), listOf(logs)); b.receipts[i] != own {
			b.private = append(b.private, item{at(b.number, receipt, i), own})
		}
	}
}

// fetchPrivate adds the payloads, and the transactions and receipts inside privacy markers.
func (n source) fetchPrivate(ctx context.Context, blocks []fetched) (err error) {
	blockOf := func(i item) *fetched { return &blocks[i.at.block()-blocks[0].number] }
	// add asks for one field of each transaction. It returns the answers, and the transactions that have one.
	add := func(k kind, method, field string, transactions []item) (found, having []item) {
		var params []string
		for _, tx := range transactions {
			params = append(params, gjson.Get(tx.json, field).Raw)
		}
		answers, failure := n.ask(ctx, method, params...)
		for i, answer := range answers {
			if answered := (item{transactions[i].at.with(k), answer}); answer != "null" && answer != `"0x"` {
				blockOf(answered).private = append(blockOf(answered).private, answered)
				found, having = append(found, answered), append(having, transactions[i])
			}
		}
		err = cmp.Or(err, failure)
		return found, having
	}
	var all []item
	for _, b := range blocks {
		for i, tx := range b.transactions {
			if hasPayload(tx) {
				all = append(all, item{at(b.number, transaction, i), tx})
			}
		}
	}
	_, own := add(payload, "eth_getQuorumPayload", "input", all)
	for _, tx := range own { // so that this file alone lists the member's transactions
		b := blockOf(tx)
		b.private = append(b.private, tx, item{tx.at.with(receipt), b.receipts[tx.at.index()]})
	}
	markers := slices.DeleteFunc(own, func(tx item) bool { return isPrivate(tx.json) })
	inner, markers := add(innerTransaction, "eth_getPrivateTransactionByHash", "hash", markers)
	add(innerPayload, "eth_getQuorumPayload", "input", inner)
	markers = slices.DeleteFunc(markers, func(tx item) bool { return blockOf(tx).stored != nil })
	add(innerReceipt, "eth_getPrivateTransactionReceipt", "hash", markers)
	for i := range blocks {
		err = cmp.Or(err, n.addStoredInner(&blocks[i]))
		blocks[i].addPrivateHeader()
	}
	return err
}

// addPrivateHeader adds a header whose bloom admits the private logs, as indexers skip blocks by it. These headers, and that of
// block 0, also show which chain a private file is of.
func (b *fetched) addPrivateHeader() {
	if len(b.private) == 0 && b.number > 0 {
		return
	}
	bloom := common.FromHex(gjson.Get(b.header, "logsBloom").Str)
	for _, each := range b.private {
		for i, bits := range common.FromHex(gjson.Get(each.json, "logsBloom").Str) {
			bloom[i] |= bits
		}
	}
	b.private = append(b.private, item{startOf(b.number), withText(b.header, "logsBloom", hexutil.Encode(bloom))})
	slices.SortStableFunc(b.private, func(a, b item) int { return cmp.Compare(a.at, b.at) })
	b.private = slices.CompactFunc(b.private, func(a, b item) bool { return a.at == b.at }) // the node's own receipt came first
}

// replaced returns an object with another value in the place of a field, if it has that field. The order stays, so that all
// nodes' public receipts are the same text.
func replaced(object string, field gjson.Result, value string) string {
	if !field.Exists() || field.Raw == value {
		return object
	}
	return object[:field.Index] + value + object[field.Index+len(field.Raw):]
}

func withText(object, name, text string) string {
	return replaced(object, gjson.Get(object, name), strconv.Quote(text))
}

func listOf(values []string) string { return "[" + strings.Join(values, ",") + "]" }
