package evm

import (
	"context"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"
)

// public is the public state after one block. Each value is read from the node's geth once.
type public struct {
	ctx      context.Context
	geth     *rpc.Client
	at       rpc.BlockNumberOrHash // a hash, so that it is never the state of another block
	accounts map[common.Address]*types.StateAccount
	codes    map[common.Hash][]byte
	slots    map[common.Address]map[common.Hash]common.Hash
}

func NewPublic(ctx context.Context, geth *rpc.Client, block common.Hash) *public {
	return &public{
		ctx: ctx, geth: geth, at: rpc.BlockNumberOrHashWithHash(block, false),
		accounts: map[common.Address]*types.StateAccount{},
		codes:    map[common.Hash][]byte{},
		slots:    map[common.Address]map[common.Hash]common.Hash{},
	}
}

// account returns nil if the account is empty.
func (p *public) account(a common.Address) (*types.StateAccount, error) {
	if known, isKnown := p.accounts[a]; isKnown {
		return known, nil
	}
	var (
		balance hexutil.U256
		nonce   hexutil.Uint64
		code    hexutil.Bytes
	)
	err := CallAll(p.ctx, p.geth, []rpc.BatchElem{
		{Method: "eth_getBalance", Args: []any{a, p.at}, Result: &balance},
		{Method: "eth_getTransactionCount", Args: []any{a, p.at}, Result: &nonce},
		{Method: "eth_getCode", Args: []any{a, p.at}, Result: &code},
	})
	if err != nil {
		return nil, fmt.Errorf("public account %v: %w", a, err)
	}
	var found *types.StateAccount
	if amount := (*uint256.Int)(&balance); !amount.IsZero() || nonce != 0 || len(code) != 0 {
		hash := crypto.Keccak256Hash(code)
		p.codes[hash] = code
		found = &types.StateAccount{Nonce: uint64(nonce), Balance: amount, Root: types.EmptyRootHash, CodeHash: hash[:]}
	}
	p.accounts[a] = found
	return found, nil
}

func (p *public) Slot(a common.Address, slot common.Hash) (common.Hash, error) {
	if value, isKnown := p.slots[a][slot]; isKnown {
		return value, nil
	}
	var raw hexutil.Bytes
	if err := p.geth.CallContext(p.ctx, &raw, "eth_getStorageAt", a, slot, p.at); err != nil {
		return common.Hash{}, fmt.Errorf("public storage of %v: %w", a, err)
	}
	if len(raw) != common.HashLength { // geth always returns a whole word
		return common.Hash{}, fmt.Errorf("public storage of %v: geth answered %d bytes", a, len(raw))
	}
	if p.slots[a] == nil {
		p.slots[a] = map[common.Hash]common.Hash{}
	}
	p.slots[a][slot] = common.BytesToHash(raw)
	return p.slots[a][slot], nil
}

const codesPerBatch = 100

// CheckNotPublic refuses addresses that are public contracts or accounts after a block. A private contract there would hide the
// public one, or make each transaction of the account wait for its handover.
func (c *Chain) CheckNotPublic(ctx context.Context, addresses []common.Address, at rpc.BlockNumberOrHash) (refusal, err error) {
	for some := range slices.Chunk(addresses, codesPerBatch) {
		codes, nonces := make([]hexutil.Bytes, len(some)), make([]hexutil.Uint64, len(some))
		var batch []rpc.BatchElem
		for i, a := range some {
			batch = append(batch, rpc.BatchElem{Method: "eth_getCode", Args: []any{a, at}, Result: &codes[i]},
				rpc.BatchElem{Method: "eth_getTransactionCount", Args: []any{a, at}, Result: &nonces[i]})
		}
		if err := CallAll(ctx, c.Geth, batch); err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(codes, func(code hexutil.Bytes) bool { return len(code) > 0 }); i >= 0 {
			return fmt.Errorf("%v is a public contract", some[i]), nil
		}
		// A creation from /storeraw can leave the nonce 1 in public, if its hash happens to be valid code.
		if i := slices.IndexFunc(nonces, func(nonce hexutil.Uint64) bool { return nonce > 1 }); i >= 0 {
			return fmt.Errorf("%v is an account, and no contract", some[i]), nil
		}
	}
	return nil, nil
}

// CallAll sends a batch, and fails if one of its requests does.
func CallAll(ctx context.Context, geth *rpc.Client, batch []rpc.BatchElem) error {
	if err := geth.BatchCallContext(ctx, batch); err != nil {
		return err
	}
	for _, each := range batch {
		if each.Error != nil {
			return fmt.Errorf("%s: %w", each.Method, each.Error)
		}
	}
	return nil
}
