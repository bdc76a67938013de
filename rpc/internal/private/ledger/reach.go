package ledger

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
)

const maxCachedCallers = 10_000

// MayReachOthers reports whether a transaction to a contract, or a creation, can involve a further contract.
func (l *Ledger) MayReachOthers(contract *common.Address) (bool, error) {
	if contract == nil {
		return true, nil
	}
	if reaches, ok := l.callers.Get(*contract); ok {
		return reaches, nil
	}
	state, done := l.LatestState()
	defer done()
	_, code, err := state.ContractWithCode(*contract)
	if err != nil {
		return false, err
	}
	reaches := ReachesOthers(code)
	l.callers.Add(*contract, reaches)
	return reaches, nil
}

// ReachesOthers reports whether code has a reachable instruction that calls, inspects or creates another contract.
func ReachesOthers(code []byte) bool {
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
