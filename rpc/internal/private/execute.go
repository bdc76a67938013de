package private

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
)

// gasTimes is how many times a block's gas limit the private transactions of the same parties can use in it. Nobody pays for that
// gas, so without a limit one party could keep the others busy. Each party must refuse the same transactions: only those that all
// of them have count together. A block that is full of markers has enough for 94,000 gas each.
const gasTimes = 4

// runBlock runs the private transactions of a block, and keeps all their results or none. `isLatest` has them written to the
// disk at once.
func (x *Executor) runBlock(ctx context.Context, b *block, isLatest bool) error {
	to := head{Number: b.number(), Hash: b.hash, Scanned: max(b.number(), x.head.Scanned)}
	if len(b.private) == 0 && len(b.missing) == 0 {
		x.lock.Lock()
		x.move(to, b.header)
		x.publish(Block{Number: to.Number, Hash: to.Hash}) // subscribers also wait for its public logs
		x.lock.Unlock()
		return x.saveSometimes()
	}
	found := &results{
		state: &privateState{
			from: x.store.db, block: b.number() - 1, changes: map[string][]byte{}, codes: map[common.Hash][]byte{},
		},
		parties: map[common.Hash][]string{}, gas: map[common.Hash]uint64{}, missing: b.missing,
	}
	machine := newMachine(ctx, x.geth, x.config, b.header)
	for i := range b.private {
		receipt, err := machine.transaction(ctx, found, &b.private[i])
		if err != nil {
			return err
		}
		found.receipts = append(found.receipts, receipt)
	}
	for _, extension := range found.extended {
		if err := x.changeParties(ctx, found, extension, b.number()); err != nil {
			return err
		}
	}
	digests, err := x.store.commit(to, b.header.Time, found, isLatest)
	if err != nil {
		return err
	}
	x.lock.Lock()
	defer x.lock.Unlock()
	for contract := range digests {
		if x.contracts[contract] == nil || len(found.extended) > 0 {
			changed, err := found.state.account(contract)
			if err != nil {
				return err
			}
			if parties := found.parties[changed.Parties]; parties != nil {
				x.contracts[contract] = parties
			}
			if changed.isExtension() {
				if x.extensions[contract], err = found.state.extension(changed); err != nil {
					return err
				}
			}
		}
		x.agreement.changed(contract)
	}
	if len(found.extended) > 0 {
		wake(x.handing)
	}
	x.move(to, b.header)
	ran := record{Hash: b.hash, Time: b.header.Time, Receipts: found.receipts}
	x.publish(ran.block(b.number(), false))
	return nil
}

// transaction runs a private transaction, and adds what it changes to the results.
func (m *machine) transaction(ctx context.Context, found *results, t *privateTransaction) (*Receipt, error) {
	receipt := t.receipt()
	if t.isVoid {
		receipt.Reason = "the payload is not valid for this sender and nonce: sign the transaction as eth_fillTransaction returns it"
		return receipt, nil
	}
	if receipt, err := found.extend(t); receipt != nil || err != nil {
		return receipt, err
	}
	parties := partiesHash(t.Parties)
	if t.To != nil {
		contract, err := found.state.account(*t.To)
		if err != nil {
			return nil, err
		}
		// Parties that know the contract and others of this transaction must come to the same receipt.
		if contract == nil || contract.Parties != parties {
			receipt.Reason = "the transaction's parties have no private contract at this address"
			return receipt, nil
		}
	}
	if found.gas[parties] >= gasTimes*m.header.GasLimit {
		receipt.Reason = "private transactions of these parties have used up the block's private gas: send it again"
		return receipt, nil
	}
	state, result, err := m.run(ctx, found.state, &t.Transaction, t.marker, t.index)
	if err != nil {
		return nil, err
	}
	receipt.GasUsed = result.UsedGas
	found.gas[parties] += result.UsedGas
	switch {
	case state.refusal != nil:
		receipt.Reason = state.refusal.Error()
	case result.Err != nil:
		receipt.Revert = result.Revert()
		receipt.Reason = reasonOf(result.Err, receipt.Revert)
	default:
		receipt.Status = types.ReceiptStatusSuccessful
		receipt.Logs = append(receipt.Logs, state.GetLogs(t.marker, 0, common.Hash{}, 0)...)
		if t.To == nil {
			created := crypto.CreateAddress(t.From, t.Nonce)
			receipt.Contract = &created
		}
		found.parties[parties] = t.Parties // a call can create contracts, too
		return receipt, state.keep()
	}
	return receipt, nil
}

// reasonOf adds a contract's own words to an error.
func reasonOf(failure error, revert []byte) string {
	if words, err := abi.UnpackRevert(revert); err == nil {
		return failure.Error() + ": " + words
	}
	return failure.Error()
}

// saveSometimes keeps the head while blocks have nothing else to keep.
func (x *Executor) saveSometimes() error {
	if time.Since(x.saved) < syncEvery {
		return nil
	}
	x.saved = time.Now()
	return save(x.store.db, key(headKey), x.head, pebble.Sync)
}
