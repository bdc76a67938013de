package privateapi

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// servingKeys starts a node with API keys, each of which is the list of its rights.
func servingKeys(t *testing.T, names ...string) (*fakeExecutor, string) {
	var entries []string
	for _, name := range names {
		rights := strings.ReplaceAll(name, "-", `","`)
		entries = append(entries, fmt.Sprintf(`{"name":%q,"sha256":"%x","rights":["%s"]}`, name, sha256.Sum256([]byte(name)), rights))
	}
	path := filepath.Join(t.TempDir(), "api-keys.json")
	os.WriteFile(path, []byte(`{"format":1,"keys":[`+strings.Join(entries, ",")+`]}`), 0o600)
	keyFile := auth.NewKeyFile(path)
	if err := keyFile.Reload(); err != nil {
		t.Fatal(err)
	}
	fake, x, _ := servingPrivate(t)
	config := configFor(t, fake, x)
	config.Auth = &auth.Authenticator{OperatorKey: "operator", Keys: keyFile}
	return x, rpctest.Serve(t, config).URL
}

func TestDecisionOnPartiesNeedsTheRightSign(t *testing.T) {
	stored, _ := signedWith(t, privateMark, nil, payloadHash(7))
	withParties := fmt.Sprintf(`["%s",{"privateFor":["node2"]}]`, stored)
	for _, tc := range []struct{ path, method, params string }{
		{"/private/node2", "eth_sendRawTransaction", rawCreation(groupChainID, firstNonce)},
		{"/", "eth_sendRawPrivateTransaction", withParties},
		{"/", "eth_distributePrivateTransaction", withParties},
		{"/", "eth_fillTransaction", transaction(privately)},
	} {
		x, url := servingKeys(t, "send-private", "send-sign-private")
		x.decides = true
		request := rpctest.Request(1, tc.method, tc.params)
		_, text := rpctest.Post(t, url+tc.path+"?key=send-private", request)
		if !strings.Contains(text, `lacks the right \"sign\"`) || len(x.delivered) > 0 || x.signed != nil {
			t.Error(tc.method, text)
		}
		if _, text := rpctest.Post(t, url+tc.path+"?key=send-sign-private", request); !strings.Contains(text, `"result"`) {
			t.Error(tc.method, text)
		}
	}
}

func TestPrivateMethodsNeedTheRightPrivate(t *testing.T) {
	_, url := servingKeys(t, "read-send-sign")
	for _, method := range []string{"eth_getPSI", "eth_sendTransactionAsync", "quorumkit_partyChanges", "quorumkit_votePartyChange"} {
		if _, text := rpctest.Post(t, url+"?key=read-send-sign", rpctest.Request(1, method, "[]")); !strings.Contains(text, `lacks the right \"private\"`) {
			t.Error(method, text)
		}
	}
}
