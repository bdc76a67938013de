package ledger

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// This file collects the facts for each part of a request's scope. The rules that weigh them read nothing: judge_heights.go says whether a
// block has run, judge_waits.go what a waiting step hides, and judge_losses.go what a restore has lost.

// Judge applies the gate's rules; see [Guarded].
func (a *Agreement) Judge(block uint64, scope Scope) error {
	if err := a.judgeLedger(block, scope); err != nil || scope.Change == nil {
		return err
	}
	return a.judgeNotices(a.Registry.NoticesFor(a.manager.LastIdentity()), block, scope.Change)
}

func (a *Agreement) judgeLedger(block uint64, scope Scope) error {
	a.rLockAll()
	defer a.rUnlockAll()
	err := a.heights().judge(block, a.problem)
	if err == nil && scope.OnlyNonces {
		err = a.judgeParties(scope.Parties, block)
	} else if err == nil && scope.Parties != nil {
		err = a.judgeGroup(scope.Parties, block)
	}
	if err == nil && scope.ShownBy != nil {
		err = a.judgeShown(wire.PartiesHash(scope.ShownBy), scope.Addresses, block)
	}
	if err == nil && scope.Change != nil {
		err = a.refuseFor(a.hidingChanges(block, scope.Change.selects))
	}
	if err == nil && scope.WholeChain {
		err = a.judgeFormerHolders(scope.Parties, block)
	}
	if err == nil && scope.BeforeImport {
		err = a.judgeImports(scope.Addresses)
	}
	if err == nil && scope.AllGroups {
		err = a.judgeUnknown(block)
	}
	if err == nil && (scope.Transaction != nil || scope.WholeBlock) {
		err = a.judgeTransactions(scope.Transaction, block)
	}
	hasPrivate := len(scope.Addresses) == 0
	for _, address := range scope.Addresses {
		if err != nil {
			return err
		}
		if change, isWaiting := a.changeOf(address, block); isWaiting {
			err = a.ErrHeld(change)
		} else if _, isPrivate := a.Contracts[address]; !isPrivate {
			if err = a.judgeUnknown(block); err != nil {
				err = refusal(ReasonOf(err), "%v may be a private contract, and %v", address, err)
			}
		} else if hasPrivate, err = true, a.judgeContract(address, block-scope.Earlier, block); err == nil && scope.ReadsState {
			err = a.judgeHistory(address, block)
		}
	}
	if err == nil {
		err = a.judgeKeyLosses(block, scope)
	}
	if err == nil && !hasPrivate {
		return ErrPublic
	}
	return err
}

// KnowsAllContracts reports whether the node has run all blocks that it has seen, can lack no payload, and has stopped no group.
func (a *Agreement) KnowsAllContracts() bool {
	a.rLockAll()
	defer a.rUnlockAll()
	return a.hasRun(a.present) && len(a.holds)+len(a.changing) == 0 && a.judgeUnknown(a.present) == nil
}

// IsNoParty reports whether the node has caught up once, and has neither contracts nor groups.
func (l *Ledger) IsNoParty() bool {
	l.lock.RLock()
	defer l.lock.RUnlock()
	return l.hasRun(0) && len(l.Contracts) == 0 && l.Registry.IsEmpty()
}

// Check applies the gate to the latest state of contracts that this node is about to write or decide on.
func (a *Agreement) Check(ctx context.Context, scope Scope) (err error) {
	ctx, cancel := context.WithTimeout(ctx, a.RecoveryWait())
	defer cancel()
	a.Await(ctx, func() bool {
		err = a.Judge(a.Block(), scope)
		return a.isLasting(err)
	})
	return err
}

// CheckUnused refuses if a payload that this node lacks may have created a contract at one of some addresses. A handover would replace
// that contract for good.
func (a *Agreement) CheckUnused(ctx context.Context, addresses []common.Address) (err error) {
	ctx, cancel := context.WithTimeout(ctx, a.RecoveryWait())
	defer cancel()
	a.Await(ctx, func() bool {
		err = a.Judge(a.Block(), Scope{})
		unknown := slices.IndexFunc(addresses, func(address common.Address) bool { return !a.IsPrivate(address) })
		if err == nil && unknown >= 0 {
			err = a.checkLacksNoPayload(addresses[unknown])
		}
		return a.isLasting(err)
	})
	return err
}

// checkLacksNoPayload looks at all steps that wait, as the first one of a group may have another cause.
func (a *Agreement) checkLacksNoPayload(offered common.Address) error {
	for group, h := range a.CurrentHolds() {
		err := a.Store.EachWaiting(group, func(step statedb.Waiting) bool {
			if h.Cause != statedb.CausePayload {
				h.Waiting = step
			}
			return h.Cause != statedb.CausePayload
		})
		if err != nil {
			return err
		} else if h.Cause == statedb.CausePayload {
			return refusal(ReasonHeld, "this node cannot tell whether it has another contract at %v, as %s; approve the offer when that "+
				"group goes on", offered, a.Describe(h))
		}
	}
	return nil
}

