package main

import (
	"fmt"
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private"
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
	geth, x, server := servingPrivate(t)
	raw, signed := signedWith(t, privateV, nil, payloadHash(7))
	parties := fmt.Sprintf(`{"privateFor":["%s"]}`, keys[1])
	if answer := ask(t, server, "eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",%s]`, raw, parties)); !strings.Contains(answer, "result") {
		t.Fatal(answer)
	}
	if x.signed.Hash() != signed.Hash() {
		t.Error(x.signed)
	}
	ordinary, _ := signed.MarshalBinary()
	if got := geth.sentTo("eth_sendRawTransaction"); len(got) != 1 || got[0] != fmt.Sprintf(`["%v"]`, hexutil.Bytes(ordinary)) {
		t.Error(got)
	}

	withData, _ := signedWith(t, privateV, nil, common.FromHex(secret))
	toContract, _ := signedWith(t, 0, &contract, nil)
	unprotected, _ := signedWith(t, 0, &public, nil)
	for _, each := range []struct{ method, params, reason string }{
		{"eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",%s]`, withData, parties), "storeraw"},
		{"eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s"]`, raw), "needs privateFor"},
		{"eth_sendRawPrivateTransaction", "[" + parties + "]", "nothing was sent"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s",%s]`, raw, parties), "nothing was sent"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s"]`, toContract), "replay-protected"},
		{"eth_sendRawTransaction", fmt.Sprintf(`["%s"]`, unprotected), "replay-protected"},
	} {
		if answer := ask(t, server, each.method, each.params); !strings.Contains(answer, each.reason) {
			t.Errorf("%s: %s", each.reason, answer)
		}
	}
	if got := geth.sentTo("eth_sendRawTransaction"); len(got) != 1 {
		t.Error(got)
	}
}

// The steps of GoQuorum's clients that have the node sign: fill, sign, send.
func TestFilledTransactionsAreSignedAndSent(t *testing.T) {
	geth, x, server := servingPrivate(t)
	ask(t, server, "eth_fillTransaction", transaction(privately))
	unsigned := fmt.Sprintf(`[{"from":"%v","input":"%v","privateFor":["%s"]}]`, alice, hexutil.Bytes(payloadHash(5)), keys[1])
	ask(t, server, "eth_signTransaction", unsigned)
	if got := geth.sentTo("eth_signTransaction"); len(got) != 1 || strings.Contains(got[0], "privateFor") ||
		!strings.Contains(got[0], `"to":"0x000000000000000000000000000000000000007a"`) {
		t.Error(got)
	}
	for to, expected := range map[common.Address]string{private.MarkerAddress: "result", public: "sign the transaction with the recipient"} {
		raw, _ := signedWith(t, 0, &to, payloadHash(5))
		answer := ask(t, server, "eth_sendRawPrivateTransaction", fmt.Sprintf(`["%s",{"privateFor":["%s"]}]`, raw, keys[1]))
		if !strings.Contains(answer, expected) || x.signed != nil {
			t.Error(answer)
		}
	}
}
