package private

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Old payloads run by their old rules, so a dishonest member could begin a group without tags, and never sign its checkpoint. A node
// therefore remembers the members that ran version 4 while all its own groups were final. Any further group of these members is new,
// and the node serves nothing of it before it is final.

// noteUpgraded adds to those members.
func (x *Executor) noteUpgraded() error {
	upgraded := x.upgraded
	for _, member := range x.manager.LastIdentity().Members {
		if member.IsMember && member.Version >= version4 && !slices.Contains(upgraded, member.Key) {
			upgraded = union(upgraded, []string{member.Key})
		}
	}
	if len(upgraded) == len(x.upgraded) || !x.agreement.KnowsAllContracts() || !x.agreement.hasAllPayloads(nil) || len(x.notFinal()) > 0 {
		return nil
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	x.upgraded = upgraded
	return save(x.store.db, key(upgradedKey), upgraded, pebble.Sync)
}

// mustBeFinal reports whether a group of these parties is served only once it is final.
func (l *ledger) mustBeFinal(parties []string) bool {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return isSubset(parties, l.upgraded)
}

// judgeNewGroup refuses a group that should have been final from its start. The caller holds the locks.
func (a *agreement) judgeNewGroup(parties []string) error {
	if group := partiesHash(parties); a.sizes[group] == 0 || a.registry.standing(group).isFinal() || !isSubset(parties, a.upgraded) {
		return nil
	}
	return refusal(ReasonIncomplete, "a party has begun the group of %s in the way of an earlier release, and could still change its "+
		"results: they are served once all parties have signed them; see `quorumkit private list`", a.manager.ListNames(parties))
}

func (a *agreement) judgeNewGroups() error {
	for group, size := range a.sizes {
		if size > 0 && !a.registry.standing(group).isFinal() {
			if err := a.judgeNewGroup(a.groups[group]); err != nil {
				return err
			}
		}
	}
	return nil
}
