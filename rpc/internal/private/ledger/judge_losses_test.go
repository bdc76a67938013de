package ledger

import (
	"testing"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

func TestWhichBlocksOfAnAddressARestoreHasLost(t *testing.T) {
	loss := statedb.KeyLoss{First: 100, Kept: []string{"first"}, Lost: []string{"second"}}
	restored, renewed := gap{loss, noEnd, noEnd}, gap{loss, 199, 300}
	with := func(key string) []string { return []string{"insurer", key} }
	for name, row := range map[string]struct {
		gap
		own            ownCopy
		returned, want uint64
	}{
		"an empty address, without a new key":    {restored, ownCopy{}, 0, noEnd},
		"an old contract, without a new key":     {restored, ownCopy{parties: with("first")}, 0, noEnd},
		"an empty address":                       {renewed, ownCopy{}, 0, 199},
		"a contract of the first key":            {renewed, ownCopy{parties: with("first")}, 0, 199},
		"a contract that the lost key has":       {renewed, ownCopy{parties: with("second"), hasLeft: true}, 0, noEnd},
		"a contract that was left to others":     {renewed, ownCopy{parties: with("port"), hasLeft: true}, 0, 199},
		"a contract that has come back":          {renewed, ownCopy{parties: with("third")}, 210, 210},
		"an offer after the last return":         {renewed, ownCopy{parties: with("third")}, 400, 300},
		"a contract that began with the new key": {renewed, ownCopy{parties: with("third")}, 0, 0},
	} {
		last := row.lastOf(row.own, row.returned)
		if last != row.want {
			t.Errorf("%s: want %d, got %d", name, row.want, last)
		}
		for _, first := range []uint64{0, 199, 200, 210, 211, 1000} {
			isLost := row.want != 0 && first <= row.want
			if err := row.judge(first, last); isLost && ReasonOf(err) != ReasonNoHistory || !isLost && err != nil {
				t.Errorf("%s, from block %d: got %v", name, first, err)
			}
		}
	}
}
