package evm

import (
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// retry is an error that says nothing about the transaction, which has to run again. It is also used as a panic value where
// go-ethereum takes no error.
type retry struct{ error }

func (r retry) Unwrap() error { return r.error }

// Machine runs transactions in one block.
type Machine struct {
	Geth   *rpc.Client
	Config *params.ChainConfig
	header *types.Header
	public *public
	Tracer *tracing.Hooks // may be nil

	rulesContract common.Address
	registry      *statedb.Registry
	Check         func(*Overlay) error // may refuse to keep the result of a transaction; may be nil
}

func (m *Machine) Rules() params.Rules { return m.Config.Rules(m.header.Number, true, m.header.Time) }

// Run runs a transaction on go-ethereum's EVM. It returns an error only if there is no result. The guard has the reason for a
// refused transaction, and the result's Err has the reason for one that cannot start.
func (m *Machine) Run(ctx context.Context, private *statedb.State, t *wire.Transaction, marker common.Hash, index int) (*Overlay, *core.ExecutionResult, error) {
	rules := m.Rules()
	if !rules.IsCancun {
		return nil, nil, errors.New("private transactions need the rules of the Cancun fork or later")
	}
	// The node restarts if geth has the wrong time of the fork. No result may be stored until then.
	if rules.IsAmsterdam != (m.header.SlotNumber != nil) {
		return nil, nil, errors.New("geth runs with a time of the Amsterdam fork that does not fit its blocks")
	}
	limited := *t
	limited.Gas = t.GasUnder(rules)
	view := newView(private, m.public, m.registry, &limited)
	if m.Tracer == nil { // a tracer must see a single run
		view.lazy[t.From] = true
		for _, precompile := range vm.ActivePrecompiles(rules) {
			view.lazy[precompile] = true
		}
	}
	hooked := m.Tracer != nil || t.Version >= wire.Version2 && t.To == nil
	for {
		state := newOverlay(view)
		state.marker = marker
		state.SetTxContext(marker, index, uint32(index+1))
		result, restart, err := m.try(ctx, state, hooked)
		switch reason := restart.(type) {
		case needAccount:
			delete(view.lazy, common.Address(reason))
		case needHooks:
			hooked = true
		default:
			return state, result, err
		}
	}
}

// try runs a transaction once. It returns the reason for a restart if the guard asks for one.
func (m *Machine) try(ctx context.Context, state *Overlay, hooked bool) (result *core.ExecutionResult, restart any, err error) {
	defer func() {
		switch reason := recover().(type) {
		case nil:
		case needAccount, needHooks:
			restart = reason
		case retry:
			err = reason
		default:
			panic(reason)
		}
	}()
	t, config, vmConfig := state.View.Tx, m.Config, vm.Config{NoBaseFee: true}
	if t.GroupChain {
		group := *config
		group.ChainID = must(state.View.private.Group(state.View.group)).ChainID(config.ChainID)
		config = &group
	}
	if hooked {
		vmConfig.Tracer = state.hooks(m.Tracer)
	}
	evm := vm.NewEVM(m.context(), state, config, vmConfig)
	defer context.AfterFunc(ctx, evm.Cancel)()
	if m.Tracer != nil && m.Tracer.OnTxStart != nil {
		tx := types.NewTx(&types.LegacyTx{Nonce: t.Nonce, To: t.To, Data: t.Data, Gas: t.Gas})
		m.Tracer.OnTxStart(evm.GetVMContext(), tx, t.From)
	}
	zero := new(uint256.Int)
	message := core.Message{
		From: t.From, Nonce: t.Nonce, To: t.To, Data: t.Data, GasLimit: t.Gas,
		Value: zero, GasPrice: zero, GasFeeCap: zero, GasTipCap: zero,
	}
	// The sender and the nonce have been checked, by the chain or by AdmitSigned.
	result, err = core.ApplyMessage(evm, message.SkipNonceCheck().SkipEOACheck(), nil)
	if err != nil {
		result = &core.ExecutionResult{Err: err}
	}
	m.Tracer.EmitTxEnd(&types.Receipt{GasUsed: result.UsedGas}, nil, err)
	evm.Release()
	// After a failed read go-ethereum goes on with zeros.
	if failure := errors.Join(state.Error(), ctx.Err()); failure != nil {
		return nil, nil, retry{failure}
	}
	return result, nil, nil
}

func (m *Machine) context() vm.BlockContext {
	context := core.NewEVMBlockContext(m.header, rulesOnly{config: m.Config}, &m.header.Coinbase)
	context.GetHash = m.hashOf
	context.CanTransfer = func(state vm.StateDB, a common.Address, amount *uint256.Int) bool {
		return amount.IsZero() || core.CanTransfer(state, a, amount)
	}
	return context
}

// rulesOnly gives go-ethereum the chain's rules. It calls no other method of the interface.
type rulesOnly struct {
	core.ChainContext
	config *params.ChainConfig
}

func (c rulesOnly) Config() *params.ChainConfig { return c.config }

// hashOf returns the hash of one of the 256 blocks before, for the opcode BLOCKHASH.
func (m *Machine) hashOf(block uint64) common.Hash {
	if block+1 == m.header.Number.Uint64() {
		return m.header.ParentHash
	}
	header, err := HeaderAt(m.public.ctx, m.Geth, block)
	if err != nil {
		panic(retry{err}) // a hash of zeros would be a result
	}
	return header.Hash()
}

func HeaderAt(ctx context.Context, geth *rpc.Client, block uint64) (*types.Header, error) {
	var header *types.Header
	err := geth.CallContext(ctx, &header, "eth_getHeaderByNumber", hexutil.Uint64(block))
	if err == nil && header == nil {
		err = errors.New("geth does not have the block")
	}
	if err == nil && header.Number.Cmp(new(big.Int).SetUint64(block)) != 0 {
		err = fmt.Errorf("geth answered block %v", header.Number)
	}
	if err != nil {
		return nil, fmt.Errorf("block %d: %w", block, err)
	}
	return header, nil
}
