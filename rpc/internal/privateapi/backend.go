package privateapi

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/tm"
)

// executor has all that the methods need of a [private.Node] and its transaction manager.
type executor interface {
	progress
	stateReader
	groupReader
	historyReader
	caller
	sealer
	changer
	manager
}

// progress tells how far private transactions have run; see [private.Executor].
type progress interface {
	Status() private.Status
	Block() uint64
	IsSyncing() bool
	IsCurrent() bool
	Wait(ctx context.Context, block uint64) error
	WaitForPayloads(ctx context.Context, parties []string) error
	CheckComplete(parties []string) error
	Blocks(ctx context.Context) <-chan private.Block
}

// stateReader reads private contracts; see [private.Reader].
type stateReader interface {
	Contract(a common.Address) (parties []string, isPrivate bool)
	Mandatory(a common.Address) []string
	Code(a common.Address, block uint64) ([]byte, error)
	Storage(a common.Address, slot common.Hash, block uint64) (common.Hash, error)
	Nonce(a common.Address, block uint64) (uint64, error)
	StorageRoot(a common.Address, block uint64) (common.Hash, error)
	Creation(a common.Address) (*common.Hash, error)
}

// groupReader finds groups, which wallets see as chains; see [private.Reader].
type groupReader interface {
	GroupOf(parties []string, block uint64) (*private.Group, error)
	GroupWithChainID(ctx context.Context, chainID, block uint64) (*private.Group, error)
	Groups(ctx context.Context, block uint64) ([]*private.Group, error)
	RememberGroup(parties []string) error
	ContractCounts() func(parties []string) int
	GroupNonce(parties []string, account common.Address, block uint64) (uint64, error)
}

// historyReader reads private transactions and their results; see [private.Reader].
type historyReader interface {
	Marker(alias common.Hash) (common.Hash, bool)
	Payload(ctx context.Context, hash []byte) (*private.Transaction, error)
	Receipt(tx common.Hash) (*private.Receipt, error)
	Results(block uint64) (private.Block, error)
	Logs(ctx context.Context, query private.LogQuery) ([]*types.Log, error)
}

// caller runs calls and traces; see [private.Reader].
type caller interface {
	ChainConfig() *params.ChainConfig
	MaxGas(ctx context.Context) (uint64, error)
	Call(ctx context.Context, t *private.Transaction, block uint64) (*private.Result, error)
	TraceCall(ctx context.Context, t *private.Transaction, block uint64, tracer *tracing.Hooks) (*private.Result, error)
	Trace(ctx context.Context, block uint64, tracers map[common.Hash]*tracing.Hooks) error
}

// sealer checks transactions and delivers their payloads; see [private.Sender].
type sealer interface {
	Seal(ctx context.Context, t *private.Transaction, from string, to []string) ([]byte, error)
	SealStored(ctx context.Context, tx *types.Transaction, options *private.Transaction, from string, to []string) error
	PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error)
	DecidesOnParties(t *private.Transaction) bool
}

// changer lists and changes parties; see [private.Changes].
type changer interface {
	Contracts(ctx context.Context, page private.Page) ([]private.ContractInfo, error)
	PartyChanges() ([]private.PartyChange, error)
	Extensions() ([]private.Extension, error)
	PlanChange(ctx context.Context, request private.ChangeRequest) (*private.Plan, error)
	Warnings(ctx context.Context, proposal common.Address) ([]private.Warning, error)
	GroupAfter(proposal common.Address) (*private.GroupAfter, error)
	StageImport(parts []private.ImportPart) error
	StagedStorageRoot(contract common.Address) (common.Hash, error)
	DiscardImport() error
}

// manager is the part of [tm.Client] that the methods use.
type manager interface {
	Members(ctx context.Context) ([]tm.Member, error)
	KeyOf(ctx context.Context, nameOrKey string) (string, error)
	Names(keys ...string) []string
	Describe(keys ...string) string
	WithNames(message string) string
	Stored(ctx context.Context, hash []byte) ([]byte, error)
}
