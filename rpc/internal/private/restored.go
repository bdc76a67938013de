package private

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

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
	if err = x.forgetServed(number); err == nil && max(x.head.Number, x.head.Scanned) > number {
		err = x.rollBack(min(number, x.head.Number), true)
	}
	if err != nil {
		return err
	}
	return os.Remove(path)
}
