package statedb

import (
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
)

func TestWhichDecisionsCountOnTheBanksNode(t *testing.T) {
	type records []*wire.Decided
	byAll := func(block uint64, kind uint8, number uint64) *wire.Decided {
		return record(block, wire.Decision{Kind: kind, Number: number}, allThree...)
	}
	retirement := record(5, wire.Decision{Kind: wire.Retirement}, "bank", "bank2")
	retirement.Own, retirement.Motion.Parties, retirement.Content().Flags = retirement.Signers, retirement.Signers, []byte{wire.FlagAbsent, 0}
	withoutBank := record(10, wire.Decision{Kind: wire.ApplyVote}, "insurer", "port")
	withoutBank.Content().Flags = []byte{wire.FlagAbsent | wire.FlagAfter, wire.FlagBefore | wire.FlagAfter, wire.FlagBefore | wire.FlagAfter}
	secretGivenUp := records{opening(), narrow(20, "port", 10, 10, "bank", "insurer")}
	for name, row := range map[string]struct {
		before records
		next   *wire.Decided
		want   bool
	}{
		"an opening by all":                   {nil, opening(), true},
		"an opening without the bank":         {nil, record(2, wire.Decision{Kind: wire.OpenNew}, "insurer", "port"), false},
		"an opening without the port":         {nil, record(2, wire.Decision{Kind: wire.OpenNew}, "bank", "insurer"), false},
		"an opening that was kept too long":   {nil, publishedIn(1002, opening()), false},
		"an opening for a second time":        {records{opening()}, publishedIn(3, opening()), false},
		"an opening by a retired key":         {records{retirement}, publishedIn(6, opening()), false},
		"a new secret":                        {secretGivenUp, byAll(21, wire.OpenAgain, 1), true},
		"a new secret from before the vote":   {secretGivenUp, publishedIn(21, byAll(19, wire.OpenAgain, 1)), false},
		"a checkpoint of an old group":        {records{byAll(2, wire.OpenAgain, 0)}, byAll(10, wire.Checkpoint, 0), true},
		"a checkpoint of a final group":       {records{opening()}, byAll(10, wire.Checkpoint, 0), false},
		"a change by all":                     {nil, byAll(10, wire.ApplyVote, 0), true},
		"a change for a second time":          {records{byAll(10, wire.ApplyVote, 0)}, byAll(11, wire.ApplyVote, 0), false},
		"a change that adds the bank unasked": {nil, withoutBank, false},
		"a handover":                          {records{byAll(10, wire.ApplyVote, 0)}, byAll(11, wire.HandedOver, 0), true},
		"a handover without its change":       {nil, byAll(11, wire.HandedOver, 0), false},
		"a vote in an unknown group":          {nil, narrow(20, "port", 10, 10), false},
	} {
		if _, counts := registryAfter(row.before...).WouldCount(row.next); counts != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}