// isLasting reports whether an answer of the gate is not worth waiting out.
func (l *Ledger) isLasting(err error) bool {
	return ReasonOf(err) != ReasonSyncing && (ReasonOf(err) != ReasonHeld || !l.hasNewHold())
}

// hasNewHold reports whether a hold has begun so recently that its payload is probably on its way.
func (l *Ledger) hasNewHold() bool {
	for _, h := range l.CurrentHolds() {
		if time.Since(h.Since) < l.RecoveryWait() {
			return true
		}
	}
	return false
}

// The caller of the following methods holds the locks.

func (a *Agreement) ErrHeld(h FirstWait) error {
	return refusal(ReasonHeld, "this node is behind: %s; see `quorumkit status`", a.Describe(h))
}

// refuseFor turns an answer of [waits] into one of the gate.
func (a *Agreement) refuseFor(h FirstWait, isHidden bool) error {
	if !isHidden {
		return nil
	}
	return a.ErrHeld(h)
}

// judgeParties refuses while a payload of some parties is missing, or may be.
func (a *Agreement) judgeParties(parties []string, block uint64) error {
	group := wire.PartiesHash(parties)
	switch h := a.holds[group]; {
	case h.Covers(block):
		return a.ErrHeld(h)
	case a.Registry.Standing(group).IsFinal():
		return a.judgeServed(group)
	case a.recovery.isBehindAny(parties):
		return errFetching
	}
	return a.checkComplete(parties)
}

func (a *Agreement) judgeGroup(parties []string, block uint64) error {
	if err := a.judgeParties(parties, block); err != nil {
		return err
	}
	for _, stopped := range a.stopped(maps.Keys(a.disputed)) {
		if slices.Equal(a.Contracts[stopped.Contract], parties) {
			return refusal(ReasonStopped, "the group's contract %v is stopped, so this node may lack some of its events: see "+
				"`quorumkit status`", stopped.Contract)
		}
	}
	return nil
}

// judgeContract judges the results of a contract from the first block to another.
func (a *Agreement) judgeContract(contract common.Address, first, block uint64) error {
	if h, isHeld := a.holdOf(contract, block); isHeld {
		return a.ErrHeld(h)
	}
	err := cmp.Or(a.judgeServed(wire.PartiesHash(a.Contracts[contract])), a.judgeFormerGroups(contract, first, block))
	if a.isParty(contract) {
		err = cmp.Or(err, a.judgeParties(a.Contracts[contract], block))
	}
	if ReasonOf(err) != ReasonSyncing { // the difference may end with the payloads that are on their way
		err = cmp.Or(a.judgeDigests(contract), err)
	}
	return err
}

func (a *Agreement) judgeDigests(contract common.Address) error {
	if found := a.stopped(maps.Values(a.claims[contract])); len(found) > 0 {
		return refusal(ReasonStopped, "private contract %v is stopped: its state at block %d differs from that of party %s",
			contract, found[0].Block, a.manager.Describe(found[0].Party))
	}
	return nil
}

// judgeUnknown refuses to say that something does not exist while any payload is missing, or may be.
func (a *Agreement) judgeUnknown(block uint64) error {
	if h, isHeld := a.holds.First(block, nil); isHeld {
		return a.ErrHeld(h)
	}
	return cmp.Or(a.judgeServed(), a.checkComplete(a.mayHaveUntagged()))
}

// judgeTransactions judges the result of one transaction of a block, or of all if tx is nil.
func (a *Agreement) judgeTransactions(tx *common.Hash, block uint64) error {
	found, err := a.resultsOf(block)
	if err != nil {
		return err
	}
	var receipt *wire.Receipt
	if tx != nil {
		receipt = found.receipts[*tx]
	}
	wasFinal := receipt != nil && a.Registry.Standing(receipt.Group).IsFinalAfter(block)
	if err := a.refuseFor(a.hidingResults(found, block, tx, wasFinal)); err != nil {
		return err
	}
	if receipt == nil {
		return cmp.Or(a.judgeLostReceipts(block), a.checkComplete(a.mayHaveUntagged()))
	} else if err := a.judgeServed(receipt.Group); err != nil {
		return err
	}
	isFinal := a.Registry.Standing(receipt.Group).IsFinal()
	if !isFinal && receipt.Status != types.ReceiptStatusSuccessful && (receipt.To == nil || a.Contracts[*receipt.To] == nil) {
		return a.checkComplete(a.mayHaveUntagged()) // it may have failed for lack of a contract
	}
	for _, contract := range receipt.Contracts() {
		if a.Contracts[contract] == nil || err != nil {
			continue
		}
		if isFinal { // whatever waits after it
			err = a.judgeDigests(contract)
		} else {
			err = a.judgeContract(contract, block, block)
		}
	}
	return err
}

// judgeLostReceipts refuses to say that a transaction has no private result, if its block has had some of a group that is stopped.
func (a *Agreement) judgeLostReceipts(block uint64) error {
	if len(a.differing) == 0 {
		return nil
	}
	entry, err := a.Journal.Entry(block)
	if err != nil {
		return err
	}
	for _, each := range entry.Groups {
		if err := a.judgeServed(each.Group); err != nil {
			return err
		}
	}
	return nil
}
