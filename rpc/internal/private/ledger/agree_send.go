package ledger

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// loadShared reads which digests the transaction manager had at the last stop, if that was a clean one.
func (a *Agreement) loadShared(directory string) error {
	shared, err := a.Store.TakeSharedDigests()
	if shared == nil || err != nil {
		return err
	}
	// After a restore, the other parties may have digests of blocks that are lost. A higher head is an earlier release's work.
	if _, err := os.Stat(filepath.Join(directory, RestoredFile)); err != nil && a.Head.Number <= shared.Block {
		a.shared = shared
	}
	return nil
}

// saveShared stores the SharedDigests after Run has returned. Undone blocks may have removed contracts, whose digests the next
// start withdraws only if it finds nothing stored.
func (a *Agreement) saveShared() error {
	if a.shared == nil || a.recovery.rewinds > 0 || len(a.inHeldGroups) > 0 {
		return nil
	}
	unsent := slices.Concat(a.shared.Unsent, slices.Collect(maps.Keys(a.unsent)), slices.Collect(maps.Keys(a.held)))
	return a.Store.SaveSharedDigests(statedb.SharedDigests{Last: a.shared.Last, Block: a.Head.Number, Unsent: unsent})
}

// resume schedules the digests that the transaction manager lacks at a start, and reports whether the manager has answered.
func (a *Agreement) resume(ctx context.Context) bool {
	numbers, err := a.manager.SendDigests(ctx)
	if err != nil {
		return false
	}
	a.lockAll()
	defer a.unlockAll()
	if a.shared == nil || a.shared.Last != numbers.Last || a.recovery.rewinds > 0 {
		a.startOver()
		return true
	}
	for _, contract := range a.shared.Unsent {
		a.changed(contract)
	}
	a.shared.Unsent = nil
	return true
}

// startOver schedules the digests of all contracts. The caller holds the locks.
func (a *Agreement) startOver() {
	a.shared = nil
	for contract := range a.Contracts {
		a.changed(contract)
	}
}

// noteSent records the manager's answer to a request with digests. It starts over and returns false if the manager has another
// store than before, as it can restart alone.
func (a *Agreement) noteSent(numbers tm.DigestNumbers) bool {
	if a.shared == nil {
		return true
	}
	if numbers.Previous == a.shared.Last {
		a.shared.Last = numbers.Last
		return true
	}
	a.lockAll()
	defer a.unlockAll()
	a.startOver()
	return false
}

// sendDigests gives new digests to the transaction manager. If a start cannot tell which digests the manager has, it sends those
// of all contracts, and then withdraws the digests of an earlier run whose contracts this node no longer has.
func (a *Agreement) sendDigests(ctx context.Context) {
	for hasResumed := false; ; {
		select {
		case <-a.wake: // at least once in membersPoll, which also repeats failed requests
		case <-ctx.Done():
			return
		}
		if hasResumed = hasResumed || a.resume(ctx); !hasResumed {
			continue
		}
		a.rLockAll()
		isCurrent, startClock := a.recovery.isCurrent() && a.Head.Number >= a.Head.Scanned, a.recovery.startClock
		a.rUnlockAll()
		if a.sendUnsent(ctx) && isCurrent && a.shared == nil {
			if numbers, err := a.manager.WithdrawDigests(ctx, startClock); err == nil {
				a.shared = &statedb.SharedDigests{Last: numbers.Last}
			}
		}
	}
}

// sendUnsent sends all digests that are due, and reports whether it succeeded.
func (a *Agreement) sendUnsent(ctx context.Context) bool {
	for {
		digests, err := a.takeUnsent()
		if err == nil && len(digests) > 0 {
			var numbers tm.DigestNumbers
			if numbers, err = a.manager.SendDigests(ctx, digests...); err == nil && !a.noteSent(numbers) {
				continue
			}
		}
		if err != nil {
			a.lockAll()
			defer a.unlockAll()
			for _, each := range digests {
				a.unsent[each.Contract] = true
			}
			return false
		}
		if len(digests) == 0 {
			return true
		}
	}
}

// takeUnsent removes and returns the next digests to send. It holds back the digest of a contract whose payloads this node may
// lack, because a wrong digest would stop the contract on the other parties, too.
func (a *Agreement) takeUnsent() ([]tm.Digest, error) {
	a.lockAll()
	defer a.unlockAll()
	r := &a.recovery
	var digests []tm.Digest
	identity, named := a.manager.LastIdentity(), 0
	add := func(digest tm.Digest) {
		if digest.Parties = identity.Addressable(digest.Parties); wire.Overlaps(digest.Parties, identity.Keys) {
			digests, named = append(digests, digest), named+len(digest.Parties)
		}
	}
	if a.Head.Number < a.Head.Scanned { // blocks are running again, and a later one may overrule them
		return nil, nil
	}
	for contract := range a.unsent {
		if len(digests) == maxDigestsPerRequest || named >= maxPartiesPerRequest {
			return digests, nil
		}
		parties, exists := a.Contracts[contract]
		if former := a.Directory.Undone[contract]; !exists && len(former) > 1 {
			add(tm.Digest{Contract: contract, Parties: former})
		}
		group := wire.PartiesHash(parties)
		_, isChanging := a.changeOf(contract, a.Head.Number)
		if isChanging && a.holds[group].At == 0 {
			group = common.Hash{}
		}
		if a.holds[group].At != 0 || isChanging { // only a part of its last block may have run
			if a.inHeldGroups[group] == nil {
				a.inHeldGroups[group] = map[common.Address]bool{}
			}
			a.inHeldGroups[group][contract] = true
			delete(a.unsent, contract)
			continue
		}
		if isComplete := a.synced && a.Registry.Standing(group).IsFinal(); exists && !isComplete && !r.isCurrentWith(parties) {
			a.held[contract] = true
			delete(a.unsent, contract)
			continue
		}
		// Extensions are not compared: a new party knows those that the other parties have refused.
		if len(parties) > 1 && a.Extensions[contract] == nil && a.isParty(contract) {
			digest, block, err := a.Store.DigestAt(contract, a.Head.Number)
			if err != nil {
				return digests, err
			}
			add(tm.Digest{Contract: contract, Block: block, Digest: digest, Parties: parties})
		}
		delete(a.unsent, contract)
	}
	a.unsent = map[common.Address]bool{} // an empty map is as slow to visit as it was when it was full
	return digests, nil
}
