package statedb

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
)

// The groups of the bank's node, by their other parties.
var withInsurer, withPort = common.Hash{1}, common.Hash{2}

const lastBlock = 100

var notFinal standing

func newGroup(signed, opened uint64) standing {
	return standing{SignedAt: signed, OpenedAt: opened, FinalAt: opened}
}

// checkpointed returns a group from an earlier release, whose checkpoint for a block is in the next one.
func checkpointed(cutoff uint64) standing {
	return standing{SignedAt: cutoff - 2, OpenedAt: cutoff - 1, Cutoff: cutoff, FinalAt: cutoff + 1}
}

func since(block uint64, group common.Hash, s standing) claim {
	return claim{Tenure{Group: group, After: block, Until: lastBlock, IsOpen: true}, s}
}

func (c claim) until(block uint64) claim { c.Until, c.IsOpen = block, false; return c }
func (c claim) leftBehind() claim        { c.isLeftBehind = true; return c }

func TestWhoOwnsAChainID(t *testing.T) {
	early, later := newGroup(1, 2), newGroup(3, 4)
	for _, row := range []struct {
		name          string
		insurer, port claim // a founder's begins with block 0
		holders, lost string
		history       string
	}{
		{"an honest move",
			since(0, withInsurer, early).until(20), since(20, withPort, later), "port", "", "port 20-100, insurer 0-20"},
		{"a forged change loses to a final group",
			since(0, withInsurer, checkpointed(20)), since(5, withPort, notFinal), "insurer", "port", "insurer 0-100"},
		{"a later checkpoint does not help the forgery",
			since(0, withInsurer, checkpointed(20)), since(5, withPort, checkpointed(60)), "insurer", "port", "insurer 0-100"},
		{"the forgery stays lost when the id has moved on",
			since(0, withInsurer, early).until(30), since(5, withPort, notFinal), "", "port", "insurer 0-30"},
		{"a checkpoint counts from its own block",
			since(0, withInsurer, checkpointed(lastBlock)), since(5, withPort, notFinal), "insurer", "port", "insurer 0-100"},
		{"neither group is final",
			since(0, withInsurer, notFinal), since(5, withPort, notFinal), "port insurer", "", "port 5-100, insurer 0-100"},
		{"a change with tags beats an id from before a checkpoint",
			since(0, withInsurer, checkpointed(20)), since(10, withPort, early), "port", "insurer", "port 10-100, insurer 0-100"},
		{"a new group ends an earlier claim",
			since(0, withInsurer, newGroup(29, 30)), since(10, withPort, early), "insurer", "", "insurer 30-100, port 10-30"},
		{"a claim that has ended before the opening keeps its end",
			since(0, withInsurer, newGroup(29, 30)), since(10, withPort, early).until(15), "insurer", "", "insurer 30-100, port 10-15"},
		{"an opening that was kept back ends no claim",
			since(0, withInsurer, newGroup(8, 30)), since(10, withPort, early), "port", "insurer", "port 10-100, insurer 0-100"},
		{"an id that is left behind late stays with those who have it",
			since(10, withInsurer, later), since(20, withPort, early).leftBehind(), "insurer", "port", "insurer 10-100"},
		{"of two approved claims, the older group's comes first",
			since(10, withInsurer, early), since(20, withPort, later), "insurer port", "", "port 20-100, insurer 10-100"},
	} {
		t.Run(row.name, func(t *testing.T) {
			all := claimsFrom([]claim{row.port, row.insurer}, nil)
			if row.insurer.After == 0 {
				all = claimsFrom([]claim{row.port}, []claim{row.insurer})
			}
			names := map[common.Hash]string{withInsurer: "insurer", withPort: "port"}
			var holders, lost, history []string
			for _, group := range all.holders() {
				holders = append(holders, names[group])
			}
			for group, name := range names {
				if all.hasLost(group) {
					lost = append(lost, name)
				}
			}
			for _, each := range all.history(NoGroup) {
				history = append(history, fmt.Sprintf("%s %d-%d", names[each.Group], each.After, each.Until))
			}
			got := [...]string{strings.Join(holders, " "), strings.Join(lost, " "), strings.Join(history, ", ")}
			if want := [...]string{row.holders, row.lost, row.history}; got != want {
				t.Errorf("want %q, got %q", want, got)
			}
			if len(all.history(withPort)) != 2 {
				t.Error("a group's own tenure is missing from its history")
			}
		})
	}
}

func TestOnlyALaterChangeWithTagsShowsThatAChainIDHasPassedOn(t *testing.T) {
	for name, row := range map[string]struct {
		other claim
		want  bool
	}{
		"later":       {since(30, withPort, newGroup(3, 4)), true},
		"earlier":     {since(5, withPort, newGroup(3, 4)), false},
		"forged":      {since(30, withPort, notFinal), false},
		"left behind": {since(30, withPort, newGroup(3, 4)).leftBehind(), false},
	} {
		all := claimsFrom([]claim{since(10, withInsurer, newGroup(1, 2)), row.other}, nil)
		if all.hasPassedOn(withInsurer) != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}

func TestWhichTenureAWaitingChangeInBlock20MayEnd(t *testing.T) {
	for name, row := range map[string]struct {
		present claim
		want    bool
	}{
		"opened before":                       {since(0, withInsurer, newGroup(18, 19)), false},
		"signed before, and opened after":     {since(0, withInsurer, newGroup(18, 25)), true},
		"signed with the change in sight":     {since(0, withInsurer, newGroup(20, 25)), false},
		"has another id since its opening":    {since(30, withInsurer, newGroup(18, 25)), false},
		"checkpoint before":                   {since(0, withInsurer, checkpointed(18)), false},
		"checkpoint after":                    {since(0, withInsurer, checkpointed(24)), true},
		"has another id since its checkpoint": {since(30, withInsurer, checkpointed(24)), false},
		"left behind before":                  {since(19, withInsurer, newGroup(1, 2)).leftBehind(), false},
		"left behind in the same block":       {since(20, withInsurer, newGroup(1, 2)).leftBehind(), true},
		"not final":                           {since(0, withInsurer, notFinal), false},
	} {
		if row.present.mayLoseTo(20, row.present.After == 0) != row.want {
			t.Errorf("%s: want %v", name, row.want)
		}
	}
}
