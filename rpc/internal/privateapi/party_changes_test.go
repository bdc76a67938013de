package privateapi

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/rpctest"
)

// fakeParties is the part of fakeExecutor that lists and changes parties.
type fakeParties struct {
	fakeNode // for the methods that no test calls
	changes  []changes.PartyChange
	planned  wire.ChangeRequest
	open     *common.Address
}

func (x *fakeParties) KeyOf(_ context.Context, party string) (string, error) {
	if party == "node2" {
		return keys[1], nil
	}
	return party, nil
}

func (x *fakeParties) PartyChanges() ([]changes.PartyChange, error) { return x.changes, nil }

func (x *fakeParties) PlanChange(_ context.Context, request wire.ChangeRequest) (*changes.Plan, error) {
	x.planned = request
	return &changes.Plan{Data: []byte{0xef}, Open: x.open}, nil
}

func (x *fakeParties) Warnings(context.Context, common.Address) ([]changes.Warning, error) {
	return nil, nil
}

func TestProposalIsSentOnlyWhenNeeded(t *testing.T) {
	fake, x, port := servingPrivate(t)
	results := fake.Results
	fake.Results = func(method, params string) string {
		if method == "eth_getTransactionByHash" {
			return fmt.Sprintf(`"result":{"from":"%v","nonce":"0x7"}`, alice)
		}
		return results(method, params)
	}
	propose := func(fields, want string, sends int) {
		t.Helper()
		x.delivered = nil
		got := rpctest.Call(t, port, "quorumkit_proposePartyChange", fmt.Sprintf(`[{"contracts":["%v"],"from":"%v",%s}]`, contract, alice, fields))
		if !strings.Contains(got, want) || len(x.delivered) != sends {
			t.Errorf("%s: got %s after %d sends, want %s", fields, got, len(x.delivered), want)
		}
	}
	propose(`"add":["node2"]`, fmt.Sprintf(`{"address":"%s","transaction":"%v"`, lower(crypto.CreateAddress(alice, 7)), markerTx), 1)
	if !slices.Equal(x.planned.Add, keys[1:2]) {
		t.Error("the name was not resolved:", x.planned.Add)
	}
	propose(`"add":["node2"],"dryRun":true`, `{"address":null,"transaction":null`, 0)
	propose(`"add":["node2"],"dry_run":true`, "unknown field", 0)
	propose(`"replace":{"node2":""}`, "neither a node's name nor the key", 0)
	x.open = &public
	propose(`"remove":["node2"]`, fmt.Sprintf(`{"address":"%s","transaction":null`, lower(public)), 0)
}

func TestRepeatedVoteSendsNothing(t *testing.T) {
	_, x, port := servingPrivate(t)
	for _, tc := range []struct {
		change     changes.PartyChange
		vote, want string
	}{
		{changes.PartyChange{State: ledger.ChangeOpen}, "true", markerTx.Hex()},
		{changes.PartyChange{State: ledger.ChangeOpen, HasApproved: true}, "false", markerTx.Hex()},
		{changes.PartyChange{State: ledger.ChangeOpen, HasApproved: true}, "true", `"result":null`},
		{changes.PartyChange{State: ledger.ChangeDeclined}, "false", `"result":null`},
		{changes.PartyChange{State: ledger.ChangeDeclined, HasApproved: true}, "true", "it is declined"},
		{changes.PartyChange{State: ledger.ChangeOpen}, "null", "true to approve"},
	} {
		tc.change.Address = contract
		x.delivered, x.changes = nil, []changes.PartyChange{tc.change}
		got := rpctest.Call(t, port, "quorumkit_votePartyChange", fmt.Sprintf(`["%v",%s,{"from":"%v"}]`, contract, tc.vote, alice))
		sent := len(x.delivered) == 1 && bytes.Equal(x.delivered[0].Data, statedb.ExtensionVote(tc.vote == "true"))
		if !strings.Contains(got, tc.want) || sent != (tc.want == markerTx.Hex()) {
			t.Errorf("%+v: got %s, and sent %v", tc, got, x.delivered)
		}
	}
}

func TestOnlyAPartyApprovesAnAdditionByItself(t *testing.T) {
	for _, wasParty := range []bool{false, true} {
		change := changes.PartyChange{State: ledger.ChangeOpen, WasParty: wasParty}
		change.Add = keys[:1]
		if needsNoOperator(change) != wasParty {
			t.Error("a party before the change:", wasParty)
		}
	}
}
