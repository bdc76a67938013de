package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// mayConcernContracts reports whether a notice is about a group of this node, and names no more keys than a network of this size
// can have had.
func (x *Executor) mayConcernContracts(notice *wire.Decided) bool {
	group := wire.PartiesHash(notice.Motion.Flagged(wire.FlagBefore))
	return (x.Registry.Standing(group).WasOpened() || x.Size(group) > 0) && len(notice.Motion.Parties) <= 2*len(x.Manager.LastIdentity().Members)
}

// undoForAnswer goes back to the block of a change whose effect on this node differs from the answer.
func (x *Executor) undoForAnswer(d *wire.Decided) error {
	effect, block, err := x.Store.EffectAt(d.Content().Change, x.Head.Number)
	if isAccepted := d.Content().Kind == wire.Acceptance; err != nil || isAccepted == (effect != common.Hash{}) {
		return err
	} else if isAccepted {
		block = wire.Position(d.Content().Number).Block()
	}
	return errors.Join(x.Store.MarkRelevant(block), x.undoFrom(block))
}

// noteCorrection reports an answer that reverses an earlier one. The guard does not see all that changes then, as the failure of a
// call from /storeraw that nobody has announced is not stored.
func (x *Executor) noteCorrection(d *wire.Decided) error {
	answer, block := d.Content(), wire.Position(d.Content().Number).Block()
	if earlier := x.Registry.AnswerTo(answer.Change).Kind; earlier == 0 || earlier == answer.Kind || d.At.Block() <= x.lastServed.Number {
		return nil
	}
	text := fmt.Sprintf("this node's operator has corrected the answer to the change %v: results of its contracts from block %d on may "+
		"differ from those that this node has served", statedb.Notice{Decided: d}.Address(), block)
	return x.note(statedb.Incident{Kind: IncidentRewritten, Block: block, Transaction: d.Transaction, Sender: x.Agreement.OwnerOf(d.Account), Text: text})
}

// noticeText is what the node has found of a notice's change. Both fields are nil if the text does not fit the notice.
type noticeText struct {
	proposal *wire.Proposal
	missing  []byte
}

// ProposalOfNotice returns the change of a notice, or nil if that has not arrived. Each transaction of the group asks, so a text is
// read again only once more of it has come.
func (l *Ledger) ProposalOfNotice(ctx context.Context, manager *tm.Client, n statedb.Notice) (*wire.Proposal, error) {
	if known, isKnown := l.noticed.Get(n.Transaction); isKnown && known.missing == nil {
		return known.proposal, nil
	} else if isKnown {
		if found, err := manager.Payloads(ctx, [][]byte{known.missing}); err != nil || found[0] == nil {
			return nil, err
		}
	}
	p, missing, err := ProposalOf(ctx, manager, &n.Motion)
	if err == nil {
		l.noticed.Add(n.Transaction, noticeText{p, missing})
	}
	return p, err
}

// errNeedsAnswer ends a transaction that has another result on the other parties' nodes if an open notice is true.
var errNeedsAnswer = errors.New("the transaction depends on the answer to a notice")

// openNotices returns the unanswered notices that a transaction may depend on. One that has a result keeps it.
func (r *blockRun) openNotices(c *statedb.Candidate, t *wire.Transaction) ([]statedb.Notice, error) {
	open := slices.DeleteFunc(r.Registry.NoticesFor(r.manager.LastIdentity()), func(n statedb.Notice) bool {
		return n.Answer != 0 || n.At.Block() >= r.block.Number() || !wire.IsSubset(t.Parties, n.Motion.Flagged(wire.FlagBefore))
	})
	if len(open) == 0 || t.Version < wire.Version4 {
		return nil, nil
	}
	before, err := r.State.ResultsOf(r.block.Number())
	if err != nil || before.HasRun(c.Tx.Hash()) {
		return nil, err
	}
	return open, nil
}

// checkNotices fails if a transaction uses a contract that a notice takes from its group, or if the notice takes the group's chain
// id and nonces, which any of its transactions can read. The operator can answer only a notice whose change has arrived, so no
// other one makes a transaction wait. visible is nil before the transaction runs.
func (r *blockRun) checkNotices(open []statedb.Notice, t *wire.Transaction, visible map[common.Address]*statedb.Account) error {
	for _, n := range open {
		group, isOwnGroup := wire.PartiesHash(n.Motion.Flagged(wire.FlagBefore)), n.IsOpenFor(t.Parties)
		var used []common.Address
		if isOwnGroup && t.To != nil {
			used = append(used, *t.To)
		}
		for address, contract := range visible {
			if contract != nil && contract.Parties == group {
				used = append(used, address)
			}
		}
		if used == nil && !isOwnGroup {
			continue
		}
		if p, err := r.ProposalOfNotice(r.ctx, r.manager, n); err != nil {
			return err
		} else if p != nil && (slices.ContainsFunc(used, p.Names) || isOwnGroup && p.MovesGroup()) {
			return errNeedsAnswer
		}
	}
	return nil
}

// followsNotice reports whether an open notice before a change makes that void if it is true. A change that has run keeps its effect.
func (r *blockRun) followsNotice(change *statedb.Handover, at wire.Position) (bool, error) {
	if effect, err := r.State.At(r.block.Number()).Effect(change.Proposal, change.Address); effect != (common.Hash{}) || err != nil {
		return false, err
	}
	for _, n := range r.Registry.NoticesFor(r.manager.LastIdentity()) {
		if !n.IsOpenFor(change.Before) || n.At >= at {
			continue
		}
		p, err := r.ProposalOfNotice(r.ctx, r.manager, n)
		if err != nil || p != nil && (slices.ContainsFunc(change.Contracts, p.Names) || change.MovesGroup() && p.MovesGroup()) {
			return true, err
		}
	}
	return false, nil
}

// judgeNotices refuses an answer that would be another if the operator approved a notice. It asks the transaction manager, so the
// caller holds no lock.
func (a *Agreement) judgeNotices(notices []statedb.Notice, block uint64, changes *ChangeFilter) error {
	for _, n := range notices {
		if !n.IsOpenFor(changes.parties) || n.At.Block() > block {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), a.RecoveryWait())
		p, err := a.ProposalOfNotice(ctx, a.manager, n)
		if cancel(); err != nil {
			return refusal(ReasonHeld, "this node cannot read the notice in %v: %v", n.Transaction, err)
		} else if p != nil && changes.selects(statedb.Waiting{Before: p.Before, Contracts: p.Contracts, Origin: p.Group}) {
			return refusal(ReasonHeld, "the answer depends on the change %v, which says that the other parties have removed this node: "+
				"approve or decline it with `quorumkit votes`", n.Address())
		}
	}
	return nil
}
