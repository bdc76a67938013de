package ledger

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// errStartOver says that the executor has gone back, so that the blocks which it has fetched are not the next.
var errStartOver = errors.New("earlier blocks run again")

// runBlock runs the private transactions of a block, and commits their results atomically. With isLatest it syncs them to
// the disk.
func (x *Executor) runBlock(ctx context.Context, b *statedb.Fetched, isLatest bool) error {
	x.running.Lock()
	defer x.running.Unlock()
	if b.Number() > x.tip.Number {
		if err := x.setTip(b.Number(), b.Hash); err != nil {
			return err
		}
	}
	if isLatest {
		if err := x.EndUntagged(b); err != nil {
			return err
		}
	}
	from := x.Head
	if err := x.learn(ctx, b); err != nil || x.Head != from {
		return cmp.Or(err, errStartOver)
	}
	if len(b.Decisions) > 0 {
		defer x.OnDecision()
	}
	to := statedb.Head{Number: b.Number(), Hash: b.Hash, Scanned: max(b.Number(), x.Head.Scanned)}
	if len(b.Candidates) == 0 && len(x.Registry.StepsIn(b.Number())) == 0 {
		var err error
		x.lock.Lock()
		if x.isAtNewBlock(to.Number) {
			err = x.noteChecked(statedb.Head{Number: to.Number, Hash: to.Hash})
		}
		x.setHead(to, b.Header)
		x.publish(statedb.Block{Number: to.Number, Hash: to.Hash}) // subscribers also wait for its public logs
		x.lock.Unlock()
		x.Agreement.blockRan(nil)
		return errors.Join(err, x.saveHead())
	}
	r := x.newRun(ctx, x.Chain, x.Store.StateAt(b.Number()-1), b)
	if err := r.run(); err != nil {
		return err
	}
	if r.List != nil {
		return cmp.Or(x.enforceList(r.List), errStartOver)
	}
	if err := x.unopened.Add(r.UnopenedBy); err != nil {
		return err
	}
	if b.Number() > from.Scanned {
		if err := errors.Join(x.promiseForOldSteps(r), x.noteLeftOut(r, new(statedb.StoredBlock))); err != nil {
			return err
		}
	}
	return x.commit(r, to, nil, isLatest)
}

// commit stores the results of a block and makes them visible. before has the block's earlier results, if these add to them.
func (x *Executor) commit(r *blockRun, to statedb.Head, before *statedb.StoredBlock, sync bool) error {
	wasChecked := r.block.Number() <= x.checked
	if wasChecked { // a process that is killed before the guard has seen the new results checks them at its next start
		if err := x.saveCheckedUpTo(r.block.Number()-1, false); err != nil {
			return err
		}
	}
	stored, changed, err := x.Store.Commit(to, r.block, r.Results, before, sync)
	if err != nil {
		return err
	}
	isNew := before == nil && x.isAtNewBlock(to.Number)
	if slices.ContainsFunc(r.Executed, func(e statedb.Executed) bool { return e.Version < wire.Version4 }) {
		err = x.noteHadUntagged()
	}
	if err == nil && (isNew || wasChecked) {
		err = x.checkBlock(r.block.Number(), stored)
	}
	if err == nil && wasChecked {
		err = x.saveChecked(false)
	}
	if err = cmp.Or(err, x.moveTo(to, r, stored, before, changed, isNew && err == nil)); err != nil {
		return evm.Fatal{Cause: err} // the store is ahead of the cache
	}
	x.Agreement.blockRan(changed)
	if r.HasApprovals || before != nil {
		x.OnDecision()
	}
	return nil
}

// moveTo makes the committed results of a block visible.
func (x *Executor) moveTo(to statedb.Head, r *blockRun, stored, before *statedb.StoredBlock, changed []common.Address, isChecked bool) error {
	x.lock.Lock()
	defer x.lock.Unlock()
	if isChecked {
		if err := x.noteChecked(statedb.Head{Number: to.Number, Hash: to.Hash}); err != nil {
			return err
		}
	}
	for _, contract := range changed {
		if r.State.ChangesAccount(contract) {
			if err := x.Directory.Update(r.State, contract); err != nil {
				return err
			}
		}
	}
	if before != nil {
		x.setHead(to, x.Chain.Latest.Load())
		x.publish(statedb.Block{Number: to.Number, Hash: to.Hash}) // subscribers that were held back go on by themselves
		return x.loadHolds()
	}
	x.setHead(to, r.block.Header)
	x.publish(stored.Block(to.Number, false))
	if len(stored.Waiting) > 0 {
		return x.loadHolds()
	}
	return nil
}

// saveHead saves the head from time to time while blocks have no results to commit.
func (x *Executor) saveHead() error {
	if time.Since(x.saved) < saveInterval {
		return nil
	}
	x.saved = time.Now()
	return x.Store.SaveHead(x.Head)
}
