package private

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
)

// privateGasFactor times the block's gas limit is the gas that one group of parties can use in a block. Nobody pays for
// that gas, so without a limit one party could keep the others busy. The limit is for each group, so that all its parties
// refuse the same transactions. A block that is full of markers has enough for 94,000 gas each.
const privateGasFactor = 4

// errStartOver says that the executor has gone back, so that the blocks which it has fetched are not the next.
var errStartOver = errors.New("earlier blocks run again")

// runBlock runs the private transactions of a block, and commits their results atomically. With isLatest it syncs them to
// the disk.
func (x *Executor) runBlock(ctx context.Context, b *block, isLatest bool) error {
	x.running.Lock()
	defer x.running.Unlock()
	if isLatest {
		if err := x.endUntagged(b); err != nil {
			return err
		}
	}
	from := x.head
	if err := x.learn(ctx, b); err != nil || x.head != from {
		return cmp.Or(err, errStartOver)
	}
	if len(b.decisions) > 0 {
		defer x.onDecision()
	}
	to := head{Number: b.number(), Hash: b.hash, Scanned: max(b.number(), x.head.Scanned)}
	if len(b.candidates) == 0 && len(x.registry.stepsIn(b.number())) == 0 {
		var err error
		x.lock.Lock()
		if x.isAtNewBlock(to.Number) {
			err = x.noteChecked(head{Number: to.Number, Hash: to.Hash})
		}
		x.setHead(to, b.header)
		x.publish(Block{Number: to.Number, Hash: to.Hash}) // subscribers also wait for its public logs
		x.lock.Unlock()
		x.agreement.blockRan(nil)
		return errors.Join(err, x.saveHead())
	}
	r := x.newRun(ctx, x.chain, x.store.db, b)
	if err := r.run(); err != nil {
		return err
	}
	if r.list != nil {
		return cmp.Or(x.enforceList(r.list), errStartOver)
	}
	if err := x.unopened.add(r.unopenedBy); err != nil {
		return err
	}
	if b.number() > from.Scanned {
		if err := x.noteLeftOut(r, new(record)); err != nil {
			return err
		}
	}
	return x.commit(r, to, nil, isLatest)
}

// commit stores the results of a block and makes them visible. before has the block's earlier results, if these add to them.
func (x *Executor) commit(r *blockRun, to head, before *record, sync bool) error {
	stored, changed, err := x.store.commit(to, r.block, r.results, before, sync)
	if err != nil {
		return err
	}
	isNew := before == nil && x.isAtNewBlock(to.Number)
	if isNew || r.block.number() <= x.checked {
		err = x.checkBlock(r.block.number(), stored)
	}
	if err = cmp.Or(err, x.moveTo(to, r, stored, before, changed, isNew && err == nil)); err != nil {
		return fatal{err} // the store is ahead of the cache
	}
	x.agreement.blockRan(changed)
	if r.hasApprovals || before != nil {
		x.onDecision()
	}
	return nil
}

// moveTo makes the committed results of a block visible.
func (x *Executor) moveTo(to head, r *blockRun, stored, before *record, changed []common.Address, isChecked bool) error {
	x.lock.Lock()
	defer x.lock.Unlock()
	if isChecked {
		if err := x.noteChecked(head{Number: to.Number, Hash: to.Hash}); err != nil {
			return err
		}
	}
	for _, contract := range changed {
		if _, isChanged := r.state.changes[string(key(accountKey, contract[:]))]; isChanged {
			if err := x.directory.update(r.state, contract); err != nil {
				return err
			}
		}
	}
	if before != nil {
		x.setHead(to, x.chain.latest.Load())
		x.publish(Block{Number: to.Number, Hash: to.Hash}) // subscribers that were held back go on by themselves
		return x.loadHolds()
	}
	x.setHead(to, r.block.header)
	x.publish(stored.block(to.Number, false))
	if len(stored.Waiting) > 0 {
		return x.loadHolds()
	}
	return nil
}

// transaction runs a private transaction and adds its changes to the results.
func (m *machine) transaction(ctx context.Context, found *results, t privateTransaction) (*Receipt, error) {
	receipt := t.receipt()
	if t.Signed != nil {
		if refusal, err := found.state.admitSigned(&t, m.config.ChainID); refusal != nil || err != nil {
			return receipt.fail(refusal), err
		}
		receipt.From, receipt.Signed = t.From, t.Signed
	}
	if !isSubset(t.Mandatory, t.Parties) {
		return receipt.fail(errMandatory), nil
	}
	if handled, err := found.runChange(&t, receipt); handled || err != nil {
		return receipt, err
	}
	if refusal, err := m.checkRole(&t.Transaction); refusal != nil || err != nil {
		return receipt.fail(refusal), err
	}
	group := partiesHash(t.Parties)
	if t.To != nil {
		contract, err := found.state.account(*t.To)
		if err != nil {
			return nil, err
		}
		// A contract of other parties counts as none, so that all parties get the same receipt.
		switch exists := contract != nil && contract.Parties == group; {
		case t.Message && exists:
			return receipt.fail(errMessageToContract), nil
		case t.Message:
			receipt.Status, receipt.GasUsed = types.ReceiptStatusSuccessful, params.TxGas
			return receipt, nil
		case !exists:
			receipt.Reason = "the transaction's parties have no private contract at this address"
			return receipt, nil
		}
	}
	if found.gas[group] >= privateGasFactor*m.header.GasLimit {
		receipt.Reason = "private transactions of these parties have used up the block's private gas: send it again"
		return receipt, nil
	}
	state, result, err := m.run(ctx, found.state, &t.Transaction, t.marker, t.index)
	if err == nil && m.check != nil {
		err = m.check(state)
	}
	if err != nil {
		return nil, err
	}
	receipt.GasUsed = result.UsedGas
	found.gas[group] += result.UsedGas
	if receipt.Reason = state.failure(result); receipt.Reason != "" {
		if state.refusal == nil {
			receipt.Revert = result.Revert()
		}
		return receipt, nil
	}
	receipt.Status = types.ReceiptStatusSuccessful
	receipt.Logs = append(receipt.Logs, state.GetLogs(t.marker)...)
	if t.To == nil {
		created := crypto.CreateAddress(t.From, t.Nonce)
		receipt.Contract = &created
	}
	return receipt, state.keep()
}

var (
	errMandatory         = errors.New("the mandatory recipients must be parties of the transaction")
	errMessageToContract = errors.New("a private message cannot go to a contract")
)

// fail sets the reason of a receipt, unless it is nil.
func (r *Receipt) fail(reason error) *Receipt {
	if reason != nil {
		r.Reason = reason.Error()
	}
	return r
}

// reasonOf appends a contract's revert message to an error.
func reasonOf(failure error, revert []byte) string {
	if message, err := abi.UnpackRevert(revert); err == nil {
		return failure.Error() + ": " + message
	}
	return failure.Error()
}

// saveHead saves the head from time to time while blocks have no results to commit.
func (x *Executor) saveHead() error {
	if time.Since(x.saved) < saveInterval {
		return nil
	}
	x.saved = time.Now()
	return save(x.store.db, key(headKey), x.head, pebble.Sync)
}
