package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// Reasons for which the gate refuses.
const (
	ReasonSyncing    = "syncing"    // the block has not run, or payloads are being fetched
	ReasonFailed     = "failed"     // no block runs
	ReasonHeld       = "held"       // the chain shows a payload that this node lacks
	ReasonIncomplete = "incomplete" // a party that is away may have payloads without tags
	ReasonStopped    = "stopped"    // another party has a different state
	ReasonNoHistory  = "no_history" // this node became a party after the block, or has lost the key that it had then
)

// A Refusal is the gate's reason not to answer.
type Refusal struct{ Reason, Text string }

func (r *Refusal) Error() string { return r.Text }

// ErrorData is the data of the JSON-RPC error.
func (r *Refusal) ErrorData() any { return map[string]string{"reason": r.Reason} }

func refusal(reason, format string, values ...any) error {
	return &Refusal{reason, fmt.Sprintf(format, values...)}
}

// ReasonOf returns the reason of a refusal, and "" for any other error.
func ReasonOf(err error) string {
	if refused := (*Refusal)(nil); errors.As(err, &refused) {
		return refused.Reason
	}
	return ""
}

// ErrPublic is the gate's answer for addresses of which none is a private contract of this node.
var ErrPublic = errors.New("the request concerns no private contract")

// A Scope is what a request reads. The zero value reads only the node's lists, which may change.
type Scope struct {
	Addresses    []common.Address
	Earlier      uint64        // number of blocks before, in which the results are read too
	ReadsState   bool          // of those addresses, which the node must have had at the block
	BeforeImport bool          // the past of those addresses, or of all, on a chain whose private history the node lacks
	Publishes    bool          // data for those addresses, so that any doubt is a reason to refuse
	ShownBy      []string      // the group at whose URL those addresses are read
	Parties      []string      // all results of this group up to the block
	OnlyNonces   bool          // of that group, which a stopped contract leaves right
	WholeChain   bool          // also the results of the groups that have had its chain id before
	Change       *ChangeFilter // the effect of these changes of parties
	Transaction  *common.Hash  // the result of this transaction of the block
	WholeBlock   bool          // the results of all transactions of the block
	AllGroups    bool          // all results up to the block
}

// A View reads the private results up to a block.
type View struct {
	Block uint64
	Readers
}

// Readers are the methods of a [Reader] that need the gate's consent.
type Readers interface {
	Mandatory(a common.Address) []string
	Code(a common.Address, block uint64) ([]byte, error)
	Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error)
	Nonce(a common.Address, block uint64) (uint64, error)
	StorageRoot(a common.Address, block uint64) (common.Hash, error)
	Creation(a common.Address) (*common.Hash, error)
	FinalGroupOf(a common.Address, block uint64) (common.Hash, error)
	GroupNonce(parties []string, account common.Address, block uint64) (uint64, error)
	Receipt(tx common.Hash, block uint64) (*wire.Receipt, error)
	Results(block uint64) (statedb.Block, error)
	Logs(ctx context.Context, query LogQuery) ([]*types.Log, error)
	LogsBefore(chain statedb.GroupChain, block uint64, transaction uint) (uint, error)
	Call(ctx context.Context, t *wire.Transaction, block uint64) (*wire.Result, error)
	TraceCall(ctx context.Context, t *wire.Transaction, block uint64, tracer *tracing.Hooks) (*wire.Result, error)
	Trace(ctx context.Context, block uint64, tracers map[common.Hash]*tracing.Hooks) error
	WithPending(ctx context.Context, block uint64, markers []*types.Transaction) (Readers, error)
}

// Guarded is the part of a [Node] that a gate guards.
type Guarded interface {
	Readers
	// Judge returns a Refusal if the node cannot answer for a scope now, and ErrPublic if it has none of the scope's addresses.
	Judge(block uint64, scope Scope) error
	// Moved returns a channel that is closed when Judge may have another answer.
	Moved() <-chan struct{}
	Contract(a common.Address) (parties []string, isPrivate bool)
	IsNoParty() bool
}

// A Gate decides whether the node may answer a request. Handlers get private results only from it.
type Gate struct {
	node Guarded
	// isPublic reports whether the public state shows that an address is no private contract.
	isPublic func(context.Context, common.Address) bool
}

// NewGate returns the gate of a node.
func NewGate(node Guarded, isPublic func(context.Context, common.Address) bool) *Gate {
	return &Gate{node, isPublic}
}

// Enter returns a view of a block, ErrPublic, or a [Refusal]. It waits some time for a node that is catching up.
func (g *Gate) Enter(ctx context.Context, block uint64, scope Scope, patience time.Duration) (*View, error) {
	var timeout <-chan time.Time
	for {
		moved := g.node.Moved()
		err := g.node.Judge(block, scope)
		if err == nil {
			return &View{block, g.node}, nil
		}
		reason := ReasonOf(err)
		if reason != "" && timeout == nil {
			// Public addresses never wait. Looking them up costs requests to geth, so it is left until it matters.
			if timeout = time.After(patience); len(scope.Addresses) > 0 {
				if scope.Addresses = g.withoutPublic(ctx, scope.Addresses); len(scope.Addresses) == 0 {
					return nil, ErrPublic
				}
				continue
			}
		}
		if reason != ReasonSyncing && reason != ReasonFailed && reason != ReasonHeld {
			return nil, err
		}
		select {
		case <-moved:
		case <-timeout:
			// A node that takes no part in private contracts serves the public chain even while its executor stands still.
			if (scope.AllGroups || len(scope.Addresses) > 0) && !scope.Publishes && g.node.IsNoParty() {
				return nil, ErrPublic
			}
			return nil, err
		case <-ctx.Done():
			return nil, err
		}
	}
}

func (g *Gate) withoutPublic(ctx context.Context, addresses []common.Address) []common.Address {
	return slices.DeleteFunc(slices.Clone(addresses), func(a common.Address) bool {
		_, isPrivate := g.node.Contract(a)
		return !isPrivate && g.isPublic(ctx, a)
	})
}
