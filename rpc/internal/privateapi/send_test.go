package privateapi

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestPrivateTransactionsAreSealedAndMarked(t *testing.T) {
	fake, x, port := servingPrivate(t)
	if response := rpctest.Call(t, port, "eth_sendTransaction", transaction(privately+`,"privacyFlag":3`)); response != fmt.Sprintf(`"result":"%v"`, markerTx) {
		t.Fatal(response)
	}
	delivered := x.delivered[0]
	if hex.EncodeToString(delivered.Data) != "60"+secret || delivered.Nonce != 5 || delivered.Gas != 0x50000 || delivered.From != alice ||
		!slices.Equal(delivered.Parties, keys[1:]) {
		t.Error(delivered)
	}
	marker := fmt.Sprintf(`["%s","0x000000000000000000000000000000000000007a","%v","0x9c40","0x5"]`, lower(alice), hexutil.Bytes(payloadHash(5)))
	if got := fake.ParamsOf("eth_signTransaction"); len(got) != 1 || gjson.Get(got[0], "0.[from,to,input,gas,nonce]").Raw != marker {
		t.Error(got)
	}

	rpctest.Call(t, port, "eth_fillTransaction", transaction(privately+`,"nonce":"0x8"`))
	if got := fake.ParamsOf("eth_fillTransaction"); len(got) != 2 || !strings.Contains(got[1], `"nonce":"0x8"`) || x.delivered[1].Nonce != 8 {
		t.Error(got, x.delivered)
	}
}

// However a request is written, geth never gets the data of a transaction with private fields.
func TestPrivateDataIsNeverPublished(t *testing.T) {
	fake, _, port := servingPrivate(t)
	ofKey := fmt.Sprintf(`"privateFor":["%s"]`, keys[1])
	for _, tc := range []string{
		`"method":"eth_sendTransaction","params":[{DATA,"PRIVATEFOR":["k"]}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":null}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":"k"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFor":["k="]}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":3}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":2,KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"mandatoryFor":["k"],KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyGroupId":"k",KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"value":"0x1",KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,KEY,"privateFor":null}]`,
		`"method":"eth_sendTransaction","params":[{DATA},{KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"tx":{KEY}}]`,
		`"method":"eth_sendTransaction","params":{DATA,KEY}`,
		`"method":"eth_sendTransaction","params":[{DATA}],"Params":[{KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,KEY}],"params":[{DATA}]`,
		`"method":"eth_sendTransaction","Method":"eth_blockNumber","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"eth_send\u0054ransaction","params":[{DATA,"privat\u0065From":"k"}]`,
		`"method":"eth_signTransaction","params":[{DATA,KEY}]`,
		`"method":"eth_signTransaction","params":[{DATA,"privateFrom":"k"}]`,
		`"method":"personal_sendTransaction","params":[{DATA},{KEY}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":0,"privateFor":null}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"privacyFlag":0,"privacyFlag":1}]`,
		`"method":"eth_sendRawTransaction","params":["0x5ec2e7",{KEY}]`,
		`"method":"eth_sendTransactionAsync","params":[{DATA,KEY,"callbackUrl":"http://app.example"}]`,
		`"method":"eth_sendTransactionAsync","params":[{DATA,"privateFor":["k="]}]`,
		`"method":"eea_sendRawTransaction","params":["0x5ec2e7"]`,
		`"method":"eth_sendTransaction","params":[{DATA,"to":"` + contract.Hex() + `"}]`,
		`"method":"eth_sendTransaction","params":[{DATA,"input":null,"TO":"` + contract.Hex() + `"}]`,
	} {
		text := strings.ReplaceAll(strings.ReplaceAll(tc, "DATA", `"data":"0x605ec2e7"`), "KEY", ofKey)
		message := `{"jsonrpc":"2.0","id":1,` + text + "}"
		for _, message := range []string{message, "[" + message + "]"} {
			if _, response := rpctest.Post(t, port.URL, message); !strings.Contains(response, `"error"`) {
				t.Errorf("%s: %s", tc, response)
			}
		}
	}
	for _, tc := range fake.Requests() {
		if strings.Contains(string(tc.Params), secret) {
			t.Errorf("geth got %s %s", tc.Method, tc.Params)
		}
	}
	if rpctest.Call(t, port, "eth_sendTransaction", transaction(`,"input":null`)); !strings.Contains(fmt.Sprint(fake.ParamsOf("eth_signTransaction")), secret) {
		t.Error("a public transaction was not sent")
	}
}

