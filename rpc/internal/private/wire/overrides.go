package wire

import (
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/holiman/uint256"
)

// Override replaces parts of an account, public or private, for one call. The fields are those of geth's eth_call.
type Override struct {
	Nonce     *hexutil.Uint64             `json:"nonce"`
	Code      *hexutil.Bytes              `json:"code"`
	Balance   *hexutil.U256               `json:"balance"`
	State     map[common.Hash]common.Hash `json:"state"` // all other slots are empty
	StateDiff map[common.Hash]common.Hash `json:"stateDiff"`

	MovePrecompileTo *common.Address `json:"movePrecompileToAddress"`
}

// Overrides are the overrides of a call, by account.
type Overrides map[common.Address]Override

// Check refuses overrides that a private call cannot apply.
func (all Overrides) Check() error {
	for address, o := range all {
		if o.State != nil && o.StateDiff != nil {
			return fmt.Errorf("account %v has both 'state' and 'stateDiff'", address) // geth's text
		}
		if o.MovePrecompileTo != nil {
			return fmt.Errorf("a private call cannot move the precompile %v", address)
		}
	}
	return nil
}

// HasCode reports whether the overrides give an account code. The call may change such an account, which exists only for it.
func (all Overrides) HasCode(a common.Address) bool { return all[a].Code != nil }

// Apply returns an account with the override. account may be nil, and is changed otherwise. New code goes into codes.
func (o *Override) Apply(account *types.StateAccount, codes map[common.Hash][]byte) *types.StateAccount {
	if account == nil {
		account = types.NewEmptyStateAccount()
	}
	if o.Nonce != nil {
		account.Nonce = uint64(*o.Nonce)
	}
	if o.Balance != nil {
		account.Balance = (*uint256.Int)(o.Balance).Clone()
	}
	if o.Code != nil {
		hash := crypto.Keccak256Hash(*o.Code)
		account.CodeHash, codes[hash] = hash[:], *o.Code
	}
	return account
}

// Slot returns the value of a slot, if the override has one.
func (o Override) Slot(slot common.Hash) (value common.Hash, ok bool) {
	if o.State != nil {
		return o.State[slot], true
	}
	value, ok = o.StateDiff[slot]
	return value, ok
}
