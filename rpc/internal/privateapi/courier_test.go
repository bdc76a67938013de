package privateapi

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/rpctest"
)

// The outbox learns of a block a moment after geth has it, and meanwhile still has the marker.
func TestLateReplacementIsRefusedWithoutItsMarkersNonces(t *testing.T) {
	fake, x, _ := servingPrivate(t)
	others, isInBlock := fake.Results, new(atomic.Bool)
	fake.Results = func(method, params string) string {
		switch {
		case method == "eth_getHeaderByNumber":
			return `"result":{"number":"0x9","gasLimit":"0x1c9c380","baseFeePerGas":"0x0"}`
		case method == "eth_getTransactionCount" && isInBlock.Load():
			return `"result":"0x6"`
		}
		return others(method, params)
	}
	url := serve(t, fake, x, func(api *API) {
		api.outbox.FreeGas = true
		api.outbox.Start(t.Context(), func() bool { return false })() // reads the head
	}).URL + "/private/node2"
	send := func(data byte) string {
		unsigned := &types.DynamicFeeTx{ChainID: groupChainID, Nonce: firstNonce, Gas: 100_000, Data: []byte{data}}
		raw, _ := types.MustSignNewTx(owner, types.NewLondonSigner(groupChainID), unsigned).MarshalBinary()
		_, text := rpctest.Post(t, url, rpctest.Request(1, "eth_sendRawTransaction", fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw))))
		return text
	}
	if text := send(1); !strings.Contains(text, `"result"`) {
		t.Fatal(text)
	}
	isInBlock.Store(true)
	if text := send(2); !strings.Contains(text, "while its marker is in no block") {
		t.Error(text)
	}
}
