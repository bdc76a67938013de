package private

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
)

// Nodes of different releases compare digests. If this one changes, all private contracts stop during an upgrade.
func TestDigestIsStable(t *testing.T) {
	contract := common.HexToAddress("0xc0")
	state := privateState{changes: map[string][]byte{}}
	state.setAccount(contract, account{Nonce: 1, Code: common.HexToHash("0xc0de"), Parties: partiesHash([]string{"A", "B"})})
	state.setSlot(contract, common.HexToHash("0x01"), common.HexToHash("0x02"))
	total := new(sum)
	for changed, value := range state.changes {
		_, part := contractOf([]byte(changed))
		total.replace(part, nil, value)
	}
	expected := common.HexToHash("0xb1787adc2d2abe419196de852fbadcbf025ccefabeea3ba38c0d47b5b03e3569")
	if digest := total.digest(contract); digest != expected {
		t.Error(digest)
	}
	for changed, value := range state.changes {
		_, part := contractOf([]byte(changed))
		total.replace(part, value, nil)
	}
	if *total != (sum{}) {
		t.Error("something is left of values that were removed")
	}
}
