package evm

import (
	"errors"
	"fmt"
	"iter"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/vm"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// frames holds what the guard needs to apply version 2's rules for calls and creations.
//
// A contract of other parties looks like an empty address, and the EVM treats a call to an empty address as a success. Some
// parties know that contract and some do not, so the rules cannot depend on it: every call to an address that is not known
// to be an account fails. Likewise a factory remembers its children, as not all its parties may have them.
//
// The rules need the EVM's tracing hooks, which select its slower interpreter. So a transaction first runs without hooks,
// and starts again with hooks when it meets an address without code.
type frames struct {
	hooked    bool
	creators  map[common.Address]common.Address // of the contracts that this transaction created
	failing   *common.Address                   // target of the present static call, which is to revert
	colliding *common.Address                   // target of the present creation, which is to collide
	unknown   *common.Address                   // last address without code that is not known to be an account
	taken     []common.Address                  // hidden contracts with which creations have collided
	Foreign   *common.Address                   // first hidden contract whose code was asked for; has no effect on the result
}

// needHooks is a panic value: the transaction must run again with hooks.
type needHooks struct{}

var revertCode = []byte{byte(vm.PUSH0), byte(vm.PUSH0), byte(vm.REVERT)}

// noCode is called when the EVM finds no code at an address.
func (g *Overlay) noCode(a common.Address) {
	if !g.running || g.colliding != nil {
		return
	}
	_, isNew := g.creators[a]
	if !isNew {
		g.noteForeign(a)
	}
	if g.View.Tx.Version == wire.Version1 || g.isAccount(a) {
		return
	}
	if !g.hooked {
		panic(needHooks{})
	}
	if !isNew {
		g.unknown = &a
	}
}

func (g *Overlay) noteForeign(a common.Address) {
	if hidden := g.View.hidden[a]; hidden != nil && !hidden.IsProposal() && g.Foreign == nil {
		g.Foreign = &a
	}
}

// isAccount reports whether all parties can tell that an address without code hides no contract.
func (g *Overlay) isAccount(a common.Address) bool {
	return a == g.View.Tx.From || slices.Contains(g.precompiles, a) || g.StateDB.GetNonce(a) > 0 ||
		must(g.View.private.HasNonce(must(g.View.private.Group(g.View.group)), a))
}

// hooks returns the hooks that apply the rules and then call the tracer, which may be nil.
func (g *Overlay) hooks(tracer *tracing.Hooks) *tracing.Hooks {
	g.hooked, g.creators = true, map[common.Address]common.Address{}
	var hooks tracing.Hooks
	if tracer != nil {
		hooks, g.onLog = *tracer, tracer.OnLog
	}
	if g.View.Tx.Version == wire.Version1 || g.View.seesAll() {
		return &hooks
	}
	hooks.OnEnterV2 = func(depth int, op byte, from, to common.Address, input []byte, gas tracing.Gas, value *big.Int) {
		g.enter(depth, vm.OpCode(op), from, to)
		tracer.EmitEnter(depth, op, from, to, input, gas, value)
	}
	if exit := hooks.OnExitV2; exit != nil {
		hooks.OnExitV2 = func(depth int, output []byte, gasLeft tracing.Gas, usage tracing.FrameGasUsage, err error, reverted bool) {
			g.failing, g.colliding = nil, nil
			exit(depth, output, gasLeft, usage, err, reverted)
		}
		return &hooks
	}
	exit := hooks.OnExit
	hooks.OnExit = func(depth int, output []byte, gasUsed uint64, err error, reverted bool) {
		g.failing, g.colliding = nil, nil
		if exit != nil {
			exit(depth, output, gasUsed, err, reverted)
		}
	}
	return &hooks
}

func (g *Overlay) enter(depth int, op vm.OpCode, from, to common.Address) {
	switch op {
	case vm.CREATE, vm.CREATE2:
		g.enterCreation(op, from, to)
	case vm.CALL, vm.CALLCODE, vm.DELEGATECALL, vm.STATICCALL:
		if depth == 0 || g.StateDB.GetCodeSize(to) > 0 || g.isAccount(to) {
			return
		}
		g.noCode(to)
		// A static call loses no write, and libraries use it to probe addresses, so only the call itself fails.
		if op == vm.STATICCALL {
			g.failing = &to
		} else {
			g.refuse(fmt.Errorf("a contract called %v, %s", to, NotShared))
		}
	}
}

const NotShared = "where there is no contract that all parties of the transaction have"

func (g *Overlay) enterCreation(op vm.OpCode, from, to common.Address) {
	g.creators[to] = from
	if must(g.View.contract(from)) != nil {
		g.View.witnesses[from] = must(g.View.private.Witnesses(from))
	}
	for creator := range g.ancestors(to) {
		if must(g.View.contract(creator)) != nil && must(g.View.private.IsChild(creator, to)) {
			g.colliding = &to
			return
		}
	}
	// Version 1 recorded no children. Parties that lack such a child will differ, but the child is never overwritten.
	if must(g.View.contract(to)); g.View.hidden[to] != nil && !g.displaces(op, from, to) {
		g.noteForeign(to)
		g.colliding, g.taken = &to, append(g.taken, to)
	}
}

// displaces reports whether a new contract of a final group takes the place of a hidden one, which then must decide nothing. A
// dishonest member can plant a contract that is not final at any time, in a group that it has made up for its range of nonces. And
// it can hand over a contract that it has invented, at an address which others will use.
func (g *Overlay) displaces(op vm.OpCode, creator, a common.Address) bool {
	v := g.View
	own := v.registry.Standing(v.group)
	mayBeOldChild := op == vm.CREATE2 && must(v.private.MayBeOldChild(a, creator, own.Cutoff)) // CREATE never repeats an address
	return own.NeedsTagsIn(v.private.Block+1) && !mayBeOldChild && (must(v.private.IsInvented(a, v.Tx)) || !must(v.registry.IsKeptFrom(v.private, a, v.group)))
}

// inheritedWitnesses returns the witnesses of the existing contract that a new contract descends from.
func (g *Overlay) inheritedWitnesses(a common.Address) []string {
	for creator := range g.ancestors(a) {
		if witnesses := g.View.witnesses[creator]; len(witnesses) > 0 {
			return witnesses
		}
	}
	return nil
}

// MayHideContract reports whether a private contract that this node lacks could be at an address that the transaction has used.
func (g *Overlay) MayHideContract(a common.Address) bool {
	public := g.View.public.accounts[a]
	return a != g.View.Tx.From && !slices.Contains(g.precompiles, a) && !g.View.created[a] && (public == nil || public.Nonce == 0)
}

// ReadsWider reports whether the result depends on what a group with more parties has at some address.
func (g *Overlay) ReadsWider() bool {
	for address, contract := range g.View.Visible {
		if contract != nil && contract.Parties != g.View.group || contract == nil && g.MayHideContract(address) {
			return true
		}
	}
	return false
}

// ancestors yields the creator of a new contract, then that creator's creator if it is new too, and so on.
func (g *Overlay) ancestors(a common.Address) iter.Seq[common.Address] {
	return func(yield func(common.Address) bool) {
		for creator, ok := g.creators[a]; ok && yield(creator); creator, ok = g.creators[creator] {
		}
	}
}

// recordChild records a new contract in the state of its closest ancestor that outlives the transaction.
func (g *Overlay) recordChild(a common.Address) {
	for creator := range g.ancestors(a) {
		if g.touched[creator] != nil && !g.isGone(creator) {
			g.View.private.SetChild(creator, a)
			return
		}
	}
}

// inheritedMandatory returns the mandatory parties of the existing contract that a new contract descends from.
func (g *Overlay) inheritedMandatory(a common.Address) []string {
	for creator := range g.ancestors(a) {
		if contract := g.View.Visible[creator]; contract != nil {
			return contract.MandatoryParties()
		}
	}
	return nil
}

// failure returns the reason for a receipt, or "" if the transaction succeeded. It is the same on all parties.
func (g *Overlay) failure(result *core.ExecutionResult) string {
	switch {
	case g.Refusal != nil:
		return g.Refusal.Error()
	case result.Err == nil:
		return ""
	case g.unknown != nil && errors.Is(result.Err, vm.ErrExecutionReverted) && len(result.Revert()) == 0:
		return fmt.Sprintf("%v after a contract looked at %v, %s", result.Err, *g.unknown, NotShared)
	}
	return RevertReason(result.Err, result.Revert())
}

// Conflict returns an error if the transaction needs a contract with other parties. Unlike failure, it uses all that this
// node knows, so it serves to refuse a transaction before it is sent.
func (g *Overlay) Conflict() error {
	if readOnly := (*readOnlyError)(nil); errors.As(g.Refusal, &readOnly) {
		return readOnly
	}
	if g.Foreign == nil {
		return nil
	}
	parties, err := g.View.private.Parties(g.View.hidden[*g.Foreign].Parties)
	if err != nil {
		return err
	}
	outsiders := wire.Without(g.View.Tx.Parties, parties...)
	if len(outsiders) == 0 && g.View.Tx.Version >= wire.Version4 {
		return fmt.Errorf("the transaction uses %v, which is private to %s: its own group is final, and can read that contract only "+
			"while those parties' results are final and complete too; `quorumkit status` says what they wait for", *g.Foreign, tm.JoinWithAnd(parties))
	} else if len(outsiders) == 0 {
		return fmt.Errorf("the transaction uses %v, which is private to %s: reading a contract with more parties needs this "+
			"release of Quorumkit on %s", *g.Foreign, tm.JoinWithAnd(parties), tm.JoinWithAnd(g.View.Tx.Parties))
	}
	return fmt.Errorf("the transaction uses %v, which is private to %s: add %s to that contract too",
		*g.Foreign, tm.JoinWithAnd(parties), tm.JoinWithAnd(outsiders))
}

// MayMissContract reports whether the transaction has used an address at which a missing payload may have created a contract.
func (g *Overlay) MayMissContract() bool {
	for address, contract := range g.View.Visible {
		if contract == nil && g.MayHideContract(address) {
			return true
		}
	}
	return false
}
