package evm

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// view is the state that a private transaction sees: private contracts over the public state. It implements go-ethereum's
// state.Reader.
//
// Every party must get the same result, so the view has only contracts that all parties of the transaction have. Version 1
// sees the contracts with exactly these parties, version 2 also those with more, and version 4 those only if they are final. A
// call without parties sees all contracts.
type view struct {
	private  *statedb.State
	public   *public
	registry *statedb.Registry
	Tx       *wire.Transaction
	group    common.Hash // of the transaction's parties

	created   map[common.Address]bool             // by this transaction: their storage begins empty
	lazy      map[common.Address]bool             // accounts whose public state is read only if a contract asks for it
	Visible   map[common.Address]*statedb.Account // private contracts that the result depends on, and nil for other addresses
	hidden    map[common.Address]*statedb.Account // contracts that this node has and the transaction does not see
	Moved     map[common.Address]bool             // hidden contracts that it would see with the parties that they had at the block Seen
	witnesses map[common.Address][]string         // of the contracts that have created others; see OnTrustKey
}

func newView(private *statedb.State, public *public, groups *statedb.Registry, t *wire.Transaction) *view {
	return &view{
		private: private, public: public, registry: groups, Tx: t, group: wire.PartiesHash(t.Parties),
		lazy: map[common.Address]bool{}, Visible: map[common.Address]*statedb.Account{}, hidden: map[common.Address]*statedb.Account{},
		Moved: map[common.Address]bool{}, witnesses: map[common.Address][]string{},
	}
}

func (v *view) seesAll() bool { return len(v.Tx.Parties) == 0 }

// contract returns the private contract at an address as it was before the transaction, or nil.
func (v *view) contract(a common.Address) (*statedb.Account, error) {
	found, ok := v.Visible[a]
	if ok {
		return found, nil
	}
	found, err := v.private.Account(a)
	if err != nil {
		return nil, err
	}
	if found != nil {
		sees, err := v.sees(a, found)
		if err != nil {
			return nil, err
		}
		if !sees {
			v.hidden[a], found = found, nil
		}
	}
	v.Visible[a] = found
	return found, nil
}

func (v *view) sees(a common.Address, contract *statedb.Account) (bool, error) {
	switch {
	case v.Tx.Version == wire.Version1:
		return contract.Parties == v.group, nil
	case contract.IsProposal():
		return false, nil
	case v.canWrite(contract):
		return true, nil
	case v.Tx.Version >= wire.Version4:
		return v.seesWider(a, contract)
	}
	parties, err := v.private.Parties(contract.Parties)
	return wire.IsSubset(v.Tx.Parties, parties), err
}

// seesWider is version 4's rule for a contract of another group. Newer contracts than the sender has seen stay hidden, or a
// payload that is missing in any group with more parties could have created one, and would hold this group too.
func (v *view) seesWider(a common.Address, contract *statedb.Account) (bool, error) {
	seen := min(v.Tx.Seen, v.private.Block)
	then, err := v.private.At(seen).Account(a)
	if then == nil || err != nil {
		return false, err
	}
	g := v.registry.Standing(then.Parties)
	sawIt := g.IsFinalAfter(seen) && wire.IsSubset(v.Tx.Parties, g.Parties)
	v.Moved[a] = sawIt && then.Parties != contract.Parties
	return sawIt && !v.Moved[a], nil
}

func (v *view) canWrite(contract *statedb.Account) bool {
	return contract.Parties == v.group || v.seesAll()
}

func (v *view) Account(a common.Address) (*types.StateAccount, error) {
	account, err := v.storedAccount(a)
	if override, ok := v.Tx.Overrides[a]; ok && err == nil {
		account = override.Apply(account, v.public.codes)
	}
	return account, err
}

func (v *view) storedAccount(a common.Address) (*types.StateAccount, error) {
	contract, err := v.contract(a)
	if err != nil {
		return nil, err
	}
	if contract != nil {
		return &types.StateAccount{
			Nonce: contract.Nonce, Balance: new(uint256.Int), Root: types.EmptyRootHash, CodeHash: contract.Code[:],
		}, nil
	}
	if !v.lazy[a] {
		public, err := v.public.account(a)
		if a != v.Tx.From || err != nil {
			return copyAccount(public), err
		}
		sender := v.plainSender()
		if public != nil {
			sender.Balance, sender.CodeHash = public.Balance.Clone(), public.CodeHash
		}
		return sender, nil
	}
	if a == v.Tx.From {
		return v.plainSender(), nil
	}
	return nil, nil
}

// plainSender returns the sender with the transaction's nonce, which determines the address of a new contract.
func (v *view) plainSender() *types.StateAccount {
	return &types.StateAccount{
		Nonce: v.Tx.Nonce, Balance: new(uint256.Int), Root: types.EmptyRootHash, CodeHash: types.EmptyCodeHash[:],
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
	if value, ok := v.Tx.Overrides[a].Slot(slot); ok {
		return value, nil
	}
	contract, err := v.contract(a)
	if err != nil {
		return common.Hash{}, err
	}
	if contract != nil {
		return v.private.Slot(a, slot)
	}
	return v.public.Slot(a, slot)
}

// Code returns nothing if the code cannot be read. go-ethereum's state then has an error.
func (v *view) Code(a common.Address, hash common.Hash) []byte {
	if code, isPublic := v.public.codes[hash]; isPublic {
		return code
	}
	code, _ := v.private.Code(hash)
	return code
}

func (v *view) CodeSize(a common.Address, hash common.Hash) int { return len(v.Code(a, hash)) }
func (v *view) Has(a common.Address, hash common.Hash) bool     { return v.CodeSize(a, hash) > 0 }

// noTries takes the place of the tries below go-ethereum's state. Execution never opens them.
type noTries struct{ state.Database }

func (noTries) Type() state.DatabaseType { return state.TypeMPT }
