package queue

import (
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common"
)

// Chain is what the queue needs of the executor and the outbox.
type Chain interface {
	// Moved returns a channel that is closed when the executor may have run another block.
	Moved() <-chan struct{}
	// Head returns the newest block, whose private transactions may not have run yet.
	Head(ctx context.Context) (uint64, error)
	// Nonces returns the last block that has run, and the next nonces of some accounts in a transaction's group. It fails while
	// results of the group may be missing. If the node has left the group, the block comes with a [Never].
	Nonces(ctx context.Context, tx Tx, accounts []common.Address) (block uint64, nonces []uint64, err error)
	// HasRun reports whether a transaction has used its nonce, with any node's marker.
	HasRun(hash common.Hash) bool
	// IsOnItsWay reports whether the outbox has a marker.
	IsOnItsWay(marker common.Hash) bool
	// WhyNothing returns why a marker that has left the outbox has done nothing.
	WhyNothing(ctx context.Context, marker common.Hash) string
	// Send sends transactions to their group's present parties. It returns an outcome for each of the first few, at least one.
	Send(ctx context.Context, r Round) []Outcome
}

// A Round has transactions of one account with consecutive nonces.
type Round struct {
	Txs []Tx
	// IsFirst is set if all earlier transactions of the account have run.
	IsFirst bool
	// After is the marker of the transaction before them, and Replaces the marker whose place the only transaction takes.
	After, Replaces common.Hash
	// Reserve counts the gas of Txs[i], unless the group's transactions that are on their way would then exceed a limit.
	Reserve func(i int, gas, limit uint64) bool
}

// IsReplacement reports whether the round replaces a marker.
func (r Round) IsReplacement() bool { return r.Replaces != common.Hash{} }

// An Outcome is a transaction's marker, or the reason why it has none. The queue tries again after any error but a [Never].
type Outcome struct {
	Marker common.Hash
	Err    error
}

// ErrLater is the outcome of a transaction that has to wait for earlier ones. It is no reason to refuse the transaction.
var ErrLater = errors.New("it waits for earlier transactions")

// Never is an error that waiting does not change.
type Never struct{ Cause error }

func (n Never) Error() string { return n.Cause.Error() }
func (n Never) Unwrap() error { return n.Cause }

func isNever(err error) bool { return errors.As(err, new(Never)) }
