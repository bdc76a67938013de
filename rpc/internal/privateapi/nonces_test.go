package privateapi

import (
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestNonceByBlockNumberSuitsWalletsAndForkingTools(t *testing.T) {
	_, _, port := servingPrivate(t)
	ask := func(method, format string, address common.Address) string {
		_, text := rpctest.Post(t, port.URL+"/private/node2", rpctest.Request(1, method, fmt.Sprintf(format, address)))
		return gjson.Get(text, "result").Str
	}
	const atBlock = `["%v","0x9"]`
	wallet, estimating, created := common.Address{1}, common.Address{2}, common.Address{3}
	first := fmt.Sprintf("%#x", firstNonce)

	codeWindow = 20 * time.Millisecond
	if got := ask("eth_getTransactionCount", atBlock, wallet); got != first {
		t.Error("a new account:", got)
	}
	codeWindow = time.Minute
	ask("eth_estimateGas", `[{"from":"%v","data":"0x00"}]`, estimating)
	ask("eth_getCode", atBlock, estimating)
	if got := ask("eth_getTransactionCount", atBlock, estimating); got != first {
		t.Error("a wallet that asks for its own code:", got)
	}
	nonce := make(chan string)
	go func() { nonce <- ask("eth_getTransactionCount", atBlock, created) }()
	ask("eth_getCode", atBlock, created)
	if got := <-nonce; got != "0x0" {
		t.Error("the address of a new contract:", got)
	}
}
