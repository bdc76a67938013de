package statedb

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Nodes of different releases compare digests. If this one changes, all private contracts stop during an upgrade.
func TestDigestIsStable(t *testing.T) {
	contract := common.HexToAddress("0xc0")
	state := State{changes: map[string][]byte{}}
	state.SetAccount(contract, Account{Nonce: 1, Code: common.HexToHash("0xc0de"), Parties: wire.PartiesHash([]string{"A", "B"})})
	state.SetSlot(contract, common.HexToHash("0x01"), common.HexToHash("0x02"))
	total := new(Sum)
	for changed, value := range state.changes {
		_, part := contractOf([]byte(changed))
		total.Replace(part, nil, value)
	}
	expected := common.HexToHash("0xb1787adc2d2abe419196de852fbadcbf025ccefabeea3ba38c0d47b5b03e3569")
	if digest := total.Digest(contract); digest != expected {
		t.Error(digest)
	}
	for changed, value := range state.changes {
		_, part := contractOf([]byte(changed))
		total.Replace(part, value, nil)
	}
	if *total != (Sum{}) {
		t.Error("something is left of values that were removed")
	}
}
