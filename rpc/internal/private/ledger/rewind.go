package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// arrivalsWait is the time for which new blocks wait for the list of arrivals. A transaction manager that does not answer
// must not hold back blocks without private transactions.
const arrivalsWait = 200 * time.Millisecond

// arrivals is the transaction manager's list of new payloads.
type arrivals struct {
	cursor   uint64
	payloads [][]byte
	err      error
}

// rewind returns to the blocks that have to run again, mostly because their payloads have arrived late.
func (x *Executor) rewind(ctx context.Context) error {
	x.lock.Lock()
	first := x.rerunFrom
	x.rerunFrom = 0
	x.lock.Unlock()
	if err := x.undoFrom(first); err != nil {
		return err
	}
	for {
		next, ok := x.nextArrivals(ctx)
		if !ok || next.err != nil || next.cursor == *x.arrived {
			return next.err
		}
		if err := x.applyArrivals(ctx, next); err != nil {
			return err
		}
	}
}

// nextArrivals reports false if the transaction manager has not answered yet. The request then stays open for the next call.
func (x *Executor) nextArrivals(ctx context.Context) (next arrivals, ok bool) {
	if x.arriving == nil {
		answer, after := make(chan arrivals, 1), *x.arrived
		go func() {
			cursor, payloads, err := x.Manager.Arrivals(ctx, &after)
			answer <- arrivals{cursor, payloads, err}
		}()
		select {
		case next = <-answer:
			return next, true
		case <-time.After(arrivalsWait):
			x.arriving = answer
		}
	}
	select {
	case next = <-x.arriving:
		x.arriving = nil
		return next, true
	default:
		return next, false
	}
}

func (x *Executor) applyArrivals(ctx context.Context, next arrivals) error {
	batch := x.Store.Db.NewBatch()
	defer batch.Close()
	var late []uint64
	for _, payload := range next.payloads {
		blocks, err := x.Store.Arrived(batch, payload)
		if err != nil {
			return err
		}
		late = append(late, blocks...)
	}
	slices.Sort(late)
	// Run the blocks before the cursor moves: a process that is killed between the two does both again.
	for _, block := range slices.Compact(late) {
		x.resumeFrom = 1
		if err := x.revisit(ctx, block); err != nil {
			return fmt.Errorf("block %d: %w", block, err)
		}
	}
	err := errors.Join(statedb.Save(batch, statedb.Key(statedb.ArrivalKey), next.cursor, nil), batch.Commit(&pebble.WriteOptions{Sync: late != nil}))
	if err == nil {
		x.arrived = &next.cursor
	}
	return err
}

// undoFrom undoes a block and all after it. It does nothing for 0.
func (x *Executor) undoFrom(block uint64) error {
	if block == 0 || block > x.Head.Number {
		return nil
	}
	return x.rollBack(block-1, false)
}
