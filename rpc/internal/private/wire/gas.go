package wire

import (
	"github.com/ethereum/go-ethereum/params"
)

// MaxAmsterdamGas is the gas of a private transaction from the Amsterdam fork on. It pays for the largest contract, whose
// code costs 100 million. As in public, at most params.MaxTxGas of it is for execution, and the rest for new state.
const MaxAmsterdamGas = 150_000_000

// MaxGas returns the most gas that a private transaction can have under these rules. A transaction runs by the rules of its
// block, so old payloads keep their results after a fork.
func MaxGas(rules params.Rules) uint64 {
	if rules.IsAmsterdam {
		return MaxAmsterdamGas
	}
	return params.MaxTxGas
}

// GasUnder returns the gas that a transaction runs with. Before Amsterdam, only a signed transaction is cut to the maximum,
// and any other that asks for more fails.
func (t *Transaction) GasUnder(rules params.Rules) uint64 {
	if rules.IsAmsterdam || t.Signed != nil {
		return min(t.Gas, MaxGas(rules))
	}
	return t.Gas
}
