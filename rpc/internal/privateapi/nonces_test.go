package privateapi

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestNonceByBlockNumberSuitsWalletsAndForkingTools(t *testing.T) {
	_, _, port := servingPrivate(t)
	ask := func(client, method string, address common.Address, block string) string {
		request := rpctest.Request(1, method, fmt.Sprintf(`["%v","%s"]`, address, block))
		_, text := rpctest.Post(t, port.URL+"/private/node2", request, "User-Agent", client)
		return gjson.Get(text, "result").Str
	}
	wallet, sender, created := common.Address{1}, common.Address{2}, common.Address{3}
	first := fmt.Sprintf("%#x", firstNonce)

	ask("Mozilla/5.0", "eth_getCode", wallet, "0x9")
	if got := ask("Mozilla/5.0", "eth_getTransactionCount", wallet, "0x9"); got != first {
		t.Error("a wallet that has just asked for its own code:", got)
	}
	for _, tool := range []string{"foundry/1.7.1", "edr 0.3.8", ""} {
		if got := ask(tool, "eth_getTransactionCount", created, "0x9"); got != "0x0" {
			t.Errorf("%q, the address of a new contract: %s", tool, got)
		}
		for _, block := range []string{"latest", "0x9"} {
			if got := ask(tool, "eth_getTransactionCount", sender, block); got != first {
				t.Errorf("%q, its sender at %s: %s", tool, block, got)
			}
		}
	}
}
