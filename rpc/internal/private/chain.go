package private

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// chain provides what transactions run on: geth's blocks with their payloads, its rules and its public state.
type chain struct {
	geth          *rpc.Client
	manager       *tm.Client
	registry      *registry
	genesis       atomic.Pointer[common.Hash]        // set before the first block runs
	rulesContract common.Address                     // see Settings
	idleTime      func() (uint64, bool)              // see Settings
	config        atomic.Pointer[params.ChainConfig] // set before the first block runs
	latest        atomic.Pointer[types.Header]       // of the last block that has run, if known
}

// ChainConfig returns the chain's rules, or nil while the executor is starting.
func (c *chain) ChainConfig() *params.ChainConfig { return c.config.Load() }

// id returns the bytes by which a decision names this chain.
func (c *chain) id() [8]byte { return [8]byte(cmp.Or(c.genesis.Load(), new(common.Hash))[:]) }

// height returns the number of geth's latest block.
func (c *chain) height(ctx context.Context) (uint64, error) {
	var latest hexutil.Uint64
	err := c.geth.CallContext(ctx, &latest, "eth_blockNumber")
	return uint64(latest), err
}

func (c *chain) chainConfig() (*params.ChainConfig, error) {
	if config := c.ChainConfig(); config != nil {
		return config, nil
	}
	return nil, errors.New("private transactions are starting")
}

func (c *chain) newMachine(ctx context.Context, config *params.ChainConfig, header *types.Header) *machine {
	return &machine{
		geth: c.geth, config: config, header: header, public: newPublic(ctx, c.geth, header.Hash()),
		rulesContract: c.rulesContract, registry: c.registry,
	}
}

// machineAt returns a machine with the context and the public state of a block.
func (c *chain) machineAt(ctx context.Context, block uint64) (*machine, error) {
	config, err := c.chainConfig()
	if err != nil {
		return nil, err
	}
	header := c.latest.Load()
	if header == nil || header.Number.Uint64() != block {
		if header, err = headerAt(ctx, c.geth, block); err != nil {
			return nil, err
		}
	}
	return c.newMachine(ctx, config, header), nil
}

// simulate runs a transaction on a state, in the context of the state's block, with at most the gas that this block allows.
func (c *chain) simulate(ctx context.Context, state *privateState, t *Transaction, tracer *tracing.Hooks) (*guard, *core.ExecutionResult, error) {
	machine, err := c.machineAt(ctx, state.block)
	if err != nil {
		return nil, nil, err
	}
	machine.tracer = tracer
	if c.idleTime != nil && !t.AtBlockTime {
		// A fork begins only with a block.
		if now, ok := c.idleTime(); ok && machine.config.LatestFork(now) == machine.config.LatestFork(machine.header.Time) {
			present := *machine.header
			present.Time = now
			machine.header = &present
		}
	}
	limited := *t
	limited.Gas = min(t.Gas, maxGas(machine.rules()))
	return machine.run(ctx, state, &limited, common.Hash{}, 0)
}
