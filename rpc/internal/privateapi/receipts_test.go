package privateapi

import (
	"encoding/hex"
	"fmt"
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestMarkerHasPrivateReceipt(t *testing.T) {
	fake, x, port := servingPrivate(t)
	others, to := fake.Results, wire.MarkerAddress
	fake.Results = func(method, params string) string {
		switch method {
		case "eth_getTransactionReceipt":
			return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":"%v","status":"0x1","type":"0x2","logs":[]}`, to)
		case "eth_getTransactionByHash":
			return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":"%v","input":"%v"}`, to, hexutil.Bytes(payloadHash(5)))
		}
		return others(method, params)
	}
	ofMarker := fmt.Sprintf(`["%v"]`, markerTx)
	if response := rpctest.Call(t, port, "eth_getTransactionReceipt", ofMarker); !strings.Contains(response, `"status":"0x1"`) {
		t.Error("not a party:", response)
	}
	if response := rpctest.Call(t, port, "eth_getPrivateTransactionReceipt", ofMarker); response != `"result":null` {
		t.Error("not a party:", response)
	}
	x.receipt = &wire.Receipt{Contract: &contract, GasUsed: 7, Reason: "it may not", Logs: []*types.Log{{Address: contract, Index: 1 << 20}}}
	filled, _ := types.MustSignNewTx(owner, types.LatestSignerForChainID(big.NewInt(7)), &types.DynamicFeeTx{
		ChainID: big.NewInt(7), To: &wire.MarkerAddress,
	}).MarshalBinary()
	for method, params := range map[string]string{
		"eth_getTransactionReceipt":        ofMarker,
		"eth_getPrivateTransactionReceipt": ofMarker,
		"eth_sendRawTransactionSync":       fmt.Sprintf(`["%v",1234]`, hexutil.Bytes(filled)),
	} {
		response := rpctest.Call(t, port, method, params)
		for _, part := range []string{`"status":"0x0"`, `"to":null`, strings.ToLower(contract.Hex()), `"type":"0x2"`, `"reason":"it may not"`, `"logIndex":"0x100000"`} {
			if !strings.Contains(response, part) {
				t.Errorf("%s: no %s in %s", method, part, response)
			}
		}
	}

	rpctest.Call(t, port, "eth_sendTransaction", transaction(privately))
	response := rpctest.Call(t, port, "eth_getPrivateTransactionByHash", ofMarker)
	if !strings.Contains(response, `"to":null`) || !strings.Contains(response, `"gas":"0x50000"`) {
		t.Error(response)
	}
	for _, prefix := range []string{"0x", ""} {
		hash := prefix + hex.EncodeToString(payloadHash(5))
		if response := rpctest.Call(t, port, "eth_getQuorumPayload", `["`+hash+`"]`); response != `"result":"0x60`+secret+`"` {
			t.Error(response)
		}
	}

	// Before the block has run there is no receipt, and reads of the contract say why they fail.
	x.block = 8
	if response := rpctest.Call(t, port, "eth_getTransactionReceipt", ofMarker); response != `"result":null` {
		t.Error(response)
	}
	if response := rpctest.Call(t, port, "eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract)); !strings.Contains(response, "up to block 8 of 9") {
		t.Error(response)
	}
	// Creations, and calls of addresses that the executor does not know yet, are public unless their data is the hash of a payload.
	for _, to := range []string{"null", fmt.Sprintf(`"%v"`, public)} {
		for input, expected := range map[string]string{"0x6001": `"status":"0x1"`, hexutil.Encode(payloadHash(5)): `"result":null`} {
			fake.Results = func(method, params string) string {
				if method == "eth_getTransactionByHash" {
					return fmt.Sprintf(`"result":{"input":"%s"}`, input)
				}
				return fmt.Sprintf(`"result":{"blockNumber":"0x9","to":%s,"status":"0x1"}`, to)
			}
			if response := rpctest.Call(t, port, "eth_getTransactionReceipt", ofMarker); !strings.Contains(response, expected) {
				t.Error(to, input, response)
			}
		}
	}
}
