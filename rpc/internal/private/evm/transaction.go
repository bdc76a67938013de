package evm

import (
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// PrivateGasFactor times the block's gas limit is the gas that one group of parties can use in a block. Nobody pays for
// that gas, so without a limit one party could keep the others busy. The limit is for each group, so that all its parties
// refuse the same transactions. A block that is full of markers has enough for 94,000 gas each.
const PrivateGasFactor = 4

// Transaction runs a private transaction and adds its changes to the results.
func (m *Machine) Transaction(ctx context.Context, found *statedb.Results, t statedb.Placed) (*wire.Receipt, error) {
	receipt := t.Receipt()
	if t.Signed != nil {
		if refusal, err := found.AdmitSigned(&t, m.Config.ChainID); refusal != nil || err != nil {
			return receipt.Fail(refusal), err
		}
		receipt.From, receipt.Signed = t.From, t.Signed
	}
	if !wire.IsSubset(t.Mandatory, t.Parties) {
		return receipt.Fail(ErrMandatory), nil
	}
	// The gate takes an address with a public nonce for public. Other creations collide there in the EVM, which runs no proposals.
	if t.To == nil && t.Version >= wire.Version4 && wire.DecodeProposal(t.Data, nil) != nil {
		if public, err := m.public.account(crypto.CreateAddress(t.From, t.Nonce)); public != nil && public.Nonce > 0 || err != nil {
			return receipt.Fail(statedb.ErrAddressTaken), err
		}
	}
	if handled, err := found.RunChange(&t, receipt); handled || err != nil {
		return receipt, err
	}
	if refusal, err := m.checkRole(&t.Transaction); refusal != nil || err != nil {
		return receipt.Fail(refusal), err
	}
	group := wire.PartiesHash(t.Parties)
	if t.To != nil {
		contract, err := found.State.Account(*t.To)
		if err != nil {
			return nil, err
		}
		// A contract of other parties counts as none, so that all parties get the same receipt.
		switch exists := contract != nil && contract.Parties == group; {
		case t.Message && exists:
			return receipt.Fail(ErrMessageToContract), nil
		case t.Message:
			receipt.Status, receipt.GasUsed = types.ReceiptStatusSuccessful, params.TxGas
			return receipt, nil
		case !exists:
			receipt.Reason = "the transaction's parties have no private contract at this address"
			return receipt, nil
		}
	}
	if found.Gas[group] >= PrivateGasFactor*m.header.GasLimit {
		receipt.Reason = "private transactions of these parties have used up the block's private gas: send it again"
		return receipt, nil
	}
	state, result, err := m.Run(ctx, found.State, &t.Transaction, t.Marker, t.Index)
	if err == nil && m.Check != nil {
		err = m.Check(state)
	}
	if err != nil {
		return nil, err
	}
	for _, address := range state.taken {
		if err := found.State.NoteTaken(&t, address); err != nil {
			return nil, err
		}
	}
	receipt.GasUsed = result.UsedGas
	found.Gas[group] += result.UsedGas
	if receipt.Reason = state.failure(result); receipt.Reason != "" {
		if state.Refusal == nil {
			receipt.Revert = result.Revert()
		}
		return receipt, nil
	}
	receipt.Status = types.ReceiptStatusSuccessful
	receipt.Logs = append(receipt.Logs, state.GetLogs(t.Marker)...)
	if t.To == nil {
		created := crypto.CreateAddress(t.From, t.Nonce)
		receipt.Contract = &created
	}
	return receipt, state.keep()
}

var (
	ErrMandatory         = errors.New("the mandatory recipients must be parties of the transaction")
	ErrMessageToContract = errors.New("a private message cannot go to a contract")
)

// RevertReason appends a contract's revert message to an error.
func RevertReason(failure error, revert []byte) string {
	if message, err := abi.UnpackRevert(revert); err == nil {
		return failure.Error() + ": " + message
	}
	return failure.Error()
}
