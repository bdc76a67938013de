package private

import (
	"context"
	"errors"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"
)

// retry is an error that says nothing about the transaction: it has to run again. It is also a panic, where go-ethereum takes
// no error.
type retry struct{ error }

func (r retry) Unwrap() error { return r.error }

// machine runs transactions in one block.
type machine struct {
	geth   *rpc.Client
	config *params.ChainConfig
	header *types.Header
	public *public
}

func newMachine(ctx context.Context, geth *rpc.Client, config *params.ChainConfig, header *types.Header) *machine {
	return &machine{geth, config, header, newPublic(ctx, geth, header.Hash())}
}

// run runs a transaction on go-ethereum's EVM. It returns an error only if there is no result; a transaction that was refused
// has its reason in the guard, and one that cannot even begin has it in `Err`.
func (m *machine) run(ctx context.Context, private *privateState, t *Transaction, marker common.Hash, index int) (*guard, *core.ExecutionResult, error) {
	rules := m.config.Rules(m.header.Number, true, m.header.Time)
	if !rules.IsCancun {
		return nil, nil, errors.New("private transactions need the rules of the Cancun fork or later")
	}
	seen := &view{
		private: private, public: m.public, parties: partiesHash(t.Parties), sender: t.From, nonce: t.Nonce,
		lazily: map[common.Address]bool{t.From: true}, known: map[common.Address]*account{},
	}
	for _, precompile := range vm.ActivePrecompiles(rules) {
		seen.lazily[precompile] = true
	}
	for {
		state, result, missing, err := m.try(ctx, seen, t, marker, index)
		if missing == nil {
			return state, result, err
		}
		delete(seen.lazily, *missing)
	}
}

// try returns an account instead of a result if that has to be read first.
func (m *machine) try(ctx context.Context, seen *view, t *Transaction, marker common.Hash, index int) (
	state *guard, result *core.ExecutionResult, missing *common.Address, err error,
) {
	defer func() {
		switch reason := recover().(type) {
		case nil:
		case unread:
			missing = (*common.Address)(&reason)
		case retry:
			err = reason
		default:
			panic(reason)
		}
	}()
	state = newGuard(seen)
	state.SetTxContext(marker, index, uint32(index+1))
	evm := vm.NewEVM(m.context(), state, m.config, vm.Config{NoBaseFee: true})
	defer context.AfterFunc(ctx, evm.Cancel)()
	none := new(uint256.Int)
	message := core.Message{
		From: t.From, Nonce: t.Nonce, To: t.To, Data: t.Data, GasLimit: t.Gas,
		Value: none, GasPrice: none, GasFeeCap: none, GasTipCap: none,
	}
	// The chain has checked the marker's nonce and sender.
	result, err = core.ApplyMessage(evm, message.SkipNonceCheck().SkipEOACheck(), nil)
	evm.Release()
	// After a failed read go-ethereum goes on with zeros.
	if failure := errors.Join(state.Error(), ctx.Err()); failure != nil {
		return nil, nil, nil, retry{failure}
	}
	if err != nil {
		result, err = &core.ExecutionResult{Err: err}, nil
	}
	return state, result, nil, err
}

func (m *machine) context() vm.BlockContext {
	context := core.NewEVMBlockContext(m.header, chain{config: m.config}, &m.header.Coinbase)
	context.GetHash = m.hashOf
	context.CanTransfer = func(state vm.StateDB, a common.Address, amount *uint256.Int) bool {
		return amount.IsZero() || core.CanTransfer(state, a, amount)
	}
	return context
}

// chain gives go-ethereum the chain's rules. Nothing else of the interface is asked for.
type chain struct {
	core.ChainContext
	config *params.ChainConfig
}

func (c chain) Config() *params.ChainConfig { return c.config }

// hashOf returns the hash of one of the 256 blocks before, for the opcode BLOCKHASH.
func (m *machine) hashOf(block uint64) common.Hash {
	if block+1 == m.header.Number.Uint64() {
		return m.header.ParentHash
	}
	header, err := headerAt(m.public.ctx, m.geth, block)
	if err != nil {
		panic(retry{err}) // a hash of zeros would be a result
	}
	return header.Hash()
}

func headerAt(ctx context.Context, geth *rpc.Client, block uint64) (*types.Header, error) {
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
