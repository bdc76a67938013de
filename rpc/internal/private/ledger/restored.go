package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// RestoredFile is the file in the store's directory in which `quorumkit restore` names the last block of a backup's chain.
const RestoredFile = "restored-at"

// undoAfterBackup undoes the blocks that a restored network has lost. A backup copies one node after the other, so the
// private state of most nodes is newer than the backup's chain, which continues with other blocks.
func (x *Executor) undoAfterBackup(ctx context.Context) error {
	path := filepath.Join(x.Store.Path, RestoredFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	hash := strings.TrimSpace(string(content))
	var last *types.Header
	if err := x.geth.CallContext(ctx, &last, "eth_getHeaderByHash", hash); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if last == nil {
		return fmt.Errorf("geth does not have the last block of the backup yet, %s", hash)
	}
	number := last.Number.Uint64()
	seen := max(x.Head.Number, x.Head.Scanned, x.Registry.Latest().Block()) // a decision reaches the disk before the head does
	if err = cmp.Or(x.promiseLostVotes(ctx, number), x.forgetServed(ctx, number)); err == nil && seen > number {
		err = x.rollBack(min(number, x.Head.Number), true)
	}
	if err == nil && x.tip.Number > number {
		err = cmp.Or(x.setTip(number, last.Hash()), x.Store.Sync())
	}
	if err != nil {
		return err
	}
	return os.Remove(path)
}

// leaveChainAfter undoes the blocks after one. It takes several steps, so the file lets a process that is killed finish them.
func (x *Executor) leaveChainAfter(ctx context.Context, last common.Hash) error {
	path := filepath.Join(x.Store.Path, RestoredFile)
	file, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_SYNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteString(last.Hex())
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return err
	}
	return x.undoAfterBackup(ctx)
}

// noteOutdatedKeys stores this node's keys if a record shows that one which it lacks has replaced them. It was then restored from before
// a rotation, and cannot read the records for that key. The thief of a key can write such records too, so any further key counts.
func (x *Executor) noteOutdatedKeys(ctx context.Context, d *wire.Decided) error {
	if d.Content().Kind != wire.Retirement || wire.IsSubset(d.Motion.Parties, d.Own) || !x.mayHaveSigned(d) {
		return nil
	} else if verified, err := x.Manager.OpenRecord(ctx, d.Record); verified == nil {
		return err
	} else if err := x.noteKeyLoss(ctx, d); err != nil {
		return err
	}
	return x.Store.SaveOutdatedKeys(x.Manager.LastIdentity().Keys)
}

// undoForNewKeys has such a node read the whole chain again, once it has a further key.
func (x *Executor) undoForNewKeys(ctx context.Context) error {
	if outdated, isNoted, err := x.Store.OutdatedKeys(); !isNoted || err != nil {
		return err
	} else if identity, err := x.Manager.Identity(ctx); err != nil || wire.IsSubset(identity.Keys, outdated) {
		return err
	}
	if err := x.rollBack(0, true); err != nil {
		return err
	}
	return x.Store.ForgetOutdatedKeys()
}

// promiseLostVotes takes the node to have voted on all that holds it. It may have done so on the lost chain, with the hash of a block
// that remains, and another party can send such a vote again. So the node withdraws it before it runs one of these steps.
func (x *Executor) promiseLostVotes(ctx context.Context, last uint64) error {
	identity, err := x.Manager.Identity(ctx)
	if err != nil {
		return err
	}
	waits, err := x.Journal.FirstWaits(x.Head.Number+1, last) // the state is behind the journal if it was copied during a repair
	if err != nil {
		return err
	}
	others := wire.Without(x.Registry.Opened(), slices.Collect(maps.Keys(waits))...)
	for _, group := range slices.AppendSeq(others, maps.Keys(waits)) {
		votes, err := x.Ballot(group, identity.Keys)
		if err != nil {
			return err
		}
		// The state may be newer than the chain, and then has the votes themselves.
		firsts := append(votes.FirstsAfter(last), x.holds[group].At, votes.Open.First, wire.PositionOf(waits[group], 0))
		if !votes.IsVoid(votes.Promised.First) {
			firsts = append(firsts, votes.Promised.First)
		}
		if firsts = slices.DeleteFunc(firsts, func(at wire.Position) bool { return at == 0 || at.Block() > last }); len(firsts) > 0 {
			if err := x.promiseFrom(group, votes, slices.Min(firsts), last); err != nil {
				return err
			}
		}
	}
	return x.Journal.SaveRestoredAt(last)
}

// promiseForOldSteps is promiseLostVotes for the steps of a block that begin to wait only now, as the state is older than the chain.
func (x *Executor) promiseForOldSteps(r *blockRun) error {
	if len(r.Waiting) == 0 || r.block.Number() <= x.lastServed.Number { // those have run before the restore, or since
		return nil
	}
	last, err := x.Journal.RestoredAt()
	if err != nil || r.block.Number() > last {
		return err
	}
	for _, step := range r.Waiting {
		for _, group := range step.Groups {
			votes, err := x.Ballot(group, x.Manager.LastIdentity().Keys)
			if err == nil && step.Lacks() && votes.Promised.Last.Block() < r.block.Number() {
				err = x.promiseFrom(group, votes, step.At, last)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// promiseFrom stores a promise for all steps from one on, with a higher number than that of any lost vote. The clock gives that
// number, as an earlier restore from the same backup has begun with the same votes.
func (x *Executor) promiseFrom(group common.Hash, votes statedb.Ballot, first wire.Position, last uint64) error {
	promised := statedb.Promise{
		Number: max(votes.Number+1, uint64(time.Now().UnixMicro())), Span: wire.Span{First: first, Last: wire.PositionOf(last, wire.LastStep)},
		Served: votes.Served,
	}
	return x.Journal.SavePromise(group, promised)
}
