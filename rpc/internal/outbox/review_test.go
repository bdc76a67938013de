package outbox

import (
	"errors"
	"testing"
	"time"
)

func TestVerdictFollowsFromTheAccountsNonces(t *testing.T) {
	now := time.Now()
	long, account := now.Add(-time.Hour), accountState{used: 2, pooled: 4, gap: 5, hasExpired: true}
	for name, c := range map[string]struct {
		entry
		missingRole error
		want        verdict
	}{
		"a used nonce":          {entry{record: record{Nonce: 1, Accepted: 1}}, nil, verdict{isNonceUsed: true, isSuspect: true}},
		"a copy's used nonce":   {entry{record: record{Nonce: 1}}, nil, verdict{isNonceUsed: true}},
		"a missing role":        {entry{record: record{Nonce: 3}}, errors.New("no role"), verdict{dropReason: "no role"}},
		"the next one":          {entry{record: record{Nonce: 2}}, nil, verdict{isInPool: true, isFirst: true}},
		"the next one for long": {entry{record: record{Nonce: 2}, firstAt: long}, nil, verdict{isInPool: true, isFirst: true, mustExamine: true}},
		"a later one":           {entry{record: record{Nonce: 3}, firstAt: long}, nil, verdict{isInPool: true}},
		"a lost one":            {entry{record: record{Nonce: 4}}, nil, verdict{isSuspect: true}},
		"one after a gap":       {entry{record: record{Nonce: 6}, checkedAt: now}, nil, verdict{isWaiting: true}},
		"an expired one":        {entry{record: record{Nonce: 6, WaitingSince: 1}}, nil, verdict{isWaiting: true, hasExpired: true, isSuspect: true}},
	} {
		if got := judge(&c.entry, account, c.missingRole, now); got != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
