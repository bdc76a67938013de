package privateapi

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/changes"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// executor has all that the methods need of a [private.Node] and its transaction manager.
type executor interface {
	directory
	groupReader
	sender
	changer
	manager
}

// directory tells what the node has, and how far it has run. Results are not here: handlers get them from the gate.
type directory interface {
	Status() private.Status
	Block() uint64
	Reached() uint64
	Moved() <-chan struct{}
	WatchCatchUp() (hasCaughtUp func() bool)
	KnowsAllContracts() bool
	HasStoppedGroup() bool
	LostBlocks() []ledger.LostBlocks
	Blocks(ctx context.Context) <-chan statedb.Block
	Contract(a common.Address) (parties []string, isPrivate bool)
	Marker(alias common.Hash) (common.Hash, bool)
	Payload(ctx context.Context, hash []byte) (*wire.Transaction, error)
	Announced(ctx context.Context, tx common.Hash) (*wire.Transaction, error)
	ChainConfig() *params.ChainConfig
	MaxGas(ctx context.Context) (uint64, error)
}

// sender checks transactions and delivers their payloads; see [private.Sender].
type sender interface {
	Prepare(ctx context.Context, t *wire.Transaction, from string, to []string) (private.MarkerFunc, error)
	DeliverStored(ctx context.Context, tx *types.Transaction, options *wire.Transaction, from string, to []string) error
	PartiesOfNew(ctx context.Context, from string, to []string) ([]string, error)
	DecidesOnParties(t *wire.Transaction) bool
}

// groupReader finds groups, which wallets see as chains; see [ledger.Reader].
type groupReader interface {
	GroupOf(parties []string, block uint64) (*statedb.Group, error)
	GroupWithChainID(ctx context.Context, chainID, block uint64) (*statedb.Group, error)
	Groups(ctx context.Context, block uint64) ([]*statedb.Group, error)
	CheckSignedFor(parties []string) error
	RememberGroup(parties []string) error
	GroupFacts(parties []string) (contracts int, isFinal bool)
	HolderAfter(g *statedb.Group, block uint64) (*statedb.Group, error)
	ChainOf(g *statedb.Group) (statedb.GroupChain, error)
	TenuresOf(chainID uint64) ([]statedb.Tenure, error)
	PastChain(chainID uint64) (statedb.GroupChain, error)
}

// changer lists and changes parties; see [changes.Changes] and [changes.Keeper].
type changer interface {
	Contracts(ctx context.Context, page changes.Page) ([]changes.ContractInfo, error)
	PartyChanges() ([]changes.PartyChange, error)
	Extensions() ([]changes.Extension, error)
	PlanChange(ctx context.Context, request wire.ChangeRequest) (*changes.Plan, error)
	Warnings(ctx context.Context, proposal common.Address) ([]changes.Warning, error)
	GroupAfter(proposal common.Address) (*changes.GroupAfter, error)
	StageImport(parts []changes.ImportPart) error
	StagedStorageRoot(contract common.Address) (common.Hash, error)
	DiscardImport() error
	CheckNoNotice(ctx context.Context, parties []string) error
	AnswerNotice(ctx context.Context, proposal common.Address, accepts bool) (*common.Hash, error)
	Void(ctx context.Context, id common.Hash, approves bool) (*common.Hash, error)
	Acknowledge(ctx context.Context, id common.Hash) (bool, error)
}

// manager is the part of [tm.Client] that the methods use.
type manager interface {
	Members(ctx context.Context) ([]tm.Member, error)
	KeyOf(ctx context.Context, nameOrKey string) (string, error)
	Names(keys ...string) []string
	Describe(keys ...string) string
	WithNames(message string) string
	ErrorWithNames(err error) error
	Stored(ctx context.Context, hash []byte) ([]byte, error)
}
