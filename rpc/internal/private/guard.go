package private

import (
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// guard is go-ethereum's state for one private transaction. It refuses changes of the public state, and notes which private
// values may have changed, as go-ethereum does not tell without tries.
type guard struct {
	*state.StateDB
	view      *view
	isRunning bool // from here on contracts ask, and no longer the checks before them
	hasNonce  bool // the sender's nonce has been raised
	refusal   error
	touched   map[common.Address]map[common.Hash]bool // accounts with their slots
}

// unread is a panic with an account that has to be read from the public state. The transaction then runs again.
type unread common.Address

func newGuard(v *view) *guard {
	v.created = map[common.Address]bool{}
	reading, _ := state.NewWithReader(common.Hash{}, noTries{}, v) // never fails
	return &guard{StateDB: reading, view: v, touched: map[common.Address]map[common.Hash]bool{}}
}

func (g *guard) refuse(format string, values ...any) {
	if g.refusal == nil {
		g.refusal = fmt.Errorf(format, values...)
	}
}

// isPrivate tells whether the transaction may change an account.
func (g *guard) isPrivate(a common.Address) bool {
	if g.view.created[a] || g.touched[a] != nil {
		return true
	}
	contract, err := g.view.contract(a)
	if err != nil {
		panic(retry{err})
	}
	return contract != nil
}

// touch notes that an account may have changed.
func (g *guard) touch(a common.Address, change string) {
	if !g.isPrivate(a) {
		g.refuse("a private transaction cannot %s the public account %v", change, a)
	} else if g.touched[a] == nil {
		g.touched[a] = map[common.Hash]bool{}
	}
}

// need has the account read from the public state if it has not been so far.
func (g *guard) need(a common.Address) {
	if g.isRunning && g.view.lazily[a] {
		panic(unread(a))
	}
}

func (g *guard) Prepare(rules params.Rules, sender, coinbase common.Address, to *common.Address, precompiles []common.Address, access types.AccessList) {
	g.StateDB.Prepare(rules, sender, coinbase, to, precompiles, access)
	g.isRunning = true
}

func (g *guard) GetBalance(a common.Address) *uint256.Int {
	g.need(a)
	return g.StateDB.GetBalance(a)
}

func (g *guard) GetCode(a common.Address) []byte {
	g.need(a)
	return g.StateDB.GetCode(a)
}

func (g *guard) GetCodeSize(a common.Address) int {
	g.need(a)
	return g.StateDB.GetCodeSize(a)
}

func (g *guard) GetCodeHash(a common.Address) common.Hash {
	g.need(a)
	return g.StateDB.GetCodeHash(a)
}

func (g *guard) Empty(a common.Address) bool {
	if a != g.view.sender { // it has sent a transaction, so it is not empty
		g.need(a)
	}
	return g.StateDB.Empty(a)
}

func (g *guard) SetState(a common.Address, slot, value common.Hash) common.Hash {
	if g.touch(a, "write to"); g.touched[a] != nil {
		g.touched[a][slot] = true
	}
	return g.StateDB.SetState(a, slot, value)
}

func (g *guard) SetNonce(a common.Address, nonce uint64, reason tracing.NonceChangeReason) {
	if a == g.view.sender && !g.hasNonce {
		g.hasNonce = true
	} else {
		g.touch(a, "create a contract from")
	}
	g.StateDB.SetNonce(a, nonce, reason)
}

func (g *guard) SetCode(a common.Address, code []byte, reason tracing.CodeChangeReason) []byte {
	g.touch(a, "set the code of")
	return g.StateDB.SetCode(a, code, reason)
}

func (g *guard) CreateContract(a common.Address) {
	g.view.created[a] = true
	g.StateDB.CreateContract(a)
	// Ether that somebody has sent to the address belongs to the public account.
	if balance := g.StateDB.GetBalance(a); !balance.IsZero() {
		g.StateDB.SubBalance(a, balance.Clone(), tracing.BalanceChangeUnspecified)
	}
	g.touch(a, "create")
}

func (g *guard) SelfDestruct(a common.Address) {
	g.touch(a, "destroy")
	g.StateDB.SelfDestruct(a)
}

// AddBalance does not read the account if the amount is 0, as for the fees of each private transaction.
func (g *guard) AddBalance(a common.Address, amount *uint256.Int, _ tracing.BalanceChangeReason) uint256.Int {
	if !amount.IsZero() {
		g.refuse("a private transaction cannot move ether")
	}
	return uint256.Int{}
}

func (g *guard) SubBalance(a common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	return g.AddBalance(a, amount, reason)
}

// AddLog refuses events of public contracts: nobody else would know of them, and a party could not tell them from real ones.
func (g *guard) AddLog(event *types.Log) {
	if !g.isPrivate(event.Address) {
		g.refuse("a private transaction cannot emit events of the public contract %v", event.Address)
	}
	g.StateDB.AddLog(event)
}

// keep adds what the transaction has changed to the private state.
func (g *guard) keep() error {
	for a, slots := range g.touched {
		if g.view.created[a] && (!g.IsNewContract(a) || g.HasSelfDestructed(a)) {
			continue // the creation was undone
		}
		before, err := g.view.contract(a)
		if err != nil {
			return err
		}
		after := account{Nonce: g.GetNonce(a), Code: g.GetCodeHash(a), Parties: g.view.parties}
		if before != nil {
			after.Extension = before.Extension
		}
		if before == nil || *before != after {
			g.view.private.setAccount(a, after)
		}
		if before == nil && after.Code != types.EmptyCodeHash {
			g.view.private.codes[after.Code] = g.StateDB.GetCode(a)
		}
		for slot := range slots {
			if now, before := g.GetStateAndCommittedState(a, slot); now != before {
				g.view.private.setSlot(a, slot, now)
			}
		}
	}
	return g.Error()
}
