package ledger

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// The journal has only the results that were served. So if the guard stops a group, nothing checks the new results of the groups that
// depend on it, and they stop too. The caller of all methods here holds the lock.

// judgeServed refuses if the guard has stopped one of some groups or one that they depend on, or any if none is given.
func (l *Ledger) judgeServed(groups ...common.Hash) error {
	for stopped, first := range l.differing {
		block := first.block
		heirs := l.heirsOf(stopped, block)
		if len(groups) == 0 || slices.ContainsFunc(groups, func(group common.Hash) bool { return l.dependsOn(group, heirs, block) }) {
			cause := "differ from those that this node has served"
			if first.isClash() {
				cause = "may differ from those of its other parties"
			}
			return refusal(ReasonStopped, "a private group is stopped, as its results in block %d %s: see `quorumkit status`", block, cause)
		}
	}
	return nil
}

// heirsOf returns the parties of a group, and of those that may have got its contracts or its chain id from a block on.
func (l *Ledger) heirsOf(stopped common.Hash, from uint64) map[common.Hash][]string {
	parties := l.Registry.Standing(stopped).Parties
	heirs, hasLeft := map[common.Hash][]string{stopped: parties}, false
	for _, change := range l.Registry.ChangesFrom(from) {
		before, after := change.Motion.Flagged(wire.FlagBefore), change.Motion.Flagged(wire.FlagAfter)
		// The node does not see where the contracts go once it has left them, or has lost the key that had them.
		mayReturn := !wire.Overlaps(change.Own, before) && (hasLeft || !wire.Overlaps(change.Own, parties))
		if mayReturn || l.dependsOn(wire.PartiesHash(before), heirs, from) {
			heirs[wire.PartiesHash(after)], hasLeft = after, hasLeft || !wire.Overlaps(change.Own, after)
		}
	}
	return heirs
}

// dependsOn reports whether a group is among some others, or may have read one of them from a block on.
func (l *Ledger) dependsOn(group common.Hash, others map[common.Hash][]string, from uint64) bool {
	lastRead, err := l.Store.LastWiderRead(group, l.Head.Number)
	for other, wider := range others {
		if other == group || (lastRead >= from || err != nil) && wire.IsSubset(l.Registry.Standing(group).Parties, wider) {
			return true
		}
	}
	return false
}
