package ledger

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

const (
	resumeSlice     = 250 * time.Millisecond // for which held groups catch up before new blocks get their turn
	compareInterval = 2 * time.Second        // between requests to the parties for missing payloads
	heldPoll        = 100 * time.Millisecond // for the payloads of a hold that has just begun
)

// resume runs the steps that can stop waiting, and reports whether there are more. It visits the first blocks of the holds in
// order, so a step comes after all that it may depend on.
func (x *Executor) resume(ctx context.Context) (hasMore bool, err error) {
	if x.resumeFrom == 0 { // not earlier, or a stream of arrivals would keep the later holds from their turn
		if x.hasRevisited {
			x.resumeFrom, x.hasRevisited = 1, false
		}
		if err := x.lookForPayloads(ctx); err != nil {
			return false, err
		}
	}
	for began := time.Now(); x.resumeFrom != 0 && time.Since(began) < resumeSlice; {
		var next uint64
		for _, h := range slices.AppendSeq(slices.Clone(x.changing), maps.Values(x.holds)) {
			if block := h.At.Block(); block >= x.resumeFrom && (next == 0 || block < next) {
				next = block
			}
		}
		if x.resumeFrom = next; next != 0 {
			if err := x.revisit(ctx, next); err != nil {
				return false, fmt.Errorf("block %d: %w", next, err)
			}
			x.resumeFrom = next + 1
		}
	}
	return x.resumeFrom != 0 || x.hasRevisited, nil
}

// lookForPayloads starts resuming if a payload that holds a group has arrived, and has the other parties asked for the rest.
func (x *Executor) lookForPayloads(ctx context.Context) error {
	var names [][]byte
	for _, h := range x.holds {
		if h.Cause == statedb.CausePayload {
			names = append(names, h.Name)
		}
	}
	waiting := slices.AppendSeq(slices.Clone(x.changing), maps.Values(x.holds))
	if slices.ContainsFunc(waiting, func(h FirstWait) bool { return h.Cause == statedb.CauseNotice }) {
		x.resumeFrom = 1 // the notice ends when its authors leave the network
	}
	if len(names) == 0 || x.arriving != nil && len(x.arriving) == 0 { // a transaction manager that hangs must not hold back public blocks
		return nil
	}
	payloads, err := x.Manager.Payloads(ctx, names)
	if slices.ContainsFunc(payloads, func(p *tm.Payload) bool { return p != nil }) {
		x.resumeFrom = 1
	}
	if err != nil || time.Since(x.compared) < compareInterval {
		return err
	}
	x.compared = time.Now()
	for group, h := range x.holds {
		if h.Cause == statedb.CausePayload {
			err = errors.Join(err, x.askForPayloads(ctx, group, h.Parties))
		}
	}
	return err
}

// maxAskedSteps is the number of a group's first waiting steps whose payloads are asked for by name.
const maxAskedSteps = 200

func (x *Executor) askForPayloads(ctx context.Context, group common.Hash, parties []string) error {
	var names [][]byte
	steps := 0
	err := x.Store.EachWaiting(group, func(w statedb.Waiting) bool {
		if steps++; w.Cause == statedb.CausePayload && len(w.Name) <= wire.TaggedBytes {
			names = append(names, w.Name)
		}
		return steps < maxAskedSteps
	})
	return errors.Join(err, x.Manager.Compare(ctx, parties, names...))
}

// pause returns the time for which the executor waits for a block before it looks for payloads again.
func (x *Executor) pause() time.Duration {
	for _, h := range x.CurrentHolds() {
		if time.Since(h.Since) < compareInterval {
			return heldPoll
		}
	}
	return pollInterval
}

