package private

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
	if x.resumeFrom == 0 {
		if err := x.lookForPayloads(ctx); err != nil {
			return false, err
		}
	}
	for began := time.Now(); x.resumeFrom != 0 && time.Since(began) < resumeSlice; {
		var next uint64
		for _, h := range slices.AppendSeq(slices.Clone(x.changing), maps.Values(x.holds)) {
			if block := h.At.block(); block >= x.resumeFrom && (next == 0 || block < next) {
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
	return x.resumeFrom != 0, nil
}

// lookForPayloads starts resuming if a payload that holds a group has arrived, and has the other parties asked for the rest.
func (x *Executor) lookForPayloads(ctx context.Context) error {
	var names [][]byte
	for _, h := range x.holds {
		if h.Cause == CausePayload {
			names = append(names, h.Name)
		} else if h.Cause == CauseNotice { // the notice ends when its authors leave the network
			x.resumeFrom = 1
		}
	}
	if len(names) == 0 || x.arriving != nil { // a transaction manager that hangs must not hold back public blocks
		return nil
	}
	payloads, err := x.manager.Payloads(ctx, names)
	if slices.ContainsFunc(payloads, func(p *tm.Payload) bool { return p != nil }) {
		x.resumeFrom = 1
	}
	if err != nil || time.Since(x.compared) < compareInterval {
		return err
	}
	x.compared = time.Now()
	for group, h := range x.holds {
		if h.Cause == CausePayload {
			err = errors.Join(err, x.askForPayloads(ctx, group, h.parties))
		}
	}
	return err
}

// maxAskedSteps is the number of a group's first waiting steps whose payloads are asked for by name.
const maxAskedSteps = 200

func (x *Executor) askForPayloads(ctx context.Context, group common.Hash, parties []string) error {
	var names [][]byte
	steps := 0
	err := x.store.eachWaiting(group, func(w waiting) bool {
		if steps++; w.Cause == CausePayload && len(w.Name) <= taggedBytes {
			names = append(names, w.Name)
		}
		return steps < maxAskedSteps
	})
	return errors.Join(err, x.manager.Compare(ctx, parties, names...))
}

// pause returns the time for which the executor waits for a block before it looks for payloads again.
func (x *Executor) pause() time.Duration {
	for _, h := range x.currentHolds() {
		if time.Since(h.since) < compareInterval {
			return heldPoll
		}
	}
	return pollInterval
}

// revisit runs an old block again, with the payloads that the node has now. A group that was held has no later results, so its
// new ones are added in place, and other groups notice nothing. Any other difference undoes the block and all after it.
func (x *Executor) revisit(ctx context.Context, at uint64) error {
	if at > x.head.Number {
		return nil
	}
	blocks, err := x.chain.fetch(ctx, []uint64{at})
	if err != nil {
		return err
	}
	x.running.Lock()
	defer x.running.Unlock()
	var before record
	if _, err := x.store.load(key(blockKey, number(at)), &before); err != nil {
		return err
	}
	r := x.newRun(ctx, x.chain, x.store.db, blocks[0])
	if err := r.run(); err != nil {
		return err
	}
	if r.list != nil {
		return x.enforceList(r.list)
	} else if x.journal.isTagsOnly.Load() && len(before.Waiting)+len(r.waiting) == 0 && len(r.receipts) == len(before.Receipts) {
		return nil // what has arrived counts no more
	}
	if err := errors.Join(x.noteLatePayloads(r, &before), x.noteLeftOut(r, &before)); err != nil {
		return err
	}
	if fits, err := r.onlyAddsTo(&before); err != nil {
		return err
	} else if !fits {
		return errors.Join(x.store.db.Set(key(relevantKey, number(at)), nil, pebble.NoSync), x.undoFrom(at))
	}
	return x.commit(r, x.head, &before, false)
}

// onlyAddsTo reports whether the results contain a block's stored ones, and add nothing that a later block could have used.
func (r *blockRun) onlyAddsTo(before *record) (bool, error) {
	encoded := map[common.Hash][]byte{}
	for _, receipt := range r.receipts {
		encoded[receipt.Transaction], _ = rlp.EncodeToBytes(receipt)
	}
	for _, receipt := range before.Receipts {
		if old, _ := rlp.EncodeToBytes(receipt); !bytes.Equal(old, encoded[receipt.Transaction]) {
			return false, nil
		}
		delete(encoded, receipt.Transaction)
	}
	isNewAndUntagged := func(e executed) bool { return e.Version < version4 && encoded[e.marker] != nil }
	waitsOnlyNow := func(w waiting) bool {
		return !slices.ContainsFunc(before.Waiting, func(old waiting) bool { return old.At == w.At && isSubset(w.Groups, old.Groups) })
	}
	if slices.ContainsFunc(r.executed, isNewAndUntagged) || len(r.approved) > 0 || slices.ContainsFunc(r.waiting, waitsOnlyNow) {
		return false, nil
	}
	for _, changed := range before.Changed {
		if _, isChanged := r.state.changes[string(changed)]; !isChanged && changed[0] != digestKey {
			return false, nil
		}
	}
	for changed, value := range r.state.changes {
		if !isContractKey([]byte(changed)) {
			continue
		}
		if stored, err := readAt(r.state.from, []byte(changed), r.block.number()); err != nil {
			return false, err
		} else if bytes.Equal(stored, value) {
			continue
		}
		contract, _ := contractOf([]byte(changed))
		if _, last, err := versionAt(r.state.from, key(digestKey, contract[:]), math.MaxUint64); err != nil || last > r.block.number() {
			return false, err
		}
	}
	return true, nil
}
