package private

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// The rule to write once: what a node has served of a final group never changes. The protocol is meant to ensure that, and this
// guard catches what it has missed. The journal has digests of each block's results. The gate lets nothing through that has not
// been added to the journal or compared with it, and a group whose results differ stops until the operator acknowledges that.
//
// Only a replaced chain, and a void that this node has voted for, change the journal without the operator.

// A fingerprint is the start of a hash. It is long enough that nobody can find two results with the same.
type fingerprint [16]byte

func fingerprintOf(values ...any) fingerprint {
	text, _ := rlp.EncodeToBytes(values)
	return fingerprint(crypto.Keccak256(text))
}

// servedBlock is the journal's entry for a block.
type servedBlock struct {
	Hash   common.Hash
	Groups []servedGroup
}

// servedGroup has the results of one group in one block. The zero value stands for none.
type servedGroup struct {
	Group     common.Hash
	Receipts  []servedReceipt
	Contracts fingerprint // of the digests of those that have changed
	IsOpen    bool        // some of its steps wait, so it may get more receipts, and the contracts are not served
	WrittenAt uint64      // the node's head then
}

type servedReceipt struct {
	Index  uint // of the transaction in its block
	Result fingerprint
}

// agreesWith reports whether two runs of a block can have the same results in the end.
func (s servedGroup) agreesWith(other servedGroup) bool {
	both := len(s.with(other).Receipts)
	return (s.IsOpen || len(s.Receipts) == both) && (other.IsOpen || len(other.Receipts) == both) &&
		len(slices.CompactFunc(s.with(other).Receipts, func(a, b servedReceipt) bool { return a.Index == b.Index })) == both &&
		(s.IsOpen || other.IsOpen || s.Contracts == other.Contracts)
}

// with returns the results with the receipts of another run too.
func (s servedGroup) with(other servedGroup) servedGroup {
	s.Receipts = slices.Concat(s.Receipts, other.Receipts)
	slices.SortStableFunc(s.Receipts, func(a, b servedReceipt) int { return cmp.Compare(a.Index, b.Index) })
	s.Receipts = slices.Compact(s.Receipts)
	return s
}

// finalResults returns the results that the final groups have in a block.
func (l *ledger) finalResults(block uint64, found *record) (map[common.Hash]servedGroup, error) {
	results, digests := map[common.Hash]servedGroup{}, map[common.Hash][]any{}
	for _, r := range found.Receipts {
		// The reason is left out, as another release of geth may word it differently.
		each := results[r.Group]
		each.Receipts = append(each.Receipts, servedReceipt{r.Index, fingerprintOf(r.Transaction, r.From, r.Contract, r.Status, r.GasUsed, r.Logs, r.Revert)})
		results[r.Group] = each
	}
	state := newState(l.store.db, block)
	for _, changed := range found.Changed {
		if changed[0] != digestKey {
			continue
		}
		address, _ := contractOf(changed)
		digest, digestErr := state.read(changed)
		earlier, earlierErr := readAt(l.store.db, changed, block-1)
		contract, err := state.account(address)
		if err = errors.Join(err, digestErr, earlierErr); err != nil {
			return nil, err
		} else if contract != nil && !bytes.Equal(digest, earlier) { // a block that has run in parts may have changed it back
			digests[contract.Parties] = append(digests[contract.Parties], digest)
		}
	}
	for group, all := range digests {
		results[group] = servedGroup{Receipts: results[group].Receipts, Contracts: fingerprintOf(all...)}
	}
	for _, step := range found.Waiting {
		for _, group := range step.concerned() {
			results[group] = servedGroup{Receipts: results[group].Receipts, IsOpen: true}
		}
	}
	maps.DeleteFunc(results, func(group common.Hash, _ servedGroup) bool {
		return !l.registry.standing(group).isFinalAfter(block - 1)
	})
	return results, nil
}

// checkBlock compares a block's results with the journal, and adds the new ones. The acknowledged groups get their present results.
func (x *Executor) checkBlock(block uint64, found *record, acknowledged ...common.Hash) error {
	results, err := x.finalResults(block, found)
	if err != nil {
		return err
	}
	var entry servedBlock
	wasServed := block <= x.lastServed.Number
	if wasServed {
		if _, err := x.journal.load(key(servedBlockKey, number(block)), &entry); err != nil {
			return x.journal.blame(err)
		}
	}
	served := map[common.Hash]servedGroup{}
	for _, each := range entry.Groups {
		served[each.Group], results[each.Group] = each, results[each.Group]
	}
	entry = servedBlock{Hash: cmp.Or(found.Hash, entry.Hash)}
	for _, group := range slices.SortedFunc(maps.Keys(results), common.Hash.Cmp) {
		before, now := served[group], results[group]
		now.Group, now.WrittenAt = group, max(block, x.head.Number)
		switch {
		case !wasServed || slices.Contains(acknowledged, group):
		case !before.agreesWith(now):
			if err := x.stopGroup(group, block); err != nil {
				return err
			}
			now, now.Group = before, group
		case !before.IsOpen || now.IsOpen && len(now.with(before).Receipts) == len(before.Receipts): // nothing is new
			now, now.Group = before, group
		default:
			now = now.with(before)
		}
		entry.Groups = append(entry.Groups, now)
	}
	if len(entry.Groups) == 0 {
		return nil
	}
	return x.journal.blame(save(x.journal.db, key(servedBlockKey, number(block)), entry, pebble.NoSync))
}

