package privateapi

import (
	"cmp"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

var (
	publicChainID = params.MergedTestChainConfig.ChainID
	groupChainID  = big.NewInt(1<<50 + 2)
	groupPath     = statedb.GroupPrefix + groupChainID.String()
	firstNonce    = uint64(1 << 52)
)

// rawCreation returns the parameters of eth_sendRawTransaction for a creation that holds the secret.
func rawCreation(chainID *big.Int, nonce uint64) string {
	unsigned := &types.DynamicFeeTx{ChainID: chainID, Nonce: nonce, Gas: 100_000, Data: common.FromHex(secret)}
	raw, _ := types.MustSignNewTx(owner, types.NewLondonSigner(chainID), unsigned).MarshalBinary()
	return fmt.Sprintf(`["%v"]`, hexutil.Bytes(raw))
}

func TestPrivateURLPublishesNothing(t *testing.T) {
	fake, x, port := servingPrivate(t)
	var messages []string
	for _, method := range []string{
		"eth_sendTransaction", "personal_sendTransaction", "eth_fillTransaction", "eth_signTransaction", "personal_signTransaction",
		"eth_resend", "eth_sendRawTransaction", "eth_sendRawTransactionSync", "eth_sendRawPrivateTransaction",
	} {
		for _, params := range []string{transaction(""), transaction(`,"privateFor":null`), rawCreation(publicChainID, 0), "[null]"} {
			request := rpctest.Request(1, method, params)
			messages = append(messages, request, "["+request+"]", "["+strings.Replace(request, `"id":1,`, "", 1)+","+request+"]")
		}
	}
	for _, path := range []string{"/private/node2", "/private/", "/private", "/private/nobody", "/private/node2/more", "/private/group/1", "/private/group/x", groupPath} {
		ws := rpctest.Dial(t, port.URL+path)
		for _, message := range messages {
			rpctest.Post(t, port.URL+path, message)
			ws.Send(message)
		}
	}
	for _, req := range fake.Requests() {
		if strings.Contains(string(req.Params), secret) {
			t.Errorf("geth got %s %s", req.Method, req.Params)
		}
	}
	if len(x.delivered) == 0 {
		t.Error("nothing was sent privately")
	}
}

func TestPrivateURLRefusesWithoutPrivateTransactions(t *testing.T) {
	fake := rpctest.StartGeth(t)
	table := methods.NewTable(geth.NewClient(fake.Path), true)
	config := rpctest.Config(table)
	config.Table = func(path string) *methods.Table { return TableAt(path, table, nil) }
	url := rpctest.Serve(t, config).URL + "/private/node2"
	_, text := rpctest.Post(t, url, rpctest.Request(1, "eth_sendTransaction", transaction("")))
	if !strings.Contains(text, "no private transactions") || fake.Methods() != "" {
		t.Error(text, fake.Methods())
	}
}

func TestSignedTransactionsAreRelayedInTheOrderOfTheirNonces(t *testing.T) {
	fake, x, port := servingPrivate(t)
	others := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_getTransactionByHash" {
			return `"result":{"blockNumber":null}`
		}
		return others(method, params)
	}
	send := func(offset uint64) string {
		_, text := rpctest.Post(t, port.URL+"/private/node2", rpctest.Request(1, "eth_sendRawTransaction", rawCreation(groupChainID, firstNonce+offset)))
		return text
	}
	for _, offset := range []uint64{3, 1, 2, 0} {
		if response := send(offset); !strings.Contains(response, `"result"`) {
			t.Fatal(response)
		}
	}
	slices.SortFunc(x.delivered, func(a, b wire.Transaction) int { return cmp.Compare(a.Nonce, b.Nonce) }) // by their markers
	for i := range 4 {
		if tx, _ := signedIn(&x.delivered[i]); tx.Nonce() != firstNonce+uint64(i) || x.delivered[i].From != alice {
			t.Errorf("transaction %d has nonce %d", i, tx.Nonce())
		}
	}
	for offset, expected := range map[uint64]string{3: "already known", 5000: "nonce too high"} {
		if response := send(offset); !strings.Contains(response, expected) {
			t.Error(response)
		}
	}
}

func TestNonceOutsideTheGroupsRangeIsRefused(t *testing.T) {
	_, x, port := servingPrivate(t)
	x.used = 1 << 24
	_, text := rpctest.Post(t, port.URL+groupPath, rpctest.Request(1, "eth_sendRawTransaction", rawCreation(groupChainID, firstNonce+x.used)))
	if !strings.Contains(text, "outside the group's range") || len(x.delivered) > 0 {
		t.Error(text, x.delivered)
	}
}

func TestGroupURLFollowsItsPartiesAndListedURLDoesNot(t *testing.T) {
	_, x, port := servingPrivate(t)
	x.movedTo = keys
	call := func(path, method, params string) string {
		_, text := rpctest.Post(t, port.URL+path, rpctest.Request(1, method, params))
		return text
	}
	if text := call(groupPath, "eth_chainId", "[]"); !strings.Contains(text, hexutil.EncodeBig(groupChainID)) {
		t.Error(text)
	}
	if text := call("/private/node2", "eth_sendRawTransaction", rawCreation(groupChainID, firstNonce)); !strings.Contains(text, groupPath) {
		t.Error(text)
	}
	call("/private/node2", "eth_sendTransaction", transaction(""))
	call(groupPath, "eth_sendTransaction", transaction(""))
	call(groupPath, "eth_sendRawTransaction", rawCreation(groupChainID, firstNonce))
	var got [][]string
	for _, delivered := range x.delivered {
		got = append(got, delivered.Parties)
	}
	if want := [][]string{keys[1:2], keys, keys}; !reflect.DeepEqual(got, want) || x.delivered[1].ChainID != groupChainID {
		t.Errorf("sent to %v, want %v", got, want)
	}
}
