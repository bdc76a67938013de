package changes

import (
	"context"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// backend has all that this package needs of a node. It changes no result: a decision takes effect only through the chain.
type backend struct {
	states
	contracts
	waits
	untaggedPast
	registry  *statedb.Registry
	store     store
	journal   journal
	executor  executor
	agreement agreement
	chain     *evm.Chain
	manager   *tm.Client
}

func newBackend(x *ledger.Executor) *backend {
	return &backend{
		states: x.Ledger, contracts: x.Ledger, waits: x.Ledger, untaggedPast: x.Ledger, registry: &x.Registry,
		store: x.Store, journal: x.Journal, executor: x, agreement: x.Agreement, chain: x.Chain, manager: x.Manager,
	}
}

// states reads the blocks that have run; see [ledger.Ledger] for this and the next three.
type states interface {
	Block() uint64
	Await(ctx context.Context, isSo func() bool) bool
	At(block uint64) (then *statedb.State, done func() error, err error)
	LatestState() (state *statedb.State, done func() error)
	Inspect() (_ ledger.Inspection, done func())
	LostBlocks() []ledger.LostBlocks
}

// contracts tells which contracts the node has, and whether a change may replace them.
type contracts interface {
	Contract(a common.Address) (parties []string, isPrivate bool)
	IsPrivate(a common.Address) bool
	WritableParties(contract common.Address) ([]string, error)
	ProposalAt(address *common.Address) *wire.Proposal
	Mandatory(a common.Address) []string
	AllParties() []string
	Size(group common.Hash) int
	MayHaveMissedRemoval(parties []string) bool
	CheckNotTaken(p *wire.Proposal, contract common.Address) error
	CheckNotUsedSince(p *wire.Proposal, contract common.Address, block uint64) error
}

// waits has the paused groups and the notices, on which the operator votes.
type waits interface {
	CurrentHolds() ledger.Holds
	Ballot(group common.Hash, own []string) (statedb.Ballot, error)
	BetweenBlocks(do func())
	ProposalOfNotice(ctx context.Context, manager *tm.Client, n statedb.Notice) (*wire.Proposal, error)
}

// untaggedPast has what it takes to make a group from an earlier release final.
type untaggedPast interface {
	NeedsTags(identity *tm.Identity, parties []string) bool
	NotFinal() (all [][]string)
	WiderNotFinal(parties []string) [][]string
	MayReadOthers(parties []string) bool
	FirstUntaggedUse(parties []string, after uint64) (uint64, error)
	HasUntaggedEffect(parties []string, after uint64) (bool, error)
	SnapshotOfGroup(parties []string, block uint64) (s *statedb.Snapshot, err error)
}

// store is a part of [statedb.Store] that only reads.
type store interface {
	EachWaiting(group common.Hash, visit func(statedb.Waiting) bool) error
	DigestAt(contract common.Address, block uint64) (digest common.Hash, since uint64, _ error)
	EffectAt(change common.Hash, block uint64) (effect common.Hash, since uint64, _ error)
}

// journal is the part of [statedb.Journal] that a vote needs.
type journal interface {
	HasServed(group common.Hash, at wire.Position) (bool, error)
	SavePromise(group common.Hash, promised statedb.Promise) error
}

// executor is a part of [ledger.Executor].
type executor interface {
	IsSyncing() bool
	Wait(ctx context.Context, block uint64) error
	Revisit(block uint64)
}

// agreement is a part of [ledger.Agreement].
type agreement interface {
	Check(ctx context.Context, scope ledger.Scope) (err error)
	CheckUnused(ctx context.Context, addresses []common.Address) (err error)
	AwaitCompared(ctx context.Context, parties []string) (err error)
	IsBehindWith(contract common.Address) bool
	AllStopped() []ledger.Stopped
	Describe(h ledger.FirstWait) string
	OwnerOf(account common.Address) string
}
