package privateapi

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

var owner, _ = crypto.HexToECDSA(strings.Repeat("7", 64))

// signedWith returns a Homestead transaction as clients sign it, with `mark` added to v.
func signedWith(t *testing.T, mark int64, to *common.Address, data []byte) (string, *types.Transaction) {
	t.Helper()
	signed := types.MustSignNewTx(owner, types.HomesteadSigner{}, &types.LegacyTx{Nonce: 3, Gas: 4_300_000, To: to, Data: data})
	v, r, s := signed.RawSignatureValues()
	marked, err := types.NewTx(&types.LegacyTx{
		Nonce: 3, GasPrice: new(big.Int), Gas: 4_300_000, To: to, Data: data, V: new(big.Int).Add(v, big.NewInt(mark)), R: r, S: s,
	}).MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}
	return hexutil.Encode(marked), signed
}

// As web3js-quorum sends what it signed.
func TestSignedPrivateTransactions(t *testing.T) {
	fake, x, port := servingPrivate(t)
	raw, signed := signedWith(t, privateMark, nil, payloadHash(7))
	parties := fmt.Sprintf(`{"privateFor":["%s"]}`, keys[1])
	if response := rpctest.Call(t, port, "eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",%s]`, raw, parties)); !strings.Contains(response, "result") {
		t.Fatal(response)
	}
	if x.signed.Hash() != signed.Hash() {
		t.Error(x.signed)
	}
	ordinary, _ := signed.MarshalBinary()
	if got := fake.ParamsOf("eth_sendRawTransaction"); len(got) != 1 || got[0] != fmt.Sprintf(`["%v"]`, hexutil.Bytes(ordinary)) {
		t.Error(got)
	}

	withData, _ := signedWith(t, privateMark, nil, common.FromHex(secret))
	toContract, _ := signedWith(t, 0, &contract, nil)
	unprotected, _ := signedWith(t, 0, &public, nil)
	for _, tc := range []struct{ method, params, reason string }{
		{"eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",%s]`, withData, parties), "storeraw"},
		{"eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s"]`, raw), "set privateFor"},
		{"eth_sendRawPrivateTransaction", "[" + parties + "]", "nothing was sent"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s",%s]`, raw, parties), "nothing was sent"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s"]`, toContract), "replay-protected"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s"]`, unprotected), "replay-protected"},
	} {
		if response := rpctest.Call(t, port, tc.method, tc.params); !strings.Contains(response, tc.reason) {
			t.Errorf("%s: %s", tc.reason, response)
		}
	}
	if got := fake.ParamsOf("eth_sendRawTransaction"); len(got) != 1 {
		t.Error(got)
	}
}

// The steps of GoQuorum's clients that have the node sign: fill, sign, send.
func TestFilledTransactionsAreSignedAndSent(t *testing.T) {
	fake, x, port := servingPrivate(t)
	rpctest.Call(t, port, "eth_fillTransaction", transaction(`,"privateFor":["node2"]`))
	unsigned := fmt.Sprintf(`[{"from":"%v","input":"%v","privateFor":["%s"]}]`, alice, hexutil.Bytes(payloadHash(5)), keys[1])
	rpctest.Call(t, port, "eth_signTransaction", unsigned)
	if got := fake.ParamsOf("eth_signTransaction"); len(got) != 1 || strings.Contains(got[0], "privateFor") ||
		!strings.Contains(got[0], `"to":"0x000000000000000000000000000000000000007a"`) {
		t.Error(got)
	}
	for to, expected := range map[common.Address]string{wire.MarkerAddress: "result", public: "sign the transaction with the recipient"} {
		raw, _ := signedWith(t, 0, &to, payloadHash(5))
		response := rpctest.Call(t, port, "eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",{"privateFor":["%s"]}]`, raw, keys[1]))
		if !strings.Contains(response, expected) || x.signed != nil {
			t.Error(response)
		}
	}
}

func TestSigningDeliversAgainForOtherRecipients(t *testing.T) {
	_, x, port := servingPrivate(t)
	rpctest.Call(t, port, "eth_fillTransaction", transaction(privately))
	rpctest.Call(t, port, "eth_signTransaction", fmt.Sprintf(`[{"from":"%v","input":"%v","privateFor":["node2"]}]`, alice, hexutil.Bytes(payloadHash(5))))
	if len(x.delivered) != 2 || !slices.Equal(x.delivered[1].Parties, keys[1:2]) || !slices.Equal(x.delivered[1].Data, x.delivered[0].Data) {
		t.Error(x.delivered)
	}
}
