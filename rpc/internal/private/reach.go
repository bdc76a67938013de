package private

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
)

const maxCachedCallers = 10_000

// checkReach refuses a transaction that needs a contract with other parties. The sender's node can name that contract,
// while the receipt may say only what all parties know.
//
// It returns the transaction's Seen. While a wider group is held, that is the block before the hold, so that the transaction
// need not wait for contracts which the missing payload might create. A transaction that uses a newer contract keeps its Seen.
func (s *Sender) checkReach(ctx context.Context, t Transaction) (seen uint64, _ error) {
	seen = t.Seen
	wider, isHeld := s.currentHolds().first(t.Seen, t.Parties)
	if isHeld = isHeld && t.Version >= version4; isHeld {
		t.Seen = wider.At.block() - 1
	}
	if t.Message || !s.hasOtherGroups(t.Parties) {
		return t.Seen, nil
	}
	if mayReach, err := s.mayReachOthers(t.To); err != nil || !mayReach {
		return t.Seen, err
	}
	state, done := s.latestState()
	defer done()
	guard, _, err := s.chain.simulate(ctx, state, &t, nil)
	if err == nil && isHeld && guard.foreign != nil {
		t.Seen = seen
		if guard, _, err = s.chain.simulate(ctx, state, &t, nil); err == nil && guard.conflict() == nil && guard.mayMissContract() {
			err = s.agreement.errHeld(wider) // it would hold its own group too
		}
	}
	if err != nil {
		return t.Seen, err
	}
	return t.Seen, guard.conflict()
}

// mayMissContract reports whether the transaction has used an address at which a missing payload may have created a contract.
func (g *guard) mayMissContract() bool {
	for address, contract := range g.view.visible {
		if contract == nil && g.mayHideContract(address) {
			return true
		}
	}
	return false
}

// mayReachOthers reports whether a transaction to a contract, or a creation, can involve a further contract.
func (l *ledger) mayReachOthers(contract *common.Address) (bool, error) {
	if contract == nil {
		return true, nil
	}
	if reaches, ok := l.callers.Get(*contract); ok {
		return reaches, nil
	}
	state, done := l.latestState()
	defer done()
	_, code, err := state.contractWithCode(*contract)
	if err != nil {
		return false, err
	}
	reaches := reachesOthers(code)
	l.callers.Add(*contract, reaches)
	return reaches, nil
}

// reachesOthers reports whether code has a reachable instruction that calls, inspects or creates another contract.
func reachesOthers(code []byte) bool {
	reachable := true
	for pc := 0; pc < len(code); pc++ {
		switch op := vm.OpCode(code[pc]); op {
		case vm.CALL, vm.CALLCODE, vm.DELEGATECALL, vm.STATICCALL, vm.CREATE, vm.CREATE2,
			vm.EXTCODESIZE, vm.EXTCODECOPY, vm.EXTCODEHASH:
			if reachable {
				return true
			}
		case vm.STOP, vm.RETURN, vm.REVERT, vm.INVALID, vm.JUMP:
			reachable = false // as is the metadata that compilers append
		case vm.JUMPDEST:
			reachable = true
		case vm.DUPN, vm.SWAPN, vm.EXCHANGE: // their operand is never a JUMPDEST or a PUSH (EIP-8024)
			if pc+1 < len(code) && (code[pc+1] < byte(vm.JUMPDEST) || code[pc+1] > byte(vm.PUSH32)) {
				pc++
			}
		default:
			if op.IsPush() {
				pc += int(op - vm.PUSH0)
			}
		}
	}
	return false
}
