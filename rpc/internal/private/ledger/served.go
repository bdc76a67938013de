package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The rule to write once: what a node has served of a final group never changes. The protocol is meant to ensure that, and this
// guard catches what it has missed. The journal has digests of each block's results. The gate lets nothing through that has not
// been added to the journal or compared with it, and a group whose results differ stops until the operator acknowledges that.
//
// Only a replaced chain, and a void that this node has voted for, change the journal without the operator.

// A difference is the first reason for which the guard has stopped a group.
type difference struct {
	block uint64
	clash common.Hash // the transaction, if the results differ from other parties' and not from the journal; see twins.go
}

func (d difference) isClash() bool { return d.clash != common.Hash{} }

// HasStoppedGroup reports whether the guard has stopped any group.
func (l *Ledger) HasStoppedGroup() bool {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return len(l.differing) > 0
}

// checkBlock compares a block's results with the journal, and adds the new ones. The acknowledged groups get their present results.
func (x *Executor) checkBlock(block uint64, found *statedb.StoredBlock, acknowledged ...common.Hash) (err error) {
	var entry statedb.ServedBlock
	wasServed := block <= x.lastServed.Number
	if wasServed {
		if entry, err = x.Journal.Entry(block); err != nil {
			return err
		}
	}
	isItemized := entry.IsItemized || len(entry.Groups) == 0
	results, err := x.Store.FinalResults(&x.Registry, block, found, isItemized)
	if err != nil {
		return err
	}
	served := map[common.Hash]statedb.ServedGroup{}
	for _, each := range entry.Groups {
		served[each.Group], results[each.Group] = each, results[each.Group]
	}
	entry = statedb.ServedBlock{Hash: cmp.Or(found.Hash, entry.Hash), IsItemized: isItemized}
	for _, group := range slices.SortedFunc(maps.Keys(results), common.Hash.Cmp) {
		before, now := served[group], results[group]
		now.Group, now.WrittenAt = group, max(block, x.Head.Number)
		switch clash, hasClash := firstNewClash(found, group, before); {
		case !wasServed && !hasClash || slices.Contains(acknowledged, group):
		case wasServed && !before.AgreesWith(now):
			if err := x.stopGroup(group, difference{block: block}); err != nil {
				return err
			}
			now, now.Group = before, group
		case hasClash: // its receipt stays out of the journal, so that the next start stops the group again
			if err := x.stopGroup(group, difference{block, clash}); err != nil {
				return err
			}
			now, now.Group, now.IsOpen = before, group, true
		case !before.IsOpen:
			now, now.Group = before, group
		default:
			now = now.With(before)
			if now.IsOpen && len(now.Results) == len(before.Results) && slices.Equal(now.OnlyFor, before.OnlyFor) { // nothing is new
				now, now.Group = before, group
			}
		}
		entry.Groups = append(entry.Groups, now)
	}
	if len(entry.Groups) == 0 {
		return nil
	}
	// A later block is checked again if its entry is lost, as the journal then lacks its head too.
	return x.Journal.SaveEntry(block, entry, block <= x.checked)
}

func (x *Executor) stopGroup(group common.Hash, found difference) error {
	x.lock.Lock()
	defer x.lock.Unlock()
	if first, isStopped := x.differing[group]; isStopped && first.block <= found.block {
		return nil
	}
	x.differing[group] = found
	fmt.Printf("WARN %s\n", x.describeDifference(group, found).Text)
	return x.saveChecked(true)
}

// saveChecked stores the last block that agrees with the journal, so that the next start finds the differences again.
func (x *Executor) saveChecked(sync bool) error {
	return x.saveCheckedUpTo(x.checked, sync)
}

func (x *Executor) saveCheckedUpTo(agreed uint64, sync bool) error {
	for _, first := range x.differing {
		agreed = min(agreed, first.block-1)
	}
	return x.Store.SaveChecked(agreed, sync)
}

// isAtNewBlock reports whether the next block can be checked at once. While a node catches up or runs blocks again, a later block may
// have a decision about an earlier one, so it checks them when it has run them all.
func (x *Executor) isAtNewBlock(block uint64) bool {
	return x.synced && x.checked == x.Head.Number && block > max(x.Head.Scanned, x.lastServed.Number)
}

