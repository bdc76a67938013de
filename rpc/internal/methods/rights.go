package methods

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
)

// CodeUnauthorized is an error code of EIP-1193.
const CodeUnauthorized = 4100

// gethRights has the rights for the methods that geth answers, or that a node answers whether or not it is a party. Every other
// method names its right in its own [Method].
var gethRights = map[auth.Right]string{
	auth.Read: `
		eth_accounts eth_baseFee eth_blobBaseFee eth_blockNumber eth_call eth_capabilities eth_chainId eth_coinbase eth_config
		eth_createAccessList eth_estimateGas eth_feeHistory eth_gasPrice eth_getBalance eth_getBlockAccessList
		eth_getBlockByHash eth_getBlockByNumber eth_getBlockReceipts eth_getBlockTransactionCountByHash
		eth_getBlockTransactionCountByNumber eth_getCode eth_getFilterChanges eth_getFilterLogs eth_getHeaderByHash
		eth_getHeaderByNumber eth_getLogs eth_getProof eth_getRawTransactionByBlockHashAndIndex
		eth_getRawTransactionByBlockNumberAndIndex eth_getRawTransactionByHash eth_getStorageAt eth_getStorageValues
		eth_getTransactionByBlockHashAndIndex eth_getTransactionByBlockNumberAndIndex eth_getTransactionByHash
		eth_getTransactionCount eth_getTransactionReceipt eth_getUncleByBlockHashAndIndex eth_getUncleByBlockNumberAndIndex
		eth_getUncleCountByBlockHash eth_getUncleCountByBlockNumber eth_maxPriorityFeePerGas eth_mining eth_hashrate
		eth_newBlockFilter eth_newFilter eth_newPendingTransactionFilter eth_pendingTransactions eth_simulateV1
		eth_storageRoot eth_subscribe eth_syncing eth_uninstallFilter eth_unsubscribe
		net_listening net_peerCount net_version personal_listAccounts rpc_modules
		txpool_content txpool_contentFrom txpool_inspect txpool_status web3_clientVersion web3_sha3`,
	auth.Send: `eth_fillTransaction eth_sendRawTransaction eth_sendRawTransactionSync`,
	auth.Sign: `
		eth_resend eth_sendTransaction eth_sign eth_signTransaction
		personal_sendTransaction personal_signTransaction personal_unlockAccount`,
	// The other methods of the module debug change the node, or write files.
	auth.Debug: `
		debug_accountRange debug_dumpBlock debug_getBadBlocks debug_getModifiedAccountsByHash debug_getModifiedAccountsByNumber
		debug_getRawBlock debug_getRawHeader debug_getRawReceipts debug_getRawTransaction debug_preimage debug_storageRangeAt
		debug_traceBlock debug_traceBlockByHash debug_traceBlockByNumber debug_traceCall debug_traceTransaction`,
}

func (t *Table) addGethRights() {
	for right, names := range gethRights {
		for _, name := range strings.Fields(names) {
			t.Add(name, Method{Right: right})
		}
	}
}

// Authorize counts a request against a key's rate limit, and returns an error if the key lacks the right.
func Authorize(key *auth.Key, right auth.Right) error {
	if !key.Allow() {
		return jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, "the key %s is limited to %d requests a second: try again later", key.Name, key.Rate())
	}
	if !key.Has(right) {
		return lacksRight(key, right)
	}
	return nil
}

func lacksRight(key *auth.Key, right auth.Right) error {
	return jsonrpc.Errorf(CodeUnauthorized, "%s; nothing was done", key.Lacks(right))
}

// Require returns an error if the key of a request's client lacks a right that the request needs beyond its method's right.
// purpose completes the sentence "which it needs".
func Require(ctx context.Context, right auth.Right, purpose string) error {
	if key := auth.FromContext(ctx); !key.Has(right) {
		return jsonrpc.Errorf(CodeUnauthorized, "the key %s lacks the right %q, which it needs %s; nothing was sent",
			key.Name, right, purpose)
	}
	return nil
}

// authorize returns an error if a key may not make a request.
func (t *Table) authorize(key *auth.Key, req *jsonrpc.Request) error {
	if key == nil {
		return nil
	}
	e := t.methods[req.Method]
	if e.Right == "" {
		return jsonrpc.Errorf(jsonrpc.CodeMethodNotFound, "the method %s does not exist/is not available with an API key", req.Method)
	}
	if err := Authorize(key, e.Right); err != nil {
		return err
	}
	if !key.Has(auth.Private) && (req.PrivateField != "" || e.needsPrivate) {
		return lacksRight(key, auth.Private)
	}
	return nil
}

// logWrite logs a request that sends or signs, with the name of its key and without its data.
func (t *Table) logWrite(key *auth.Key, req *jsonrpc.Request, response []byte) {
	if right := t.methods[req.Method].Right; key == nil || right != auth.Send && right != auth.Sign {
		return
	}
	outcome := "done"
	var hash common.Hash
	if result := gjson.GetBytes(response, "result"); response != nil && !result.Exists() {
		outcome = "refused"
	} else if req.Method != "eth_sign" && json.Unmarshal([]byte(result.Raw), &hash) == nil {
		outcome = hash.Hex()
	}
	fmt.Printf("INFO key %q: %s: %s\n", key.Name, req.Method, outcome)
}
