package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// restoredFile is the file in the store's directory in which `quorumkit restore` names the last block of a backup's chain.
const restoredFile = "restored-at"

// undoAfterBackup undoes the blocks that a restored network has lost. A backup copies one node after the other, so the
// private state of most nodes is newer than the backup's chain, which continues with other blocks.
func (x *Executor) undoAfterBackup(ctx context.Context) error {
	path := filepath.Join(x.store.path, restoredFile)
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
	if err = cmp.Or(x.promiseLostVotes(ctx, number), x.forgetServed(number)); err == nil && max(x.head.Number, x.head.Scanned) > number {
		err = x.rollBack(min(number, x.head.Number), true)
	}
	if err != nil {
		return err
	}
	return os.Remove(path)
}

// leaveChainAfter undoes the blocks after one. It takes several steps, so the file lets a process that is killed finish them.
func (x *Executor) leaveChainAfter(ctx context.Context, last common.Hash) error {
	if err := os.WriteFile(filepath.Join(x.store.path, restoredFile), []byte(last.Hex()), 0o600); err != nil {
		return err
	}
	return x.undoAfterBackup(ctx)
}

// lostVotes is more than the number of votes that a node can have cast in a group on a chain that was lost.
const lostVotes = 1 << 32

// promiseLostVotes takes the node to have voted on all that holds it. It may have done so on the lost chain, with the hash of a block
// that remains, and another party can send such a vote again. So the node withdraws it before it runs one of these steps.
func (x *Executor) promiseLostVotes(ctx context.Context, last uint64) error {
	identity, err := x.manager.Identity(ctx)
	if err != nil {
		return err
	}
	for _, group := range x.registry.opened() {
		votes, err := x.ballot(group, identity.Keys)
		if err != nil {
			return err
		}
		// The state may be newer than the chain, and then has the votes themselves.
		firsts := []position{x.holds[group].At, votes.open.First, votes.promised.First}
		for _, each := range votes.voided {
			if each.in > last {
				firsts = append(firsts, each.First)
			}
		}
		if firsts = slices.DeleteFunc(firsts, func(at position) bool { return at == 0 || at.block() > last }); len(firsts) == 0 {
			continue
		}
		promised := promise{Number: votes.number + lostVotes, Span: span{slices.Min(firsts), positionOf(last, lastStep)}, IsWide: true}
		if err := save(x.journal.db, key(promiseKey, group[:]), promised, pebble.Sync); err != nil {
			return x.journal.blame(err)
		}
	}
	return nil
}
