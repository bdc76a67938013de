package changes

import (
	"testing"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

func TestWhichStepsANarrowVoteMayCover(t *testing.T) {
	parties, at := []string{"bank", "insurer"}, wire.PositionOf(20, 0)
	identity := &tm.Identity{Members: []tm.Member{{Key: "port", IsMember: true}, {Key: "denied"}}}
	for name, row := range map[string]struct {
		cause     string
		before    []string // of a change that gives the parties a contract
		isJoining bool     // the others have ended a vote that covers the step
		want      bool
	}{
		"a missing payload":                               {statedb.CausePayload, nil, false, true},
		"a step that waits for an earlier one":            {statedb.CauseGroup, nil, false, false},
		"the same in the others' vote":                    {statedb.CauseGroup, nil, true, true},
		"a step that waits for a notice":                  {statedb.CauseNotice, nil, false, false},
		"a handover among the parties":                    {statedb.CauseState, []string{"insurer"}, false, true},
		"a handover by a member that leaves":              {statedb.CauseState, []string{"port"}, false, false},
		"a handover by a denied party":                    {statedb.CauseState, []string{"denied"}, false, true},
		"a change of further parties in the others' vote": {statedb.CauseGroup, []string{"port"}, true, false},
	} {
		var through wire.Position
		if row.isJoining {
			through = at
		}
		if mayVoid(statedb.Waiting{At: at, Cause: row.cause, Before: row.before}, parties, through, identity) != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}