func TestConcurrentTransactionsGetDistinctNonces(t *testing.T) {
	fake, x, port := servingPrivate(t)
	x.refused[8], x.refused[12] = errors.New("a party is away"), errors.New("a party is away")
	var all sync.WaitGroup
	responses := make(chan string, 20)
	for range 20 {
		all.Go(func() { responses <- rpctest.Call(t, port, "eth_sendTransaction", transaction(privately)) })
	}
	all.Wait()
	close(responses)
	failed := 0
	for response := range responses {
		if strings.Contains(response, "a party is away; nothing was sent") {
			failed++
		}
	}
	var nonces []uint64
	for _, params := range fake.ParamsOf("eth_sendRawTransaction") {
		var marker types.Transaction
		marker.UnmarshalBinary(hexutil.MustDecode(gjson.Get(params, "0").Str))
		nonces = append(nonces, marker.Nonce())
		if string(payloadHash(marker.Nonce())) != string(marker.Data()) {
			t.Errorf("nonce %d has another payload", marker.Nonce())
		}
	}
	// The fake geth tells the same nonce whenever it is asked, as nobody waits for the first.
	if failed != 2 || len(nonces) != 18 || nonces[0] != 5 {
		t.Error(failed, nonces)
	}
}

func TestDefaultPrivateFieldsArePublic(t *testing.T) {
	fake, _, port := servingPrivate(t)
	for _, fields := range []string{`,"privacyFlag":0`, `,"privacyFlag" : 0 ,"privateFrom":null,"mandatoryFor":[]`} {
		if response := rpctest.Call(t, port, "eth_sendTransaction", transaction(fields)); !strings.Contains(response, "result") {
			t.Errorf("%s: %s", fields, response)
		}
	}
	if sent := fake.ParamsOf("eth_signTransaction"); len(sent) != 2 || !strings.Contains(sent[1], secret) {
		t.Error(sent)
	}
}

func TestPendingCreationGetsNoPublicTransaction(t *testing.T) {
	for _, method := range []string{"eth_sendTransaction", "eth_fillTransaction"} {
		_, _, port := servingPrivate(t)
		rpctest.Call(t, port, method, transaction(privately))
		call := transaction(fmt.Sprintf(`,"to":"%v"`, crypto.CreateAddress(alice, 5)))
		if response := rpctest.Call(t, port, method, call); !strings.Contains(response, `set privateFor to [\"node2\", \"node3\"]`) {
			t.Errorf("%s: %s", method, response)
		}
	}
}

func TestCallbackHosts(t *testing.T) {
	for callback, isAllowed := range map[string]bool{
		"": true, "http://App.example:81/x": true, "https://hooks.example": true, "http://hooks.example": false,
		"http://app.example@other.example": false, "http://app.example.other.example": false, "ftp://app.example": false,
	} {
		if err := checkCallback(callback, []string{"app.example", "hooks.example:443"}); (err == nil) != isAllowed {
			t.Errorf("%s: %v", callback, err)
		}
	}
}

func TestPayloadIsSealedAgainIfItsNonceIsTaken(t *testing.T) {
	fake, x, port := servingPrivate(t)
	others, isTaken := fake.Results, true
	fake.Results = func(method, params string) string {
		if method == "eth_sendRawTransaction" && isTaken {
			isTaken = false
			return `"error":{"code":-32000,"message":"replacement transaction underpriced"}`
		}
		return others(method, params)
	}
	if response := rpctest.Call(t, port, "eth_sendTransaction", transaction(privately)); !strings.Contains(response, "result") || x.delivered[1].Nonce != 6 {
		t.Error(response, x.delivered)
	}
}
