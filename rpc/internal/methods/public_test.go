package methods_test

import (
	"fmt"
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestFreeTransactionGoesToSigner(t *testing.T) {
	client, signer := geth.NewClient(rpctest.StartGeth(t).Path), rpctest.StartGeth(t)
	client.Signer = geth.NewClient(signer.Path)
	port := rpctest.Serve(t, rpctest.Config(methods.NewTable(client, true)))
	for fields, method := range map[string]string{
		`"gasPrice":"0x0"`: "account_signTransaction", `"maxFeePerGas":"0x0","maxPriorityFeePerGas":"0x0"`: "account_signTransaction",
		`"gasPrice":"0x1"`: "eth_signTransaction", `"maxFeePerGas":"0x1","maxPriorityFeePerGas":"0x0"`: "eth_signTransaction",
	} {
		params := fmt.Sprintf(`[{"type":"0x0","gas":"0x5208","nonce":"0x0",%s}]`, fields)
		if got := rpctest.Call(t, port, "eth_signTransaction", params); got != `"result":"`+method+`"` {
			t.Error(fields, got)
		}
	}
	if sent := signer.ParamsOf("account_signTransaction"); len(sent) != 2 || strings.Contains(sent[0], "type") {
		t.Error(sent)
	}
}