func (x *Executor) stopGroup(group common.Hash, block uint64) error {
	x.lock.Lock()
	defer x.lock.Unlock()
	if first, isStopped := x.differing[group]; isStopped && first <= block {
		return nil
	}
	x.differing[group] = block
	fmt.Printf("WARN %s\n", x.describeDifference(group, block).Text)
	return x.saveChecked(pebble.Sync)
}

// saveChecked stores the last block that agrees with the journal, so that the next start finds the differences again.
func (x *Executor) saveChecked(options *pebble.WriteOptions) error {
	agreed := x.checked
	for _, block := range x.differing {
		agreed = min(agreed, block-1)
	}
	return save(x.store.db, key(checkedKey), agreed, options)
}

// isAtNewBlock reports whether the next block can be checked at once. While a node catches up or runs blocks again, a later block may
// have a decision about an earlier one, so it checks them when it has run them all.
func (x *Executor) isAtNewBlock(block uint64) bool {
	return x.synced && x.checked == x.head.Number && block > max(x.head.Scanned, x.lastServed.Number)
}

// checkUpToHead checks the blocks that have run since the last check, and those of the groups that the operator has acknowledged.
func (x *Executor) checkUpToHead(ctx context.Context) error {
	x.lock.Lock()
	from, acknowledged := x.checked+1, slices.Collect(maps.Keys(x.acknowledged))
	for _, group := range acknowledged {
		from = min(from, cmp.Or(x.differing[group], from))
	}
	x.lock.Unlock()
	if from > x.head.Number && acknowledged == nil {
		return nil
	}
	header, err := headerAt(ctx, x.geth, x.head.Number)
	if err = cmp.Or(err, x.forgetReplacedBlocks(ctx)); err != nil {
		return err
	}
	check := func(block uint64, found *record) (bool, error) {
		if block > x.head.Number {
			return false, nil
		}
		return true, cmp.Or(ctx.Err(), x.checkBlock(block, found, acknowledged...))
	}
	err = each(x.journal.db, key(servedBlockKey), key(servedBlockKey, number(from)), func(at, _ []byte) (bool, error) {
		if found, err := read(x.store.db, key(blockKey, at[1:])); found != nil || err != nil {
			return true, err
		}
		return check(binary.BigEndian.Uint64(at[1:]), new(record)) // all its results are gone
	})
	first := max(from, x.registry.firstFinalBlock())
	if x.lastServed.Number > 0 {
		first = from
	}
	err = cmp.Or(err, each(x.store.db, key(blockKey), key(blockKey, number(first)), func(at, value []byte) (bool, error) {
		var found record
		if err := rlp.DecodeBytes(value, &found); err != nil {
			return false, err
		}
		return check(binary.BigEndian.Uint64(at[1:]), &found)
	}))
	if err != nil {
		return err
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	for _, group := range acknowledged {
		delete(x.differing, group)
		delete(x.acknowledged, group)
	}
	defer x.wakeWaiters()
	return x.noteChecked(head{Number: x.head.Number, Hash: header.Hash()})
}

// noteChecked lets the gate serve up to a block. The caller holds the lock.
func (x *Executor) noteChecked(to head) error {
	x.checked, x.lastServed = to.Number, to
	return errors.Join(x.journal.blame(save(x.journal.db, key(lastServedKey), to, pebble.NoSync)), x.saveChecked(pebble.NoSync))
}

// forgetReplacedBlocks finds out whether the chain was replaced while the private state was being built again.
func (x *Executor) forgetReplacedBlocks(ctx context.Context) error {
	isOnChain := func(block uint64, hash common.Hash) (bool, error) {
		header, err := headerAt(ctx, x.geth, block)
		return err == nil && header.Hash() == hash, err
	}
	if isSame, err := isOnChain(x.lastServed.Number, x.lastServed.Hash); isSame || err != nil || x.lastServed.Hash == (common.Hash{}) {
		return err
	}
	var last uint64
	err := eachBackward(x.journal.db, key(servedBlockKey), upperBound(key(servedBlockKey)), func(at, value []byte) (bool, error) {
		var entry servedBlock
		if err := rlp.DecodeBytes(value, &entry); err != nil {
			return false, x.journal.blame(err)
		}
		isSame, err := isOnChain(binary.BigEndian.Uint64(at[1:]), entry.Hash)
		if isSame {
			last = binary.BigEndian.Uint64(at[1:])
		}
		return !isSame, err
	})
	if err != nil {
		return err
	}
	return x.forgetServed(last)
}

// forgetServed deletes the journal's results after a block, as the chain has other blocks there now. Results of earlier blocks that
// were written later may rest on a decision that is lost too, so they are open again.
func (x *Executor) forgetServed(after uint64) error {
	if after >= x.lastServed.Number {
		return nil
	}
	batch := x.journal.db.NewBatch()
	defer batch.Close()
	err := x.journal.reopen(batch, 0, func(each servedGroup) bool { return each.WrittenAt > after })
	batch.DeleteRange(key(servedBlockKey, number(after+1)), upperBound(key(servedBlockKey)), nil)
	if err = errors.Join(err, save(batch, key(lastServedKey), head{Number: after}, nil)); err == nil {
		err = batch.Commit(pebble.Sync)
	}
	if err == nil {
		x.lock.Lock()
		defer x.lock.Unlock()
		x.lastServed = head{Number: after}
	}
	return x.journal.blame(err)
}

// reopenVoided lets results change if a vote has ended that this node's operator has cast against a step that the node had served.
// That concerns the vote's group from there on, and the smaller groups, which may have read it.
func (x *Executor) reopenVoided(d *decided) error {
	group := partiesHash(d.Motion.Parties)
	var promised promise
	_, err := x.journal.load(key(promiseKey, group[:]), &promised)
	if err != nil || promised.Served == 0 || !x.registry.ballot(group, nil).isVoid(promised.Served) {
		return x.journal.blame(err)
	}
	batch := x.journal.db.NewBatch()
	defer batch.Close()
	err = x.journal.reopen(batch, promised.Served.block(), func(each servedGroup) bool {
		return isSubset(x.registry.standing(each.Group).parties, d.Motion.Parties)
	})
	if promised.Served = 0; err == nil {
		err = errors.Join(save(batch, key(promiseKey, group[:]), promised, nil), batch.Commit(pebble.Sync))
	}
	return x.journal.blame(err)
}

// reopen forgets some results from a block on.
func (j *journal) reopen(batch *pebble.Batch, from uint64, isForgotten func(servedGroup) bool) error {
	return each(j.db, key(servedBlockKey), key(servedBlockKey, number(from)), func(at, value []byte) (bool, error) {
		var entry servedBlock
		err := rlp.DecodeBytes(value, &entry)
		for i, each := range entry.Groups {
			if isForgotten(each) {
				entry.Groups[i] = servedGroup{Group: each.Group, IsOpen: true}
				save(batch, at, entry, nil)
			}
		}
		return true, err
	})
}

// hasServed reports whether the journal has the result of a group's step.
func (j *journal) hasServed(group common.Hash, at position) (bool, error) {
	var entry servedBlock
	_, err := j.load(key(servedBlockKey, number(at.block())), &entry)
	isStep := func(r servedReceipt) bool { return positionOf(at.block(), int(r.Index)) == at }
	return slices.ContainsFunc(entry.Groups, func(each servedGroup) bool {
		return each.Group == group && (!each.IsOpen || slices.ContainsFunc(each.Receipts, isStep))
	}), j.blame(err)
}

// describeDifference returns the incident of a group whose results differ from the journal from a block on.
func (x *Executor) describeDifference(group common.Hash, block uint64) Incident {
	name := "the group " + group.String()
	if parties := x.registry.standing(group).parties; parties != nil {
		name = x.manager.ListNames(parties)
	}
	text := fmt.Sprintf("running block %d again has given other results for %s than this node has served, so it has stopped their "+
		"contracts; once that is acknowledged, it serves the new results", block, name)
	return Incident{ID: crypto.Keccak256Hash([]byte(IncidentDiffers), group[:], number(block)), Kind: IncidentDiffers, Block: block, Text: text}
}

// differences returns the incidents of the guard, by group.
func (x *Executor) differences() map[common.Hash]Incident {
	x.lock.RLock()
	defer x.lock.RUnlock()
	all := map[common.Hash]Incident{}
	for group, block := range x.differing {
		all[group] = x.describeDifference(group, block)
	}
	return all
}

// acceptDifference has the node serve a group's present results, and waits until it does.
func (x *Executor) acceptDifference(ctx context.Context, group common.Hash) error {
	x.lock.Lock()
	x.acknowledged[group] = true
	x.lock.Unlock()
	wake(x.wake)
	isDone := func() bool {
		x.lock.RLock()
		defer x.lock.RUnlock()
		return !x.acknowledged[group]
	}
	if !x.await(ctx, isDone) {
		return ctx.Err()
	}
	return nil
}

// judgeServed refuses if the guard has stopped one of some groups, or any if none is given. The caller holds the lock.
func (l *ledger) judgeServed(groups ...common.Hash) error {
	for group, block := range l.differing {
		if len(groups) == 0 || slices.Contains(groups, group) {
			return refusal(ReasonStopped, "a private group is stopped, as its results in block %d differ from those that this node has "+
				"served: see `quorumkit status`", block)
		}
	}
	return nil
}
