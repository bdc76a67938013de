package ledger

import (
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// UntaggedQuiet is the time for which a node has sent only tagged payloads to a group before it signs the checkpoint. Markers
// without tags that are still on their way would fail.
var UntaggedQuiet = 10 * time.Second

// NotFinal returns the parties of this node's groups that have contracts, and whose results can still change.
func (l *Ledger) NotFinal() (all [][]string) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	for group, size := range l.Sizes {
		if size > 0 && !l.Registry.Standing(group).IsFinal() {
			all = append(all, l.Groups[group])
		}
	}
	return all
}

// WiderNotFinal returns those of NotFinal that have these parties and more.
func (l *Ledger) WiderNotFinal(parties []string) [][]string {
	return slices.DeleteFunc(l.NotFinal(), func(wider []string) bool { return len(wider) <= len(parties) || !wire.IsSubset(parties, wider) })
}

// MayReadOthers reports whether one of a group's contracts can call another contract.
func (l *Ledger) MayReadOthers(parties []string) bool {
	group := wire.PartiesHash(parties)
	if _, isKnown := l.readingGroups.Load(group); isKnown {
		return true
	}
	state, done := l.LatestState()
	defer done()
	contracts, err := l.contractsOf(state, parties)
	return err != nil || slices.ContainsFunc(contracts, func(a common.Address) bool {
		reaches, err := l.MayReachOthers(&a)
		if reaches {
			l.readingGroups.Store(group, true)
		}
		return reaches || err != nil
	})
}
