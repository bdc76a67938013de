package ledger

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// These tables are about the bank's node.
var (
	withInsurer, withPort, portAlone = []string{"bank", "insurer"}, []string{"bank", "port"}, []string{"port"}
	bond                             = common.Address{1}
)

// paused returns the hold of a group that lacks the payload of a block's second transaction.
func paused(parties []string, block uint64) Holds {
	group := wire.PartiesHash(parties)
	step := statedb.Waiting{At: wire.PositionOf(block, 1), Groups: []common.Hash{group}, Transaction: common.Hash{1}}
	return Holds{group: {Waiting: step, Parties: parties}}
}

// change returns a change of parties that waits. Without contracts it lacks its text.
func change(block uint64, before, after []string, contracts ...common.Address) waitingChanges {
	return waitingChanges{{Waiting: statedb.Waiting{At: wire.PositionOf(block, wire.FirstChangeStep), Before: before, After: after, Contracts: contracts}}}
}

// notice returns the bank's accepted removal from the bond.
func notice(block uint64, author string) waitingChanges {
	accepted := change(block, []string{"bank", author}, []string{author}, bond)
	accepted[0].Authors = []string{author}
	return accepted
}

const never = 0

// wantHiddenFrom checks that exactly the blocks from a first one on are hidden, each by a step that has come by then.
func wantHiddenFrom(t *testing.T, name string, first uint64, hiding func(block uint64) (FirstWait, bool)) {
	t.Helper()
	for block := range uint64(40) {
		if h, isHidden := hiding(block); isHidden != (first != never && block >= first) || isHidden && !h.Covers(block) {
			t.Errorf("%s: block %d is hidden: %v, by a step in block %d", name, block, isHidden, h.At.Block())
			return
		}
	}
}

func TestFromWhichBlockAnAddressIsHidden(t *testing.T) {
	empty, final := ownCopy{address: bond}, ownCopy{address: bond, parties: withInsurer, isFinal: true}
	notFinal, left := ownCopy{address: bond, parties: withInsurer}, ownCopy{address: bond, parties: withInsurer, hasLeft: true}
	offer, lostText := waits{changing: change(20, portAlone, withPort, bond)}, waits{paused(withPort, 20), change(20, portAlone, withPort)}
	ownPaused, otherPaused := waits{holds: paused(withInsurer, 10)}, waits{holds: paused(withPort, 10)}
	for name, row := range map[string]struct {
		waits
		own            ownCopy
		isInCheckpoint bool // of the paused group
		want           uint64
	}{
		"nothing waits":                             {waits{}, empty, false, never},
		"its group is paused":                       {ownPaused, final, false, 10},
		"its old group is paused":                   {ownPaused, notFinal, false, 10},
		"the bank has left it to a paused group":    {ownPaused, left, false, never},
		"another group is paused":                   {otherPaused, final, false, never},
		"another group is paused beside an old one": {otherPaused, notFinal, false, never},
		"a missing payload may create it":           {otherPaused, empty, false, 10},
		"a checkpoint may replace it":               {otherPaused, notFinal, true, 10},
		"no checkpoint replaces a final copy":       {otherPaused, final, true, never},
		"it is offered":                             {offer, empty, false, 20},
		"another address is offered":                {offer, ownCopy{}, false, never},
		"an offer may replace it":                   {offer, notFinal, false, 20},
		"no outsider's offer replaces a final copy": {offer, final, false, never},
		"its own parties change":                    {waits{changing: change(20, withInsurer, withPort, bond)}, final, false, 20},
		"a missing text may name it":                {lostText, notFinal, false, 20},
		"no missing text names a final copy":        {lostText, final, false, never},
		"a party's notice names it":                 {waits{changing: notice(20, "insurer")}, final, false, 20},
		"an outsider's notice names it":             {waits{changing: notice(20, "port")}, notFinal, false, never},
	} {
		wantHiddenFrom(t, name, row.want, func(block uint64) (FirstWait, bool) {
			return row.hidingAddress(row.own, block, func(common.Hash, FirstWait) bool { return row.isInCheckpoint })
		})
	}
}

func TestWhichResultsOfBlock10AreHidden(t *testing.T) {
	group, holds := wire.PartiesHash(withPort), paused(withPort, 10)
	earlier, missing, other, public := common.Hash{0}, common.Hash{1}, common.Hash{2}, common.Hash{3}
	complete := blockResults{receipts: map[common.Hash]*wire.Receipt{earlier: {Group: group}, other: {Group: wire.PartiesHash(withInsurer), Index: 2}}}
	lacking := blockResults{complete.receipts, []statedb.Waiting{holds[group].Waiting}}
	changing := blockResults{complete.receipts, []statedb.Waiting{change(10, portAlone, withPort, bond)[0].Waiting}}
	arrived := blockResults{receipts: map[common.Hash]*wire.Receipt{missing: {Group: group, Index: 1}}}
	lostCheckpoint := func(block uint64) Holds {
		return Holds{group: {Waiting: statedb.Waiting{At: wire.PositionOf(block, wire.LastStep), HoldsPast: true}}}
	}
	for name, row := range map[string]struct {
		holds Holds
		found blockResults
		tx    *common.Hash
		want  bool
	}{
		"the missing transaction":              {holds, lacking, &missing, true},
		"the whole block":                      {holds, lacking, nil, true},
		"an earlier one of its group":          {holds, lacking, &earlier, false},
		"a later one of another group":         {holds, lacking, &other, false},
		"a public one":                         {holds, lacking, &public, false},
		"a late result before the guard":       {holds, arrived, &missing, true},
		"a block in which only a change waits": {nil, changing, nil, false},
		"a marker that a checkpoint may list":  {lostCheckpoint(10), complete, &public, true},
		"a final receipt before a checkpoint":  {lostCheckpoint(10), complete, &other, false},
		"a marker after a checkpoint":          {lostCheckpoint(9), complete, &public, false},
	} {
		if _, isHidden := (waits{holds: row.holds}).hidingResults(row.found, 10, row.tx, row.tx == &other); isHidden != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}

// The chain id has moved from the group with the port to that with the insurer in block 20.
func TestFromWhichBlockThePastOfAChainIDIsHidden(t *testing.T) {
	tenures := []statedb.Tenure{{Group: wire.PartiesHash(withInsurer), After: 20, Until: 40, IsOpen: true}, {Group: wire.PartiesHash(withPort), Until: 20}}
	withBroker := []string{"bank", "broker"}
	for name, row := range map[string]struct {
		waits
		movesID bool // the change does
		want    uint64
	}{
		"the former group is paused before the move": {waits{holds: paused(withPort, 10)}, false, 10},
		"the former group is paused after the move":  {waits{holds: paused(withPort, 25)}, false, never},
		"another group is paused":                    {waits{holds: paused(withBroker, 10)}, false, never},
		"an earlier move waits":                      {waits{changing: change(15, withBroker, withPort, bond)}, true, 15},
		"that move's group is paused":                {waits{paused(withBroker, 10), change(15, withBroker, withPort, bond)}, true, 10},
		"a change of another id waits":               {waits{changing: change(15, withBroker, withPort, bond)}, false, never},
		"a later claim waits":                        {waits{changing: change(25, portAlone, withPort, bond)}, true, never},
		"a notice of the former group waits":         {waits{changing: notice(15, "port")}, true, 15},
		"an outsider's notice names the id":          {waits{changing: notice(15, "broker")}, true, never},
	} {
		wantHiddenFrom(t, name, row.want, func(block uint64) (FirstWait, bool) {
			return row.hidingPast(tenures, block, func(statedb.Waiting) bool { return row.movesID })
		})
	}
}
