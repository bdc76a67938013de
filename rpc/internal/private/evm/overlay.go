package evm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Overlay is go-ethereum's state for one private transaction. It refuses changes to accounts that the transaction may only
// read, and records which private values may have changed, which go-ethereum does not report without tries.
type Overlay struct {
	*state.StateDB
	frames
	View        *view
	marker      common.Hash
	precompiles []common.Address
	running     bool // the checks before execution are over
	nonceRaised bool // of the sender
	Refusal     error
	touched     map[common.Address]map[common.Hash]bool // accounts with their slots
	onLog       tracing.LogHook
}

// needAccount is a panic value: the account must be read from the public state, and the transaction must run again.
type needAccount common.Address

func newOverlay(v *view) *Overlay {
	v.created = map[common.Address]bool{}
	db, _ := state.NewWithReader(common.Hash{}, noTries{}, v) // never fails
	return &Overlay{StateDB: db, View: v, touched: map[common.Address]map[common.Hash]bool{}}
}

// refuse fails the whole transaction, whatever its contracts do afterwards. The first reason counts.
func (g *Overlay) refuse(reason error) {
	if g.Refusal == nil {
		g.Refusal = reason
	}
}

// must aborts the run if the store could not be read.
func must[T any](value T, err error) T {
	if err != nil {
		panic(retry{err})
	}
	return value
}

// mayChange reports whether the transaction may change an account, and refuses the transaction if not.
func (g *Overlay) mayChange(a common.Address, change, kind string) bool {
	if g.View.created[a] || g.touched[a] != nil || g.View.Tx.Overrides.HasCode(a) {
		return true
	}
	switch contract := must(g.View.contract(a)); {
	case contract == nil:
		g.refuse(fmt.Errorf("a private transaction cannot %s the public %s %v", change, kind, a))
	case !g.View.canWrite(contract):
		g.refuse(&readOnlyError{a, must(g.View.private.Parties(contract.Parties)), g.View.Tx.Parties})
	default:
		return true
	}
	return false
}

// readOnlyError reports a change to a contract that has more parties than the transaction.
type readOnlyError struct {
	contract           common.Address
	parties, txParties []string
}

func (e *readOnlyError) Error() string {
	return fmt.Sprintf("%v is private to %s: a transaction of only %s can read it, but not change it",
		e.contract, tm.JoinWithAnd(e.parties), tm.JoinWithAnd(e.txParties))
}

// touch records that an account may have changed.
func (g *Overlay) touch(a common.Address, change string) {
	if g.mayChange(a, change, "account") && g.touched[a] == nil {
		g.touched[a] = map[common.Hash]bool{}
	}
}

// need restarts the run if a contract asks for an account that has not been read from the public state.
func (g *Overlay) need(a common.Address) {
	if g.running && g.View.lazy[a] {
		panic(needAccount(a))
	}
}

func (g *Overlay) Prepare(rules params.Rules, sender, coinbase common.Address, to *common.Address, precompiles []common.Address, access types.AccessList) {
	g.StateDB.Prepare(rules, sender, coinbase, to, precompiles, access)
	g.running, g.precompiles = true, precompiles
}

func (g *Overlay) GetBalance(a common.Address) *uint256.Int {
	g.need(a)
	return g.StateDB.GetBalance(a)
}

func (g *Overlay) Exist(a common.Address) bool {
	exists := g.StateDB.Exist(a)
	if !exists {
		g.noCode(a)
	}
	return exists
}

func (g *Overlay) GetCode(a common.Address) []byte {
	g.need(a)
	if g.failing != nil && *g.failing == a {
		return revertCode
	}
	code := g.StateDB.GetCode(a)
	if len(code) == 0 {
		g.noCode(a)
	}
	return code
}

func (g *Overlay) GetCodeSize(a common.Address) int {
	g.need(a)
	size := g.StateDB.GetCodeSize(a)
	if size == 0 {
		g.noCode(a)
	}
	return size
}

func (g *Overlay) GetCodeHash(a common.Address) common.Hash {
	g.need(a)
	hash := g.StateDB.GetCodeHash(a)
	if hash == (common.Hash{}) || hash == types.EmptyCodeHash {
		g.noCode(a)
	}
	return hash
}

func (g *Overlay) GetNonce(a common.Address) uint64 {
	if g.colliding != nil && *g.colliding == a {
		return 1
	}
	return g.StateDB.GetNonce(a)
}

func (g *Overlay) Empty(a common.Address) bool {
	if a != g.View.Tx.From { // it has sent a transaction, so it is not empty
		g.need(a)
	}
	return g.StateDB.Empty(a)
}

