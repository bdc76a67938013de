package privateapi

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

func TestContractsAreExtendedAsInGoQuorum(t *testing.T) {
	_, x, port := servingPrivate(t)
	open, ended := common.HexToAddress("0xe1"), common.HexToAddress("0xe2")
	x.extensions = []changes.Extension{
		{Address: open, Contract: contract, Party: keys[2], Recipient: public, Initiator: alice, Parties: keys},
		{Address: ended, Contract: contract, Party: keys[2], Parties: keys, HasEnded: true},
	}
	by := fmt.Sprintf(`{"from":"%v","gasPrice":"0x0","privateFor":["%s"]}`, alice, keys[2])
	sent := fmt.Sprintf(`"result":"%v"`, markerTx)
	for _, tc := range []struct {
		method, params, expected string
		to                       *common.Address
		data                     []byte
		parties                  []string
	}{
		{"extendContract", fmt.Sprintf(`["%v","%s","%v",%s]`, contract, keys[2], public, by), sent,
			nil, wire.ExtensionRequest(contract, keys[2], public), keys[2:]},
		{"approveExtension", fmt.Sprintf(`["%v",true,%s]`, open, by), sent, &open, statedb.ExtensionVote(true), keys},
		{"approveExtension", fmt.Sprintf(`["%v",false,%s]`, open, by), sent, &open, statedb.ExtensionVote(false), keys},
		{"cancelExtension", fmt.Sprintf(`["%v",%s]`, open, by), sent, &open, statedb.ExtensionCancel(), keys},
		{"getExtensionStatus", fmt.Sprintf(`["%v"]`, open), `"result":"ACTIVE"`, nil, nil, nil},
		{"getExtensionStatus", fmt.Sprintf(`["%v"]`, ended), `"result":"DONE"`, nil, nil, nil},
		{"getExtensionStatus", fmt.Sprintf(`["%v"]`, contract), "is no contract extension", nil, nil, nil},
		{"cancelExtension", fmt.Sprintf(`["%v",%s]`, contract, by), "is no contract extension", nil, nil, nil},
		{"extendContract", fmt.Sprintf(`["%v","x","%v",%s]`, contract, public, by), "is not the key of a transaction manager", nil, nil, nil},
		{"extendContract", fmt.Sprintf(`["%v","node3","%v",%s]`, public, public, by),
			`"extending a public contract!!! not allowed"`, nil, nil, nil},
		{"extendContract", fmt.Sprintf(`["%v","node3","%v",%s]`, alice, public, by),
			`"extending a non-existent private contract!!! not allowed"`, nil, nil, nil},
		{"activeExtensionContracts", `[]`, fmt.Sprintf(`"result":[{"contractExtended":"%s","initiator":"%s","managementContractAddress":"%s",`+
			`"recipient":"%s","recipientPtmKey":"%s"}]`, lower(contract), lower(alice), lower(open), lower(public), keys[2]), nil, nil, nil},
		{"generateExtensionApprovalUuid", fmt.Sprintf(`["%v","%v",%s]`, open, public, by), `"result":"` + lower(open), nil, nil, nil},
	} {
		x.delivered = nil
		if found := rpctest.Call(t, port, "quorumExtension_"+tc.method, tc.params); !strings.Contains(found, tc.expected) {
			t.Errorf("%s: %s", tc.method, found)
		}
		if tc.data == nil {
			if len(x.delivered) > 0 {
				t.Errorf("%s sends", tc.method)
			}
			continue
		}
		if len(x.delivered) != 1 || !bytes.Equal(x.delivered[0].Data, tc.data) || !slices.Equal(x.delivered[0].Parties, tc.parties) ||
			(tc.to == nil) != (x.delivered[0].To == nil) || tc.to != nil && *x.delivered[0].To != *tc.to {
			t.Errorf("%s: %+v", tc.method, x.delivered)
		}
	}
}

func TestContractsHaveTheMetadataOfGoQuorum(t *testing.T) {
	fake, x, port := servingPrivate(t)
	results := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_getTransactionByHash" {
			return `"result":{"input":"0x010203"}`
		}
		return results(method, params)
	}
	check := func(address common.Address, expected string) {
		t.Helper()
		if found := rpctest.Call(t, port, "eth_getContractPrivacyMetadata", fmt.Sprintf(`["%v"]`, address)); found != expected {
			t.Error(found)
		}
	}
	check(public, `"result":null`)
	check(contract, `"result":{"privacyFlag":3}`)
	x.creation = &markerTx
	check(contract, `"result":{"creationTxHash":"AQID","privacyFlag":3}`)
}

func lower(a common.Address) string { return strings.ToLower(a.Hex()) }
