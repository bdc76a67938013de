package privateapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestPrivateContractsAreRead(t *testing.T) {
	fake, x, port := servingPrivate(t)
	x.result = wire.Result{Return: []byte{42}, GasUsed: 30_000}
	toContract := fmt.Sprintf(`{"to":"%v","input":"0x01"}`, contract)
	for _, tc := range []struct {
		method, params, response string
		block                    uint64
	}{
		{"eth_call", "[" + toContract + "]", `"result":"0x2a"`, 9},
		{"eth_call", "[" + toContract + `,"latest",null,{}]`, `"result":"0x2a"`, 9},
		{"eth_call", fmt.Sprintf(`[{"from":null,"to":"%v","data":null,"input":"0x01"}]`, contract), `"result":"0x2a"`, 9},
		{"eth_call", "[" + toContract + `,"0x4"]`, `"result":"0x2a"`, 4},
		{"eth_getCode", fmt.Sprintf(`["%v","pending"]`, contract), `"result":"0x60"`, 9},
		{"eth_getStorageAt", fmt.Sprintf(`["%v","0x3",{"blockNumber":"0x5"}]`, contract), fmt.Sprintf(`"result":"%v"`, common.HexToHash("0x3")), 5},
	} {
		if response := rpctest.Call(t, port, tc.method, tc.params); response != tc.response || x.at != tc.block {
			t.Errorf("%s %s: %s at block %d", tc.method, tc.params, response, x.at)
		}
	}
	for _, tc := range []struct{ method, params string }{
		{"eth_call", "[" + toContract + `,"latest",null,{"number":"0x1"}]`},
		{"eth_call", fmt.Sprintf(`[{"to":"%v","value":"0x1"}]`, contract)},
		{"eth_estimateGas", fmt.Sprintf(`[{"to":"%v","value":"0x1"}]`, contract)},
	} {
		if response := rpctest.Call(t, port, tc.method, tc.params); !strings.Contains(response, `"code":-32602`) {
			t.Errorf("%s %s: %s", tc.method, tc.params, response)
		}
	}
	// Public contracts are geth's.
	for _, method := range []string{"eth_call", "eth_estimateGas"} {
		if response := rpctest.Call(t, port, method, fmt.Sprintf(`[{"to":"%v","data":"0x01"}]`, public)); response != `"result":"`+method+`"` {
			t.Error(method, response)
		}
	}
	if response := rpctest.Call(t, port, "eth_getCode", fmt.Sprintf(`["%v"]`, public)); response != `"result":"0x61"` {
		t.Error(response)
	}
	if got := fake.ParamsOf("eth_getCode"); len(got) != 2 {
		t.Error("a public contract was looked up again:", got)
	}
}

// Another node's client may know a new contract before this node has run the block that created it.
func TestNewPrivateContractsAreAwaited(t *testing.T) {
	fake, x, port := servingPrivate(t)
	x.result.Return, x.born = []byte{42}, 9
	x.run(8)
	if response := rpctest.Call(t, port, "eth_getCode", fmt.Sprintf(`["%v"]`, contract)); !strings.Contains(response, "up to block 8 of 9") {
		t.Error("an unknown address while blocks are to run:", response)
	}
	port = serve(t, fake, x, func(api *API) { api.Patience = rpctest.Patience })
	others := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_blockNumber" {
			time.AfterFunc(10*time.Millisecond, func() { x.run(9) })
		}
		return others(method, params)
	}
	for _, tc := range []struct{ method, params, expected string }{
		{"eth_call", fmt.Sprintf(`[{"to":"%v","data":"0x01"}]`, contract), `"result":"0x2a"`},
		{"eth_getCode", fmt.Sprintf(`["%v"]`, contract), `"result":"0x60"`},
		{"eth_sendTransaction", transaction(fmt.Sprintf(`,"to":"%v"%s`, contract, privately)), fmt.Sprintf(`"result":"%v"`, markerTx)},
	} {
		x.run(8)
		if response := rpctest.Call(t, port, tc.method, tc.params); response != tc.expected {
			t.Errorf("%s: %s", tc.method, response)
		}
	}
}

func TestGasOfPrivateCallsSuffices(t *testing.T) {
	_, x, port := servingPrivate(t)
	x.result, x.needs = wire.Result{GasUsed: 32_000}, 60_000
	if response := rpctest.Call(t, port, "eth_estimateGas", fmt.Sprintf(`[{"to":"%v"}]`, contract)); response != `"result":"0x101d0"` {
		t.Error(response)
	}
	// Clients also ask for the gas of a contract that they are going to create.
	x.result.GasUsed, x.needs = 64_000, 0
	response := rpctest.Call(t, port, "eth_estimateGas", transaction(`,"privateFor":["`+keys[1]+`"]`))
	if last := x.calls[len(x.calls)-1]; response != `"result":"0x101d0"` || last.Nonce != 5 || !slices.Equal(last.Parties, keys[:2]) {
		t.Error(response, last)
	}
}

func TestRevertErrorsMatchGeth(t *testing.T) {
	_, x, port := servingPrivate(t)
	reason := common.FromHex("0x08c379a0000000000000000000000000000000000000000000000000000000000000002000000000000000000000000000000000000000000000000000000000000000026e6f000000000000000000000000000000000000000000000000000000000000")
	x.result = wire.Result{Err: vm.ErrExecutionReverted, Revert: reason}
	call := fmt.Sprintf(`[{"from":"%v","to":"%v","privateFor":["%s"]}]`, alice, contract, keys[1])
	expected := fmt.Sprintf(`"error":{"code":3,"message":"execution reverted: no","data":"%v"}`, hexutil.Bytes(reason))
	for _, method := range []string{"eth_call", "eth_estimateGas", "eth_sendTransaction", "eth_fillTransaction"} {
		if response := rpctest.Call(t, port, method, call); response != expected {
			t.Error(method, response)
		}
	}
	x.result = wire.Result{Err: vm.ErrExecutionReverted}
	if response := rpctest.Call(t, port, "eth_call", call); response != `"error":{"code":3,"message":"execution reverted","data":"0x"}` {
		t.Error(response)
	}
	x.result = wire.Result{Err: vm.ErrOutOfGas}
	if response := rpctest.Call(t, port, "eth_call", call); response != `"error":{"code":-32000,"message":"out of gas"}` {
		t.Error(response)
	}
}
