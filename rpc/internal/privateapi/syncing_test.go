package privateapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func rawCall(to common.Address) string {
	unsigned := &types.DynamicFeeTx{ChainID: publicChainID, To: &to, Gas: 100_000, Data: common.FromHex(secret)}
	raw, _ := types.MustSignNewTx(owner, types.NewLondonSigner(publicChainID), unsigned).MarshalBinary()
	return fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw))
}

func TestSyncingNodeRefusesWhatItCannotJudge(t *testing.T) {
	// The node has run only some blocks, or it has run all of them without the payloads that it has lost.
	for _, block := range []uint64{2, 9} {
		fake, x, port := servingPrivate(t)
		x.syncing, x.block, x.born = true, block, 10
		others := fake.Results
		fake.Results = func(method, params string) string {
			if method == "eth_getTransactionByHash" || method == "eth_getTransactionReceipt" {
				return `"result":null`
			}
			return others(method, params)
		}
		call := transaction(fmt.Sprintf(`,"to":"%v"`, contract))
		for _, tc := range [][2]string{
			{"eth_sendTransaction", call},
			{"eth_sendTransaction", strings.Replace(call, `"data"`, `"data":"0x","input"`, 1)},
			{"personal_sendTransaction", call},
			{"eth_fillTransaction", call},
			{"eth_sendRawTransaction", rawCall(contract)},
			{"eth_sendRawTransactionSync", rawCall(contract)},
			{"eth_call", call},
			{"eth_estimateGas", call},
			{"eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x82ad56cb%064x"}]`, multicall3, contract.Big())},
			{"eth_getCode", fmt.Sprintf(`["%v","latest"]`, contract)},
			{"eth_getStorageAt", fmt.Sprintf(`["%v","0x0","latest"]`, contract)},
			{"eth_getLogs", fmt.Sprintf(`[{"address":"%v","fromBlock":"0x0","toBlock":"0x1"}]`, contract)},
			{"eth_getLogs", `[{}]`},
			{"eth_getTransactionReceipt", fmt.Sprintf(`["%v"]`, markerTx)},
			{"eth_getTransactionByHash", fmt.Sprintf(`["%v"]`, markerTx)},
			{"eth_getQuorumPayload", fmt.Sprintf(`["%v"]`, hexutil.Bytes(payloadHash(0)))},
			{"quorumkit_privateParties", fmt.Sprintf(`["%v"]`, contract)},
		} {
			request := rpctest.Request(1, tc[0], tc[1])
			for _, message := range []string{request, "[" + request + "]"} {
				if _, text := rpctest.Post(t, port.URL, message); !strings.Contains(text, "try again in a moment") {
					t.Errorf("block %d, %s: %s", block, message, text)
				}
			}
		}
		for _, req := range fake.Requests() {
			if strings.Contains(string(req.Params), secret) {
				t.Errorf("geth got %s %s", req.Method, req.Params)
			}
		}
	}
}

func TestSyncingNodeSendsWhatIsSurelyPublic(t *testing.T) {
	_, x, port := servingPrivate(t)
	x.syncing, x.born = true, 10
	for _, to := range []common.Address{public, alice, wire.MarkerAddress} {
		if text := rpctest.Call(t, port, "eth_sendRawTransaction", rawCall(to)); !strings.Contains(text, markerTx.Hex()) {
			t.Errorf("%v: %s", to, text)
		}
	}
}
