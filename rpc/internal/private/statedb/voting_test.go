package statedb

import (
	"fmt"
	"strings"
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
)

var allThree = []string{"bank", "insurer", "port"}

// record returns a decision of the three parties in a block, as the bank's node reads it. It was signed after the block before.
func record(block uint64, content wire.Decision, signers ...string) *wire.Decided {
	content.Block, content.Flags = block-1, make([]byte, len(allThree))
	content.SetAnchor(wire.Anchor{1})
	return &wire.Decided{Motion: wire.Motion{Decision: content, Parties: allThree}, Signers: signers, Own: []string{"bank"}, At: wire.PositionOf(block, 0)}
}

// registryAfter counts those of some records that are admitted.
func registryAfter(records ...*wire.Decided) *Registry {
	r := new(Registry)
	r.reset()
	for _, d := range records {
		if _, counts := r.WouldCount(d); counts {
			r.Add(d)
		}
	}
	return r
}

func opening() *wire.Decided { return record(2, wire.Decision{Kind: wire.OpenNew}, allThree...) }

// narrow returns a party's vote in a block, on the transactions from one block to another.
func narrow(block uint64, party string, first, last uint64, absent ...string) *wire.Decided {
	span := wire.Span{First: wire.PositionOf(first, 0), Last: wire.PositionOf(last, 0)}
	d := record(block, wire.Decision{Kind: wire.VoidVote, Number: block, Span: span}, party)
	d.Motion.SetFlag(wire.FlagAbsent, absent)
	return d
}

// wide is like narrow, for a wide vote without the port.
func wide(block uint64, party string, first, last uint64) *wire.Decided {
	d := narrow(block, party, first, last)
	d.Motion.SetFlag(wire.FlagAbsent|wire.FlagExpelled, []string{"port"})
	return d
}

func withdrawal(block uint64, party string) *wire.Decided { return narrow(block, party, 0, 0) }

// publishedIn returns a copy of a record in a later block.
func publishedIn(block uint64, d *wire.Decided) *wire.Decided {
	moved := *d
	moved.At = wire.PositionOf(block, 0)
	return &moved
}

// blocksWhere lists the blocks up to 30 in which a step meets a condition, as in "10-14 21-25".
func blocksWhere(step int, isSo func(wire.Position) bool) string {
	var runs []string
	for block := uint64(1); block <= 30; block++ {
		first := block
		for block <= 30 && isSo(wire.PositionOf(block, step)) {
			block++
		}
		if block > first {
			runs = append(runs, fmt.Sprintf("%d-%d", first, block-1))
		}
	}
	return strings.Join(runs, " ")
}

func TestWhatVotesVoidOnTheBanksNode(t *testing.T) {
	type votes []*wire.Decided
	type outcome struct {
		void, voidChanges, waiting string
		secretEnds                 uint64
	}
	bank, insurer, port := narrow(20, "bank", 10, 12), narrow(22, "insurer", 10, 12), narrow(24, "port", 10, 12)
	ended, open := outcome{void: "10-12", voidChanges: "10-11"}, outcome{waiting: "10-12"}
	for _, row := range []struct {
		name  string
		votes votes
		want  outcome
	}{
		{"all approve", votes{bank, insurer, port}, ended},
		{"one is silent", votes{bank, insurer}, open},
		{"one names other steps", votes{bank, insurer, narrow(24, "port", 10, 11)}, open},
		{"they differ on who is asked", votes{bank, narrow(22, "insurer", 10, 12, "port")}, open},
		{"a withdrawal comes first", votes{bank, insurer, withdrawal(23, "bank"), port}, outcome{}},
		{"a withdrawal comes too late", votes{bank, insurer, port, withdrawal(25, "bank")}, ended},
		{"a withdrawn vote is published again", votes{bank, withdrawal(21, "bank"), insurer, port, publishedIn(25, bank)}, outcome{}},
		{"a vote names a future block", votes{narrow(20, "bank", 10, 20)}, outcome{}},
		{"the port is not asked",
			votes{narrow(20, "bank", 10, 12, "port"), narrow(22, "insurer", 10, 12, "port")}, outcome{"10-12", "10-11", "", 22}},
		{"the bank is not asked",
			votes{narrow(20, "port", 10, 12, "bank"), narrow(22, "insurer", 10, 12, "bank")}, outcome{secretEnds: 22}},
		{"the bank joins later",
			votes{narrow(20, "port", 10, 12, "bank"), narrow(22, "insurer", 10, 12, "bank"), narrow(28, "bank", 10, 12)}, outcome{"10-12", "10-11", "", 22}},
		{"a cheat's lone vote does not end the bank's",
			votes{narrow(19, "port", 10, 12, "bank", "insurer"), bank}, outcome{waiting: "10-12", secretEnds: 19}},
		{"an open wide vote keeps all later transactions waiting", votes{wide(21, "bank", 10, 14)}, outcome{waiting: "10-30"}},
		{"a wide vote voids what its first voter has lacked or not seen",
			votes{wide(21, "bank", 10, 14), wide(25, "insurer", 10, 22)}, outcome{void: "10-14 21-25", secretEnds: 25}},
		{"the first voter is another party",
			votes{wide(21, "insurer", 10, 12), wide(25, "bank", 10, 22)}, outcome{void: "10-12 21-25", secretEnds: 25}},
		{"of two votes after one block, the longer counts",
			votes{wide(21, "bank", 10, 14), publishedIn(22, wide(21, "insurer", 10, 16))}, outcome{void: "10-16 21-22", secretEnds: 22}},
		{"the absent party has no say",
			votes{wide(12, "port", 10, 10), wide(21, "bank", 10, 14), wide(25, "insurer", 10, 14)}, outcome{void: "10-14 21-25", secretEnds: 25}},
	} {
		t.Run(row.name, func(t *testing.T) {
			r, group := registryAfter(append(votes{opening()}, row.votes...)...), wire.PartiesHash(allThree)
			b := r.Ballot(group, []string{"bank"})
			waits := func(at wire.Position) bool { return b.HasVoted(at) || b.MayVoid(at) }
			got := outcome{blocksWhere(0, b.IsVoid), blocksWhere(wire.FirstChangeStep, b.IsVoid), blocksWhere(0, waits), r.Standing(group).Key.Closed}
			if got != row.want {
				t.Errorf("want %+v, got %+v", row.want, got)
			}
		})
	}
}
