package ledger

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The rule of isolation needs an end of the payloads without tags. Any member can deliver one late, for a group that it has made
// up, and all later blocks then run again. So a node stops taking them for good once all members run version 4 and all its groups
// are final. In a network that earlier releases cannot follow, a node without a past never takes them: a founder, as the chain has
// no marker yet, and a node that joins later, as its key is new. The markers that have counted until the end keep counting, so that
// a rebuilt state is the same.

// endUntaggedForNewKey ends the payloads without tags at the first start with a key that was made for this node. Nobody can have
// sent one to that key. The file that names the key is deleted before any block runs, as the key then begins to have a past.
func (x *Executor) endUntaggedForNewKey() error {
	key, err := os.ReadFile(x.NewKeyFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	isUnused, storeErr := x.isUnused() // an earlier release leaves the file
	isNew := isUnused && slices.Equal(x.Manager.LastIdentity().Keys, []string{string(key)})
	if err = errors.Join(err, storeErr); err == nil && isNew && x.ExcludesEarlier() {
		err = x.Journal.TakeOnlyTags(x.Store, x.Head.Number)
	}
	if err != nil {
		return err
	}
	return os.Remove(x.NewKeyFile)
}

// declaredVersion returns the version that the other members are told. They learn of the end before it comes, so that their last
// payloads without tags still count. And they must not see a lower version while a new key is checked.
func (x *Executor) declaredVersion() int {
	if !x.Journal.IsTagsOnly.Load() && !x.isEndingUntagged.Load() {
		if _, err := os.Stat(x.NewKeyFile); err != nil || !x.ExcludesEarlier() {
			return wire.LatestVersion
		}
	}
	return wire.VersionTagsOnly
}

// NeedsTags reports whether this node or one of some parties would ignore a payload without a tag.
func (l *Ledger) NeedsTags(identity *tm.Identity, parties []string) bool {
	return l.Journal.IsTagsOnly.Load() || slices.ContainsFunc(identity.Members, func(m tm.Member) bool {
		return m.IsMember && m.Version >= wire.VersionTagsOnly && slices.Contains(parties, m.Key)
	})
}

// isUnused reports whether the node has seen no private transaction yet, not even before a repair.
func (x *Executor) isUnused() (bool, error) {
	hasMarkers, err := x.Store.HasSeenMarkers()
	return !hasMarkers && !x.Journal.HadUntagged.Load(), err
}

// noteUntaggedNeeded notes the time if payloads without tags are still needed. It returns the time from which they can end.
func (x *Executor) noteUntaggedNeeded() (time.Time, error) {
	isUnused, err := x.isUnused()
	isNeeded := err != nil || x.needsUntagged(isUnused)
	if x.isEndingUntagged.Store(!isNeeded && !isUnused); isNeeded {
		x.UntaggedNeeded = time.Now()
		return x.UntaggedNeeded.Add(time.Hour), err
	} else if isUnused {
		return x.UntaggedNeeded, nil
	}
	return x.UntaggedNeeded.Add(UntaggedQuiet), nil // the last ones may still be on their way
}

// noteHadUntagged lets the journal remember that a payload without a tag has run, as a repair loses the private state.
func (x *Executor) noteHadUntagged() error {
	if x.Journal.HadUntagged.Load() {
		return nil
	}
	if hasRun, err := x.Store.HasRunUntagged(); err != nil || !hasRun {
		return err
	}
	return x.Journal.NoteUntagged()
}

// EndUntagged ends the payloads without tags before the latest block runs, if nothing has needed them since before that block's
// time. An older block may belong to a chain that geth is still fetching, and that needs them later.
func (x *Executor) EndUntagged(next *statedb.Fetched) error {
	if x.Journal.IsTagsOnly.Load() || next.Number() <= x.Head.Scanned {
		return nil
	}
	end, err := x.noteUntaggedNeeded()
	if err != nil || int64(next.Header.Time) < end.Unix() || time.Now().Before(end) {
		return err
	}
	return x.Journal.TakeOnlyTags(x.Store, x.Head.Number)
}

// needsUntagged reports whether a member may still send payloads without tags, or may have some that this node lacks.
func (x *Executor) needsUntagged(isUnused bool) bool {
	// A member can claim any version, so a new network does not ask.
	members, isNew := x.Manager.LastIdentity().Members, isUnused && x.ExcludesEarlier()
	isOutdated := func(m tm.Member) bool { return m.IsMember && m.Version < wire.Version4 }
	if !isNew && (len(members) == 0 || slices.ContainsFunc(members, isOutdated)) || len(x.NotFinal()) > 0 {
		return true
	}
	x.Agreement.rLockAll()
	defer x.Agreement.rUnlockAll()
	now := x.inspectLocked()
	for address := range x.Extensions {
		if isUnderWay, err := now.IsUnderWayUntagged(address, x.Manager.LastIdentity()); isUnderWay || err != nil {
			return true
		}
	}
	return !isUnused && !(x.hasRun(x.Head.Number) && x.Agreement.recovery.isCurrent())
}
