package private

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"
)

// view is what a private transaction sees: the contracts of its parties over the public state. It is the `state.Reader` of
// go-ethereum's state.
//
// Private contracts of other parties do not exist in it. A party that knows them must get the same result as one that does not.
type view struct {
	private *privateState
	public  *public
	parties common.Hash
	sender  common.Address
	nonce   uint64

	created map[common.Address]bool     // by this transaction: their storage begins empty
	lazily  map[common.Address]bool     // accounts whose public state is read only if a contract asks for it
	known   map[common.Address]*account // private contracts that the result depends on, and nil for other addresses
}

// contract returns the private contract at that address as it was before the transaction, or nil.
func (v *view) contract(a common.Address) (*account, error) {
	found, isKnown := v.known[a]
	if isKnown {
		return found, nil
	}
	found, err := v.private.account(a)
	if err != nil {
		return nil, err
	}
	if found != nil && found.Parties != v.parties {
		found = nil
	}
	v.known[a] = found
	return found, nil
}

func (v *view) Account(a common.Address) (*types.StateAccount, error) {
	contract, err := v.contract(a)
	if err != nil {
		return nil, err
	}
	if contract != nil {
		return &types.StateAccount{
			Nonce: contract.Nonce, Balance: new(uint256.Int), Root: types.EmptyRootHash, CodeHash: contract.Code[:],
		}, nil
	}
	if !v.lazily[a] {
		public, err := v.public.account(a)
		if a != v.sender || err != nil {
			return copyAccount(public), err
		}
		sender := v.plainSender()
		if public != nil {
			sender.Balance, sender.CodeHash = public.Balance.Clone(), public.CodeHash
		}
		return sender, nil
	}
	if a == v.sender {
		return v.plainSender(), nil
	}
	return nil, nil
}

// plainSender is the sender with the nonce of the marker: the address of a new contract comes from it.
func (v *view) plainSender() *types.StateAccount {
	return &types.StateAccount{
		Nonce: v.nonce, Balance: new(uint256.Int), Root: types.EmptyRootHash, CodeHash: types.EmptyCodeHash[:],
	}
}

func copyAccount(a *types.StateAccount) *types.StateAccount {
	if a == nil {
		return nil
	}
	return a.Copy()
}

func (v *view) Storage(a common.Address, slot common.Hash) (common.Hash, error) {
	if v.created[a] {
		return common.Hash{}, nil
	}
	contract, err := v.contract(a)
	if err != nil {
		return common.Hash{}, err
	}
	if contract != nil {
		return v.private.slot(a, slot)
	}
	return v.public.slot(a, slot)
}

// Code returns nothing if the code cannot be read. go-ethereum's state then has an error.
func (v *view) Code(a common.Address, hash common.Hash) []byte {
	if code, isPublic := v.public.codes[hash]; isPublic {
		return code
	}
	code, _ := v.private.code(hash)
	return code
}

func (v *view) CodeSize(a common.Address, hash common.Hash) int { return len(v.Code(a, hash)) }
func (v *view) Has(a common.Address, hash common.Hash) bool     { return v.CodeSize(a, hash) > 0 }

// noTries takes the place of the tries below go-ethereum's state. Execution never opens them.
type noTries struct{ state.Database }

func (noTries) Type() state.DatabaseType { return state.TypeMPT }
