package ledger

import (
	"context"
	"fmt"
	"slices"
	"time"

	"quorumkit.invalid/rpc/internal/private/statedb"
)

// arrivalsWait is the time for which new blocks wait for the list of arrivals. A transaction manager that does not answer
// must not hold back blocks without private transactions.
const arrivalsWait = 200 * time.Millisecond

// rewindSlice is the time for which old blocks run again before new blocks get their turn.
const rewindSlice = 50 * time.Millisecond

// arrivals is the transaction manager's list of new payloads.
type arrivals struct {
	cursor   uint64
	payloads [][]byte
	err      error
}

// rewind returns to the blocks that have to run again, mostly because their payloads have arrived late, and reports whether there
// are more. Any member can make many blocks name a payload, and send that again and again. So new blocks get their turn in between,
// and all arrivals of one pass share one visit to each block.
func (x *Executor) rewind(ctx context.Context) (hasMore bool, err error) {
	if len(x.late) == 0 {
		err = x.readArrivals(ctx)
	}
	x.lock.Lock()
	x.late, x.due = append(x.late, x.due...), nil
	x.lock.Unlock()
	slices.Sort(x.late)
	if x.late = slices.Compact(x.late); err != nil {
		return false, err
	}
	defer func() { x.Agreement.hasLateBlocks.Store(len(x.late) > 0) }()
	hasRun := len(x.late) > 0
	for began := time.Now(); len(x.late) > 0 && x.late[0] <= x.Head.Number; x.late = x.late[1:] {
		if time.Since(began) > rewindSlice {
			return true, nil
		}
		x.hasRevisited = true
		if err := x.revisit(ctx, x.late[0]); err != nil {
			return false, fmt.Errorf("block %d: %w", x.late[0], err)
		}
	}
	x.late = nil // the rest have been undone
	if *x.arrived == x.savedCursor {
		return false, nil
	}
	// The cursor is saved after the blocks have run: a process that is killed between the two does both again.
	if err = x.Store.SaveCursor(*x.arrived, hasRun); err == nil {
		x.savedCursor = *x.arrived
	}
	return false, err
}

// readArrivals lists the blocks that lacked the payloads which have arrived, and marks them as relevant.
func (x *Executor) readArrivals(ctx context.Context) error {
	isRead := map[string]bool{}
	for began := time.Now(); time.Since(began) < arrivalsWait; {
		next, ok := x.nextArrivals(ctx)
		if !ok || next.err != nil || next.cursor == *x.arrived {
			return next.err
		}
		for _, payload := range next.payloads {
			if name := statedb.ArrivalName(payload); !isRead[string(name)] {
				blocks, err := x.Store.Arrived(name)
				if err != nil {
					return err
				}
				x.late, isRead[string(name)] = append(x.late, blocks...), true
			}
		}
		x.arrived = &next.cursor
	}
	return nil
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

// undoFrom undoes a block and all after it. It does nothing for 0.
func (x *Executor) undoFrom(block uint64) error {
	if block == 0 || block > x.Head.Number {
		return nil
	}
	return x.rollBack(block-1, false)
}
