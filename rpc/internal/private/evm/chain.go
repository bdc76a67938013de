package evm

import (
	"cmp"
	"context"
	"errors"
	"math/big"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Chain provides what transactions run on: geth's blocks with their payloads, its rules and its public state.
type Chain struct {
	Geth          *rpc.Client
	Manager       *tm.Client
	Registry      *statedb.Registry
	Genesis       atomic.Pointer[common.Hash]        // set before the first block runs
	RulesContract common.Address                     // see Settings
	IdleTime      func() (uint64, bool)              // see Settings
	Config        atomic.Pointer[params.ChainConfig] // set before the first block runs
	Latest        atomic.Pointer[types.Header]       // of the last block that has run, if known
}

// ChainConfig returns the chain's rules, or nil while the executor is starting.
func (c *Chain) ChainConfig() *params.ChainConfig { return c.Config.Load() }

// id returns the bytes by which a decision names this chain.
func (c *Chain) id() [8]byte { return [8]byte(cmp.Or(c.Genesis.Load(), new(common.Hash))[:]) }

// Height returns the number of geth's latest block.
func (c *Chain) Height(ctx context.Context) (uint64, error) {
	var latest hexutil.Uint64
	err := c.Geth.CallContext(ctx, &latest, "eth_blockNumber")
	return uint64(latest), err
}

func (c *Chain) RequireConfig() (*params.ChainConfig, error) {
	if config := c.ChainConfig(); config != nil {
		return config, nil
	}
	return nil, errors.New("private transactions are starting")
}

func (c *Chain) NewMachine(ctx context.Context, config *params.ChainConfig, header *types.Header) *Machine {
	return &Machine{
		Geth: c.Geth, Config: config, header: header, public: NewPublic(ctx, c.Geth, header.Hash()),
		rulesContract: c.RulesContract, registry: c.Registry,
	}
}

// MachineAt returns a machine with the context and the public state of a block.
func (c *Chain) MachineAt(ctx context.Context, block uint64) (*Machine, error) {
	config, err := c.RequireConfig()
	if err != nil {
		return nil, err
	}
	header := c.Latest.Load()
	if header == nil || header.Number.Uint64() != block {
		if header, err = HeaderAt(ctx, c.Geth, block); err != nil {
			return nil, err
		}
	}
	return c.NewMachine(ctx, config, header), nil
}

// Simulate runs a transaction on a state, in the context of the state's block, with at most the gas that this block allows.
func (c *Chain) Simulate(ctx context.Context, state *statedb.State, t *wire.Transaction, tracer *tracing.Hooks) (*Overlay, *core.ExecutionResult, error) {
	machine, err := c.MachineAt(ctx, state.Block)
	if err != nil {
		return nil, nil, err
	}
	machine.Tracer = tracer
	if t.IsPending {
		machine.advance()
	} else if c.IdleTime != nil && !t.AtBlockTime {
		if now, ok := c.IdleTime(); ok {
			machine.setTime(now)
		}
	}
	limited := *t
	limited.Gas = min(t.Gas, wire.MaxGas(machine.Rules()))
	return machine.Run(ctx, state, &limited, common.Hash{}, 0)
}

// setTime gives the machine a copy of its header with another time. A fork begins only with a real block.
func (m *Machine) setTime(now uint64) {
	present := *m.header
	if m.Config.LatestFork(now) == m.Config.LatestFork(present.Time) {
		present.Time = now
	}
	m.header = &present
}

// advance moves the machine into the next block, at the present time. It keeps the public state of its own block.
func (m *Machine) advance() {
	parent := m.header
	m.setTime(max(parent.Time+1, uint64(time.Now().Unix())))
	m.header.Number, m.header.ParentHash = new(big.Int).Add(parent.Number, common.Big1), parent.Hash()
}

// Fatal is an error that a retry cannot fix.
type Fatal struct{ Cause error }

func (f Fatal) Error() string { return f.Cause.Error() }

// GroupIn returns the group of some parties in a state.
func (c *Chain) GroupIn(state *statedb.State, parties []string) (*statedb.Group, error) {
	config, err := c.RequireConfig()
	if err != nil {
		return nil, err
	}
	g, err := state.Group(wire.PartiesHash(parties))
	return g.Describe(config.ChainID, parties), err
}
