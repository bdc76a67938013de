package ledger

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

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

// IsResuming reports whether the node has yet to run the steps that a decision has freed. They run after the decision's block, so
// their groups are paused for a moment longer. Tests wait for that.
func (x *Executor) IsResuming() bool { return x.isResuming.Load() }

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
	before, err := x.Store.ResultsOf(at)
	if err != nil {
		return err
	}
	r := x.newRun(ctx, x.Chain, x.Store.StateAt(at-1), blocks[0])
	if err := r.run(); err != nil {
		return err
	}
	if r.List != nil {
		return x.enforceList(r.List)
	} else if x.Journal.IsTagsOnly.Load() && len(before.Waiting)+len(r.Waiting) == 0 && len(r.Receipts) == len(before.Receipts) && !r.AddsContract(before) {
		return nil // what has arrived counts no more
	}
	if err := errors.Join(x.noteLatePayloads(r, before), x.noteLeftOut(r, before)); err != nil {
		return err
	}
	if fits, err := r.OnlyAddsTo(before); err != nil {
		return err
	} else if !fits {
		return errors.Join(x.Store.MarkRelevant(at), x.undoFrom(at))
	}
	return x.commit(r, x.Head, before, false)
}
