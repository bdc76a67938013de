package private

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/holiman/uint256"
)

// view is the state that a private transaction sees: private contracts over the public state. It implements go-ethereum's
// state.Reader.
//
// Every party must get the same result, so the view has only contracts that all parties of the transaction have. Version 1
// sees the contracts with exactly these parties, version 2 also those with more, and version 4 those only if they are final. A
// call without parties sees all contracts.
type view struct {
	private  *privateState
	public   *public
	registry *registry
	tx       *Transaction
	group    common.Hash // of the transaction's parties

	created   map[common.Address]bool     // by this transaction: their storage begins empty
	lazy      map[common.Address]bool     // accounts whose public state is read only if a contract asks for it
	visible   map[common.Address]*account // private contracts that the result depends on, and nil for other addresses
	hidden    map[common.Address]*account // contracts that this node has and the transaction does not see
	moved     map[common.Address]bool     // hidden contracts that it would see with the parties that they had at the block Seen
	witnesses map[common.Address][]string // of the contracts that have created others; see onTrustKey
}

func newView(private *privateState, public *public, groups *registry, t *Transaction) *view {
	return &view{
		private: private, public: public, registry: groups, tx: t, group: partiesHash(t.Parties),
		lazy: map[common.Address]bool{}, visible: map[common.Address]*account{}, hidden: map[common.Address]*account{},
		moved: map[common.Address]bool{}, witnesses: map[common.Address][]string{},
	}
}

func (v *view) seesAll() bool { return len(v.tx.Parties) == 0 }

// contract returns the private contract at an address as it was before the transaction, or nil.
func (v *view) contract(a common.Address) (*account, error) {
	found, ok := v.visible[a]
	if ok {
		return found, nil
	}
	found, err := v.private.account(a)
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
	v.visible[a] = found
	return found, nil
}

func (v *view) sees(a common.Address, contract *account) (bool, error) {
	switch {
	case v.tx.Version == version1:
		return contract.Parties == v.group, nil
	case contract.isProposal():
		return false, nil
	case v.canWrite(contract):
		return true, nil
	case v.tx.Version >= version4:
		return v.seesWider(a, contract)
	}
	parties, err := v.private.parties(contract.Parties)
	return isSubset(v.tx.Parties, parties), err
}

// seesWider is version 4's rule for a contract of another group. Newer contracts than the sender has seen stay hidden, or a
// payload that is missing in any group with more parties could have created one, and would hold this group too.
func (v *view) seesWider(a common.Address, contract *account) (bool, error) {
	seen := min(v.tx.Seen, v.private.block)
	then, err := newState(v.private.from, seen).account(a)
	if then == nil || err != nil {
		return false, err
	}
	g := v.registry.standing(then.Parties)
	sawIt := g.isFinalAfter(seen) && isSubset(v.tx.Parties, g.parties)
	v.moved[a] = sawIt && then.Parties != contract.Parties
	return sawIt && !v.moved[a], nil
}

func (v *view) canWrite(contract *account) bool { return contract.Parties == v.group || v.seesAll() }

func (v *view) Account(a common.Address) (*types.StateAccount, error) {
	account, err := v.storedAccount(a)
	if override, ok := v.tx.Overrides[a]; ok && err == nil {
		account = override.apply(account, v.public.codes)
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
		if a != v.tx.From || err != nil {
			return copyAccount(public), err
		}
		sender := v.plainSender()
		if public != nil {
			sender.Balance, sender.CodeHash = public.Balance.Clone(), public.CodeHash
		}
		return sender, nil
	}
	if a == v.tx.From {
		return v.plainSender(), nil
	}
	return nil, nil
}

// plainSender returns the sender with the transaction's nonce, which determines the address of a new contract.
func (v *view) plainSender() *types.StateAccount {
	return &types.StateAccount{
		Nonce: v.tx.Nonce, Balance: new(uint256.Int), Root: types.EmptyRootHash, CodeHash: types.EmptyCodeHash[:],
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
	if value, ok := v.tx.Overrides[a].slot(slot); ok {
		return value, nil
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