func (g *Overlay) SetState(a common.Address, slot, value common.Hash) common.Hash {
	if g.touch(a, "write to"); g.touched[a] != nil {
		g.touched[a][slot] = true
	}
	return g.StateDB.SetState(a, slot, value)
}

func (g *Overlay) SetNonce(a common.Address, nonce uint64, reason tracing.NonceChangeReason) {
	if a == g.View.Tx.From && !g.nonceRaised {
		g.nonceRaised = true
	} else {
		g.touch(a, "create a contract from")
	}
	g.StateDB.SetNonce(a, nonce, reason)
}

func (g *Overlay) SetCode(a common.Address, code []byte, reason tracing.CodeChangeReason) []byte {
	g.touch(a, "set the code of")
	return g.StateDB.SetCode(a, code, reason)
}

func (g *Overlay) CreateContract(a common.Address) {
	if !g.hooked && g.View.Tx.Version >= wire.Version4 { // a handover can pass any address off as an account; see noCode
		panic(needHooks{})
	}
	g.View.created[a] = true
	g.StateDB.CreateContract(a)
	// Ether that was sent to the address belongs to the public account.
	if balance := g.StateDB.GetBalance(a); !balance.IsZero() {
		g.StateDB.SubBalance(a, balance.Clone(), tracing.BalanceChangeUnspecified)
	}
	g.touch(a, "create")
}

func (g *Overlay) SelfDestruct(a common.Address) {
	g.touch(a, "destroy")
	g.StateDB.SelfDestruct(a)
}

// AddBalance does not read the account if the amount is 0, as it is for the fees of every private transaction.
func (g *Overlay) AddBalance(a common.Address, amount *uint256.Int, _ tracing.BalanceChangeReason) uint256.Int {
	if !amount.IsZero() {
		g.refuse(errMovesEther)
	}
	return uint256.Int{}
}

var errMovesEther = errors.New("a private transaction cannot move ether")

func (g *Overlay) SubBalance(a common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	return g.AddBalance(a, amount, reason)
}

// AddLog refuses events of contracts that the transaction may only read: their other users would not see these events.
func (g *Overlay) AddLog(event *types.Log) {
	g.mayChange(event.Address, "emit events of", "contract")
	// go-ethereum sets these fields only when it makes a receipt, but tracers and our stored receipts need them.
	event.TxHash, event.TxIndex, event.Index = g.marker, uint(g.TxIndex()), g.LogCount()
	g.StateDB.AddLog(event)
	if g.onLog != nil {
		g.onLog(event)
	}
}

// HasCreated reports whether the transaction has created a contract at an address, even if it has undone that.
func (g *Overlay) HasCreated(a common.Address) bool { return g.View.created[a] }

// isGone reports whether the transaction created a contract and then undid the creation or destroyed the contract.
func (g *Overlay) isGone(a common.Address) bool {
	return g.View.created[a] && (!g.IsNewContract(a) || g.HasSelfDestructed(a))
}

// keep adds the transaction's changes to the private state.
func (g *Overlay) keep() error {
	private := g.View.private
	if err := g.makeRoom(); err != nil {
		return err
	}
	for a, slots := range g.touched {
		if g.isGone(a) {
			continue
		}
		before, err := g.View.contract(a)
		if err != nil {
			return err
		}
		var after statedb.Account
		if before != nil {
			after = *before
		} else {
			after.Parties = private.AddGroup(g.View.Tx.Parties)
			after.SetMandatory(slices.Concat(g.View.Tx.Mandatory, g.inheritedMandatory(a)))
			g.recordChild(a)
			if witnesses := g.inheritedWitnesses(a); witnesses != nil {
				private.SetWitnesses(a, witnesses)
			}
		}
		after.Nonce, after.Code = g.StateDB.GetNonce(a), g.StateDB.GetCodeHash(a)
		if before == nil || *before != after {
			private.SetAccount(a, after)
		}
		if before == nil && after.Code != types.EmptyCodeHash {
			private.SetCode(after.Code, g.StateDB.GetCode(a))
		}
		for slot := range slots {
			if now, before := g.GetStateAndCommittedState(a, slot); now != before {
				private.SetSlot(a, slot, now)
			}
		}
	}
	return g.Error()
}

// makeRoom handles new contracts at the addresses of hidden ones. In version 4 they displace those. Version 1 wrote over them,
// which it must not do to a final one.
func (g *Overlay) makeRoom() error {
	v := g.View
	for a := range v.hidden {
		if g.touched[a] == nil || g.isGone(a) {
			continue
		}
		isProtected, err := v.registry.IsProtected(v.private, a)
		if err == nil && v.Tx.Version >= wire.Version4 {
			err = v.private.Erase(a)
		} else if isProtected {
			delete(g.touched, a)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
