package private

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// The contracts that the tests deploy.

// box stores the second word of its input in the slot that the first names, with an event that has the slot as its topic. With
// one word as input it returns the slot's value.
var box = creationOf(boxCode...)

var boxCode = []vm.OpCode{
	vm.PUSH1, 64, vm.CALLDATASIZE, vm.LT, vm.PUSH1, 23, vm.JUMPI,
	vm.PUSH1, 32, vm.CALLDATALOAD, vm.PUSH1, 0, vm.CALLDATALOAD, vm.SSTORE,
	vm.PUSH1, 0, vm.CALLDATALOAD, vm.PUSH1, 0, vm.PUSH1, 0, vm.LOG1, vm.STOP,
	vm.JUMPDEST, vm.PUSH1, 0, vm.CALLDATALOAD, vm.SLOAD, vm.PUSH1, 0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH1, 0, vm.RETURN,
}

// creationOf returns the code that creates a contract with this one.
func creationOf(code ...vm.OpCode) []byte {
	runtime := make([]byte, len(code))
	for i, each := range code {
		runtime[i] = byte(each)
	}
	return program.New().ReturnViaCodeCopy(runtime).Bytes()
}

func opcodes(code []byte) []vm.OpCode {
	found := make([]vm.OpCode, len(code))
	for i, each := range code {
		found[i] = vm.OpCode(each)
	}
	return found
}

func deploy(runtime *program.Program) []byte {
	return program.New().ReturnViaCodeCopy(runtime.Bytes()).Bytes()
}

func word(n uint64) []byte { return common.LeftPadBytes(wire.Number(n), 32) }

func write(slot, value uint64) []byte { return slices.Concat(word(slot), word(value)) }

// summing returns creation code that adds a number to the slot 0 of one box, and writes the sum into another.
func summing(from, to common.Address, number uint64) []byte {
	code := program.New().Call(nil, from, 0, 0, 32, 32, 32).Push(32).Op(vm.MLOAD).Push(number).Op(vm.ADD).Push(32).Op(vm.MSTORE)
	return code.Call(nil, to, 0, 0, 64, 0, 0).Bytes()
}

// counter counts its calls in slot 0, and stores the chain id of the last one in slot 1.
var counter = program.New().ReturnViaCodeCopy(
	program.New().Push(0).Op(vm.SLOAD).Push(1).Op(vm.ADD).Push(0).Op(vm.SSTORE, vm.CHAINID).Push(1).Op(vm.SSTORE).Bytes(),
).Bytes()

var sizeReader = creationOf(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE, vm.PUSH0, vm.MSTORE, vm.PUSH1, 32, vm.PUSH0, vm.RETURN)

// forwarder passes its input on to a target, and carries on whether or not that call succeeds.
func forwarder(op vm.OpCode, target common.Address) []byte {
	code := program.New().Op(vm.CALLDATASIZE).Push(0).Push(0).Op(vm.CALLDATACOPY).Push(32).Push(64).Op(vm.CALLDATASIZE).Push(0)
	if op == vm.CALL || op == vm.CALLCODE {
		code.Push(0)
	}
	code.Push(target).Op(vm.GAS, op).Push(successSlot).Op(vm.SSTORE)
	return deploy(code.Push(64).Op(vm.MLOAD).Push(returnSlot).Op(vm.SSTORE).Return(64, 32))
}

// factory creates a box with the same salt in each call, and stores whether that worked.
var factory = deploy(program.New().Create2(box, 7).Op(vm.ISZERO, vm.ISZERO).Push(successSlot).Op(vm.SSTORE))

func childOf(factory common.Address) common.Address {
	return crypto.CreateAddress2(factory, [32]byte(word(7)), crypto.Keccak256(box))
}

