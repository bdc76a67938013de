package privateapi

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestMethodsThatCannotSeePrivateContractsRefuseThem(t *testing.T) {
	_, x, port := servingPrivate(t)
	requests := [][2]string{
		{"eth_simulateV1", `[{"blockStateCalls":[{"calls":[]},{"calls":[{"data":"0x00"},{"to":"0xADDRESS"}]}]}]`},
		{"eth_simulateV1", fmt.Sprintf(`[{"blockStateCalls":[{"calls":[{"to":"%v","input":"0x82ad56cb%024dADDRESS"}]}]}]`, multicall3, 0)},
		{"eth_createAccessList", `[{"to":"0xADDRESS"}]`},
		{"eth_getProof", `["0xADDRESS",[],"latest"]`},
		{"eth_getStorageValues", `[{"0xADDRESS":["0x0"]},"latest"]`},
		{"quorumkit_checkPublic", `[["0xADDRESS"]]`},
		{"eth_call", `[{"data":"0x73ADDRESS00"}]`},
	}
	ask := func(request [2]string, address common.Address) string {
		return rpctest.Call(t, port, request[0], strings.ReplaceAll(request[1], "ADDRESS", lower(address)[2:]))
	}
	for _, request := range requests {
		if got := ask(request, contract); !strings.Contains(got, "is a private contract, which") {
			t.Errorf("%s: %s", request, got)
		}
		if got := ask(request, public); !strings.HasPrefix(got, `"result"`) {
			t.Errorf("%s: %s", request, got)
		}
	}
	x.syncing, x.born = true, 10
	if got := ask(requests[0], contract); !strings.Contains(got, "try again in a moment") {
		t.Error(got)
	}
}

func TestRequestsThatGoQuorumTakesAreSent(t *testing.T) {
	_, x, port := servingPrivate(t)
	for _, fields := range []string{`,"restriction":""`, fmt.Sprintf(`,"to":"%v"`, observer)} {
		if got := rpctest.Call(t, port, "eth_sendTransaction", transaction(privately+fields)); !strings.Contains(got, `"result"`) {
			t.Errorf("%s: %s", fields, got)
		}
	}
	if len(x.delivered) != 2 || !x.delivered[1].Message {
		t.Errorf("%+v", x.delivered)
	}
}

func TestPublicFactoryIsRefusedWithTheWayOut(t *testing.T) {
	_, _, port := servingPrivate(t)
	got := rpctest.Call(t, port, "eth_sendTransaction", transaction(fmt.Sprintf(`%s,"to":"%v"`, privately, create2Factory)))
	if !strings.Contains(got, "--create2-deployer") {
		t.Error(got)
	}
}
