package statedb

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
)

func TestWhichRunsOfABlockAgree(t *testing.T) {
	type results = []ServedResult
	bond, cash := common.Address{1}, common.Address{2}
	paid, failed, next := ServedResult{Result: Fingerprint{1}}, ServedResult{Result: Fingerprint{2}}, ServedResult{Index: 1}
	complete, paused := ServedGroup{Results: results{paid}}, ServedGroup{Results: results{paid}, IsOpen: true}
	awaitingBond := ServedGroup{Results: results{paid}, IsOpen: true, OnlyFor: []common.Address{bond}}
	for name, row := range map[string]struct {
		served ServedGroup
		now    results
		want   bool
	}{
		"the same receipt":                  {complete, results{paid}, true},
		"another receipt":                   {complete, results{failed}, false},
		"a receipt is gone":                 {complete, nil, false},
		"a further receipt":                 {complete, results{paid, next}, false},
		"a further receipt after a pause":   {paused, results{paid, next}, true},
		"another receipt after a pause":     {paused, results{failed, next}, false},
		"the awaited contract arrives":      {awaitingBond, results{paid, {Index: ServedArrival, Contract: bond}}, true},
		"another contract arrives":          {awaitingBond, results{paid, {Index: ServedArrival, Contract: cash}}, false},
		"a receipt comes with the handover": {awaitingBond, results{paid, next}, false},
	} {
		if now := (ServedGroup{Results: row.now}); row.served.AgreesWith(now) != row.want || now.AgreesWith(row.served) != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}