// programs has the code that scripts can deploy or run. Some take addresses, as in "sum:prices:deal".
var programs = map[string]func(p *program.Program, at []common.Address) *program.Program{
	"box":     fixed(boxCode...),
	"logger":  fixed(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0),
	"revert":  fixed(vm.PUSH0, vm.PUSH0, vm.REVERT),
	"invalid": fixed(vm.INVALID),
	"counter": fixed(vm.PUSH0, vm.SLOAD, vm.PUSH1, 1, vm.ADD, vm.PUSH0, vm.SSTORE),
	"breeder": fixed(vm.PUSH0, vm.PUSH0, vm.PUSH0, vm.CREATE, vm.PUSH1, 10, vm.JUMPI, vm.PUSH0, vm.PUSH0, vm.REVERT, vm.JUMPDEST),
	"factory": func(p *program.Program, _ []common.Address) *program.Program { return p.Create2(box, 7) },

	"answer":      returning(fixed(vm.PUSH1, 42)),
	"chain-id":    returning(fixed(vm.CHAINID)),
	"size":        returning(fixed(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE)),
	"caller-size": returning(fixed(vm.CALLER, vm.EXTCODESIZE)),
	"size-of":     returning(sizeOf),
	"calling": returning(func(p *program.Program, at []common.Address) *program.Program {
		return p.Call(nil, at[0], 0, 0, 0, 0, 0)
	}),
	"slot-of": func(p *program.Program, at []common.Address) *program.Program {
		return p.StaticCall(nil, at[0], 0, 32, 0, 32).Return(0, 32)
	},
	"log-size":       fixed(vm.PUSH0, vm.CALLDATALOAD, vm.EXTCODESIZE, vm.PUSH0, vm.LOG0),
	"store-chain-id": storing(fixed(vm.CHAINID)),
	"store-size":     storing(sizeOf),
	"silent":         fixed(vm.PUSH1, 32, vm.CALLDATALOAD, vm.PUSH0, vm.SSTORE),
	"by-chain-id": func(p *program.Program, at []common.Address) *program.Program {
		p.StaticCall(nil, at[0], 0, 0, 64, 32).Push(80).Push(32).Op(vm.MSTORE).Push(0).Push(0).Push(64).Push(0).Push(0)
		// The recipient is third + (second - third) * (CHAINID == the first one's answer).
		return p.Push(64).Op(vm.MLOAD, vm.CHAINID, vm.EQ).Push(at[2]).Push(at[1]).Op(vm.SUB, vm.MUL).Push(at[2]).Op(vm.ADD, vm.GAS, vm.CALL)
	},
	"sum": func(p *program.Program, at []common.Address) *program.Program {
		return p.Append(summing(at[0], at[1], 1))
	},
}

type programMaker = func(*program.Program, []common.Address) *program.Program

func fixed(code ...vm.OpCode) programMaker {
	return func(p *program.Program, _ []common.Address) *program.Program { return p.Op(code...) }
}

func sizeOf(p *program.Program, at []common.Address) *program.Program {
	return p.Push(at[0]).Op(vm.EXTCODESIZE)
}

// returning returns the value that some code leaves on the stack.
func returning(value programMaker) programMaker {
	return func(p *program.Program, at []common.Address) *program.Program {
		return value(p, at).Op(vm.PUSH0, vm.MSTORE).Return(0, 32)
	}
}

// storing creates a box that has that value in its slot 0.
func storing(value programMaker) programMaker {
	return func(p *program.Program, at []common.Address) *program.Program {
		return value(p, at).Op(vm.PUSH0, vm.SSTORE).ReturnData(program.New().Op(boxCode...).Bytes())
	}
}

var (
	logging   = creationOf(vm.CALLDATASIZE, vm.PUSH0, vm.LOG0)
	reverting = creationOf(vm.PUSH0, vm.PUSH0, vm.REVERT)
)

// Slots in which a forwarder keeps the result of its last call.
const (
	successSlot = 100
	returnSlot  = 101
)

// storedBox returns a box whose hash from A's /storeraw fails as public creation code, as the real manager ensures.
func storedBox() []byte {
	code := slices.Clone(box)
	for tm.StoredHash(code, storedSecret, "A")[0] < 0x80 {
		code = append(code, 0)
	}
	return code
}
