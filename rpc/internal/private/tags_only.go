package private

import (
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/tm"
)

// The rule of isolation needs an end of the payloads without tags. Any member can deliver one late, for a group that it has made
// up, and all later blocks then run again. So a node stops taking them for good once all members run version 4 and all its groups
// are final, which in a new network is from its first block on. The markers that have counted until then keep counting, so that a rebuilt state is the same.

// takesUntagged reports whether the payload of a marker without a tag may run.
func (j *journal) takesUntagged(marker common.Hash) (bool, error) {
	if !j.isTagsOnly.Load() {
		return true, nil
	}
	found, err := read(j.db, key(hasRunKey, marker[:]))
	return found != nil, j.blame(err)
}

// noteUntaggedNeeded notes the time if payloads without tags are still needed. It returns the time from which they can end.
func (x *Executor) noteUntaggedNeeded() (time.Time, error) {
	isUnused, err := x.store.hasNoMarkers()
	if err != nil || x.needsUntagged(isUnused) {
		x.untaggedNeeded = time.Now()
		return x.untaggedNeeded.Add(time.Hour), err
	} else if isUnused {
		return x.untaggedNeeded, nil
	}
	return x.untaggedNeeded.Add(untaggedQuiet), nil // the last ones may still be on their way
}

// endUntagged ends the payloads without tags before the latest block runs, if nothing has needed them since before that block's
// time. An older block may belong to a chain that geth is still fetching, and that needs them later.
func (x *Executor) endUntagged(next *block) error {
	if x.journal.isTagsOnly.Load() || next.number() <= x.head.Scanned {
		return nil
	}
	end, err := x.noteUntaggedNeeded()
	if err != nil || int64(next.header.Time) < end.Unix() || time.Now().Before(end) {
		return err
	}
	err = x.store.records(x.head.Number, func(_ uint64, found *record) (more bool, err error) {
		for _, receipt := range found.Receipts {
			if receipt.Group == (common.Hash{}) {
				err = errors.Join(err, x.journal.db.Set(key(hasRunKey, receipt.Transaction[:]), []byte{1}, pebble.NoSync))
			}
		}
		for _, step := range found.Waiting {
			err = errors.Join(err, x.journal.db.Set(key(hasRunKey, step.Transaction[:]), []byte{1}, pebble.NoSync))
		}
		return true, x.journal.blame(err)
	})
	if err == nil {
		err = x.journal.blame(save(x.journal.db, key(tagsOnlyKey), true, pebble.Sync))
	}
	x.journal.isTagsOnly.Store(err == nil)
	return err
}

// needsUntagged reports whether a member may still send payloads without tags, or may have some that this node lacks.
func (x *Executor) needsUntagged(isUnused bool) bool {
	// A member can claim any version, so a new network does not ask.
	members, isNew := x.manager.LastIdentity().Members, isUnused && x.excludesEarlier != nil && x.excludesEarlier()
	isOutdated := func(m tm.Member) bool { return m.IsMember && m.Version < version4 }
	if !isNew && (len(members) == 0 || slices.ContainsFunc(members, isOutdated)) || len(x.notFinal()) > 0 {
		return true
	}
	x.agreement.rLockAll()
	defer x.agreement.rUnlockAll()
	now := x.inspectLocked()
	for address, p := range x.extensions {
		if p.isTagged {
			continue
		}
		if change, err := now.changeState(address, x.manager.LastIdentity()); err != nil || change == ChangeOpen || change == ChangeApproved {
			return true
		}
	}
	return !isUnused && !(x.hasRun(x.head.Number) && x.agreement.recovery.isCurrent())
}

// hasNoMarkers reports whether the chain has had no private transaction yet, as in a new network.
func (s *store) hasNoMarkers() (hasNone bool, err error) {
	hasNone = true
	for _, kind := range []byte{missingKey, blockKey} {
		err = errors.Join(err, each(s.db, key(kind), nil, func(_, _ []byte) (bool, error) {
			hasNone = false
			return false, nil
		}))
	}
	return hasNone, err
}

// checkTagged refuses to send a payload without a tag once the node has ended those.
func (s *Sender) checkTagged(d *draft) error {
	if d.key != nil || !s.journal.isTagsOnly.Load() {
		return nil
	} else if len(d.identity.Outdated(d.Parties, version4)) > 0 {
		return errOutdated(s.manager, "a private transaction with this node", d.Parties, version4)
	}
	return errFinalGroup
}