// revisit runs an old block again, with the payloads that the node has now. A group that was held has no later results, so its
// new ones are added in place, and other groups notice nothing. Any other difference undoes the block and all after it.
func (x *Executor) revisit(ctx context.Context, at uint64) error {
	if at > x.Head.Number {
		return nil
	}
	blocks, err := x.Chain.Fetch(ctx, []uint64{at})
	if err != nil {
		return err
	}
	x.running.Lock()
	defer x.running.Unlock()
	var before statedb.StoredBlock
	if _, err := x.Store.Load(statedb.Key(statedb.BlockKey, wire.Number(at)), &before); err != nil {
		return err
	}
	r := x.newRun(ctx, x.Chain, x.Store.Db, blocks[0])
	if err := r.run(); err != nil {
		return err
	}
	if r.List != nil {
		return x.enforceList(r.List)
	} else if x.Journal.IsTagsOnly.Load() && len(before.Waiting)+len(r.Waiting) == 0 && len(r.Receipts) == len(before.Receipts) && !r.addsContract(&before) {
		return nil // what has arrived counts no more
	}
	if err := errors.Join(x.noteLatePayloads(r, &before), x.noteLeftOut(r, &before)); err != nil {
		return err
	}
	if fits, err := r.onlyAddsTo(&before); err != nil {
		return err
	} else if !fits {
		return errors.Join(x.Store.Db.Set(statedb.Key(statedb.RelevantKey, wire.Number(at)), nil, pebble.NoSync), x.undoFrom(at))
	}
	return x.commit(r, x.Head, &before, false)
}

// addsContract reports whether the results have an account that a block's stored ones lack, as after a late handover without tags.
func (r *blockRun) addsContract(before *statedb.StoredBlock) bool {
	for changed := range r.State.Changes {
		if changed[0] == statedb.AccountKey && !before.HasChanged(changed) {
			return true
		}
	}
	return false
}

// onlyAddsTo reports whether the results contain a block's stored ones, and add nothing that a later block could have used.
func (r *blockRun) onlyAddsTo(before *statedb.StoredBlock) (bool, error) {
	encoded := map[common.Hash][]byte{}
	for _, receipt := range r.Receipts {
		encoded[receipt.Transaction], _ = rlp.EncodeToBytes(receipt)
	}
	for _, receipt := range before.Receipts {
		if old, _ := rlp.EncodeToBytes(receipt); !bytes.Equal(old, encoded[receipt.Transaction]) {
			return false, nil
		}
		delete(encoded, receipt.Transaction)
	}
	isNewAndUntagged := func(e statedb.Executed) bool { return e.Version < wire.Version4 && encoded[e.Marker] != nil }
	waitsOnlyNow := func(w statedb.Waiting) bool {
		return !slices.ContainsFunc(before.Waiting, func(old statedb.Waiting) bool { return old.At == w.At && wire.IsSubset(w.Groups, old.Groups) })
	}
	if slices.ContainsFunc(r.Executed, isNewAndUntagged) || slices.ContainsFunc(r.Waiting, waitsOnlyNow) {
		return false, nil
	}
	for _, changed := range before.Changed {
		if _, isChanged := r.State.Changes[string(changed)]; !isChanged && changed[0] != statedb.DigestKey {
			return false, nil
		}
	}
	for changed, value := range r.State.Changes {
		stored, err := statedb.ReadAt(r.State.From, []byte(changed), r.block.Number())
		isSame := bytes.Equal(stored, value)
		// A change without tags has held no group, so later blocks may depend on anything new that it brings.
		if err != nil || len(r.Approved) > 0 && !(isSame && before.HasChanged(changed)) {
			return false, err
		} else if isSame || !statedb.IsContractKey([]byte(changed)) {
			continue
		}
		contract, _ := statedb.ContractOf([]byte(changed))
		for _, kind := range []byte{statedb.DigestKey, statedb.AccountKey} { // a handover writes the account even if nothing differs
			if _, last, err := statedb.VersionAt(r.State.From, statedb.Key(kind, contract[:]), math.MaxUint64); err != nil || last > r.block.Number() {
				return false, err
			}
		}
	}
	return true, nil
}