// checkUpToHead checks the blocks that have run since the last check, and those of the groups that the operator has acknowledged.
func (x *Executor) checkUpToHead(ctx context.Context) error {
	x.lock.Lock()
	from, acknowledged := x.checked+1, slices.Collect(maps.Keys(x.acknowledged))
	for _, group := range acknowledged {
		from = min(from, cmp.Or(x.differing[group].block, from))
	}
	x.lock.Unlock()
	if from > x.Head.Number && acknowledged == nil {
		return nil
	}
	header, err := evm.HeaderAt(ctx, x.geth, x.Head.Number)
	if err = cmp.Or(err, x.forgetReplacedBlocks(ctx)); err != nil {
		return err
	}
	from = min(from, x.checked+1) // that may have lowered it
	check := func(block uint64, found *statedb.StoredBlock) (bool, error) {
		if block > x.Head.Number {
			return false, nil
		}
		return true, cmp.Or(ctx.Err(), x.checkBlock(block, found, acknowledged...))
	}
	err = x.Journal.BlocksFrom(from, func(block uint64) (bool, error) {
		if hasResults, err := x.Store.HasResults(block); hasResults || err != nil {
			return true, err
		}
		return check(block, new(statedb.StoredBlock)) // all its results are gone
	})
	first := max(from, x.Registry.FirstFinalBlock())
	if x.lastServed.Number > 0 {
		first = from
	}
	if err = cmp.Or(err, x.Store.RecordsFrom(first, check)); err != nil {
		return err
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	for _, group := range acknowledged {
		delete(x.differing, group)
		delete(x.acknowledged, group)
	}
	defer x.wakeWaiters()
	return x.noteChecked(statedb.Head{Number: x.Head.Number, Hash: header.Hash()})
}

// noteChecked lets the gate serve up to a block. The caller holds the lock.
func (x *Executor) noteChecked(to statedb.Head) error {
	x.checked, x.lastServed = to.Number, to
	return errors.Join(x.Journal.SaveLastServed(to), x.saveChecked(false))
}

// forgetReplacedBlocks finds out whether the chain was replaced while the private state was being built again.
func (x *Executor) forgetReplacedBlocks(ctx context.Context) error {
	if isSame, err := x.isOnChain(ctx, x.lastServed.Number, x.lastServed.Hash); isSame || err != nil || x.lastServed.Hash == (common.Hash{}) {
		return err
	}
	last, err := x.Journal.LastMatch(func(block uint64, hash common.Hash) (bool, error) { return x.isOnChain(ctx, block, hash) })
	if err != nil {
		return err
	} else if err := x.promiseLostVotes(ctx, last); err != nil {
		return err
	}
	return x.forgetServed(ctx, last)
}

// forgetServed deletes the journal's results after a block, as the chain has other blocks there now.
func (x *Executor) forgetServed(ctx context.Context, after uint64) error {
	if after >= x.lastServed.Number {
		return nil
	}
	header, err := evm.HeaderAt(ctx, x.geth, after)
	if err != nil {
		return err
	}
	kept := statedb.Head{Number: after, Hash: header.Hash()}
	if err = x.Journal.ForgetAfter(kept, x.checkAgainFrom); err == nil {
		x.lock.Lock()
		defer x.lock.Unlock()
		x.lastServed = kept
	}
	return err
}

// checkAgainFrom closes the gate from a block on, as the journal forgets results there. It opens when they have been recorded again.
func (x *Executor) checkAgainFrom(first uint64) error {
	x.lock.Lock()
	defer x.lock.Unlock()
	x.checked = min(x.checked, first-1)
	return x.saveChecked(true)
}

// describeDifference returns the incident of a group that the guard has stopped.
func (x *Executor) describeDifference(group common.Hash, first difference) statedb.Incident {
	kind, block, name := IncidentDiffers, first.block, "the group "+group.String()
	if parties := x.Registry.Standing(group).Parties; parties != nil {
		name = x.Manager.ListNames(parties)
	}
	text := fmt.Sprintf("running block %d again has given other results for %s than this node has served, so it has stopped their "+
		"contracts; once that is acknowledged, it serves the new results", block, name)
	if first.isClash() {
		kind, text = IncidentClash, describeClash(first.clash, block, name)
	}
	id := crypto.Keccak256Hash([]byte(kind), group[:], wire.Number(block))
	return statedb.Incident{ID: id, Kind: kind, Block: block, Transaction: first.clash, Text: text}
}

// differences returns the incidents of the guard, by group.
func (x *Executor) differences() map[common.Hash]statedb.Incident {
	x.lock.RLock()
	defer x.lock.RUnlock()
	all := map[common.Hash]statedb.Incident{}
	for group, first := range x.differing {
		all[group] = x.describeDifference(group, first)
	}
	return all
}

// acceptDifference has the node serve a group's present results, and waits until it does.
func (x *Executor) acceptDifference(ctx context.Context, group common.Hash) error {
	x.lock.Lock()
	x.acknowledged[group] = true
	x.lock.Unlock()
	Wake(x.wake)
	isDone := func() bool {
		x.lock.RLock()
		defer x.lock.RUnlock()
		return !x.acknowledged[group]
	}
	if !x.Await(ctx, isDone) {
		return ctx.Err()
	}
	return nil
}
