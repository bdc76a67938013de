package ledger

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// learn adds a block's decisions to the registry, before the block runs. Some of them concern earlier blocks. If this node has
// run those in another way, as it can while it rebuilds its state, they are undone.
func (x *Executor) learn(ctx context.Context, b *statedb.Fetched) error {
	for _, d := range b.Decisions {
		if isAdmitted, err := x.admit(ctx, d); err != nil {
			return err
		} else if !isAdmitted {
			continue
		} else if err := x.noteLostPayload(ctx, d); err != nil {
			return err
		}
		x.resumeFrom = 1
		x.isResuming.Store(true)
		if kind := d.Content().Kind; kind == wire.Acceptance || kind == wire.Objection {
			if err := cmp.Or(x.noteCorrection(d), x.undoForAnswer(d)); err != nil { // first, as the gate lets the old state through once the notice has its answer
				return evm.Fatal{Cause: err}
			}
		}
		// Undo before the decision is stored: a process that is killed between the two does both again.
		counted := x.Registry.Add(d)
		err := cmp.Or(x.Journal.ReopenVoided(&x.Registry, counted.Motion.Parties, x.checkAgainFrom), x.undoConflicts(counted))
		if err == nil {
			err = x.Store.SaveDecision(d)
		}
		if err != nil {
			return evm.Fatal{Cause: err} // the registry is ahead of the store
		}
	}
	return nil
}

func (x *Executor) undoConflicts(d *wire.Decided) error {
	group := wire.PartiesHash(d.Motion.Parties)
	switch content := d.Content(); {
	case content.Kind == wire.OpenNew:
		first, err := x.FirstUntaggedUse(d.Motion.Parties, 0)
		return errors.Join(err, x.undoFor(d, first))
	case content.Kind == wire.Checkpoint:
		if err := x.Store.MarkRelevant(content.Block); err != nil {
			return err
		}
		own, err := x.SnapshotOfGroup(d.Motion.Parties, content.Block)
		if err != nil {
			return err
		} else if content.Block > x.Head.Number || x.holds[group].Covers(content.Block) {
			return x.undoFrom(content.Block)
		} else if own.Digest() != content.Digest {
			return x.undoFor(d, content.Block)
		}
		first, err := x.FirstUntaggedUse(d.Motion.Parties, content.Block)
		list := &statedb.MarkerList{Group: group, Block: content.Block, Markers: own.Markers, Origin: own.Origin}
		return errors.Join(err, x.Store.SaveList(list), x.undoFor(d, first))
	case content.Kind == wire.HandedOver:
		change, _ := x.Registry.Change(content.Change)
		if _, isWaiting := x.waitingAt(change.Step()); isWaiting || change.Handover != d || !x.Registry.IsVoidedSince(change) {
			return nil
		} else if isSame, err := x.hasHandedOverState(change); isSame || err != nil { // undoing would delay all groups
			return err
		}
		return x.undoFrom(change.At.Block())
	case content.Kind == wire.VoidVote && d.IsOwn() && content.Span.First != 0 && !x.Registry.IsRepeated(d):
		if hasRun, err := x.hasRunDespite(d); !hasRun || err != nil {
			return err
		}
		return x.undoFor(d, content.Span.First.Block())
	}
	return nil
}

// hasHandedOverState reports whether a change has left this node with the state of its handover.
func (x *Executor) hasHandedOverState(change statedb.DecidedChange) (bool, error) {
	address := change.Content().Proposal
	p := x.ProposalAt(&address)
	if p == nil || p.ID(address) != change.Content().Change {
		return false, nil
	}
	own, isKnown, err := (&statedb.Handover{Proposal: p, Address: address}).Digest(x.Store.StateAt(change.At.Block()))
	if own != (common.Hash{}) {
		own = statedb.Snapshot{State: own}.Digest()
	}
	return isKnown && own == change.Handover.Content().Digest, err
}

// hasRunDespite reports whether a step may have run that a vote may void. Undoing it delays all groups. So the steps that an earlier
// vote has voided do not count, as a cheat can end that vote while this one is on its way.
func (x *Executor) hasRunDespite(d *wire.Decided) (hasRun bool, err error) {
	span, parties, isWide := d.Content().Span, d.Motion.Parties, d.Content().IsWide()
	group := wire.PartiesHash(parties)
	// A change that brings contracts can run while their group is held.
	for at := x.Registry.NextChange(parties, span.First-1); at <= span.Last && !isWide; at = x.Registry.NextChange(parties, at) {
		if _, isWaiting := x.waitingAt(at); !isWaiting && !x.Registry.Ballot(group, nil).WasVoidBefore(at, d.At.Block()) {
			return true, nil
		}
	}
	if h, isHeld := x.holds[group]; isHeld && h.At <= span.First {
		return false, nil
	} else if isWide {
		span.Last = wire.PositionOf(x.Head.Number, wire.LastStep)
	}
	// A checkpoint has no receipt, and only the receipts of tagged transactions name their group.
	cutoff := x.Registry.Standing(group).Cutoff
	untagged, err := x.Store.UntaggedMarkers(group, span.First.Block()-1, span.Last.Block(), 1)
	if len(untagged) > 0 || cutoff > 0 && span.Has(wire.PositionOf(cutoff, wire.LastStep)) || err != nil {
		return true, err
	}
	err = x.Store.RecordsBackFrom(span.Last.Block(), func(block uint64, found *statedb.StoredBlock) (bool, error) {
		hasRun = slices.ContainsFunc(found.Receipts, func(r *wire.Receipt) bool {
			return r.Group == group && span.Has(wire.PositionOf(block, int(r.Index))) && r.Reason != ReasonVoided && r.Reason != ReasonClosed
		})
		return !hasRun && block > span.First.Block(), nil
	})
	return hasRun, err
}

// undoFor undoes a block and all after it because of a decision. It does nothing for 0.
func (x *Executor) undoFor(d *wire.Decided, block uint64) error {
	if block == 0 || block > x.Head.Number {
		return nil
	}
	if err := x.noteOverruled(d, block); err != nil {
		return err
	}
	return x.undoFrom(block)
}

// lastUndecided returns the last block up to a given one whose results depend on no later decision. A vote, for instance, decides
// about earlier blocks, so these have to run again if the vote is lost with its chain.
func (x *Executor) lastUndecided(kept uint64) (uint64, error) {
	// If a vote of this node is lost, the one that it has replaced or withdrawn is open again, and its steps have to wait.
	block, hasLostVote := kept, map[common.Hash]bool{}
	err := x.Store.DecisionsBackward(func(d *wire.Decided) bool {
		vote, _ := x.Registry.WouldCount(d)
		group, isOwnVote := wire.PartiesHash(vote.Motion.Parties), d.Content().Kind == wire.VoidVote && d.IsOwn()
		isOpenAgain := isOwnVote && hasLostVote[group]
		if isOwnVote && d.At.Block() > kept {
			hasLostVote[group] = true
		} else if isOwnVote && x.Registry.Ballot(group, nil).WasCastAt(d.At) { // otherwise it is a copy, or may be a thief's
			delete(hasLostVote, group)
		}
		if first := x.firstDecidedBlock(d.Content()); first > 0 && (d.At.Block() > block || isOpenAgain) {
			block = min(block, first-1)
		}
		return d.At.Block() > block || len(hasLostVote) > 0
	})
	return block, err
}

// firstDecidedBlock returns the first of the earlier blocks that a decision is about, or 0.
func (x *Executor) firstDecidedBlock(d *wire.Decision) uint64 {
	switch d.Kind {
	case wire.Checkpoint:
		return d.Block
	case wire.VoidVote:
		return d.VotedFrom().Block()
	case wire.Acceptance, wire.Objection:
		return wire.Position(d.Number).Block()
	case wire.HandedOver:
		if change, ok := x.Registry.Change(d.Change); ok {
			return change.At.Block()
		}
	}
	return 0
}

// forgetDecisions deletes the decisions after a block, as the chain has other blocks there now.
func (x *Executor) forgetDecisions(after uint64) error {
	return errors.Join(x.Store.ForgetDecisions(after, &x.Registry), x.loadKeyLosses())
}

// admit checks a record whole. Verifying it takes time for each party that it names, so that comes last.
func (x *Executor) admit(ctx context.Context, d *wire.Decided) (bool, error) {
	trusted, hasEffect := x.Registry.WouldCount(d)
	if err := x.noteOutdatedKeys(ctx, d); err != nil {
		return false, err
	}
	isIgnored := !hasEffect && d.At.Block() > x.lastServed.Number && x.Registry.CountsOnlyElsewhere(d)
	if !isIgnored && (!hasEffect || trusted.IsNotice() && !x.mayConcernContracts(d)) {
		return false, nil
	}
	if isOfThisChain, err := x.Chain.IsOfThisChain(ctx, d.Content()); !isOfThisChain || err != nil {
		return false, err
	}
	verified, err := x.Manager.OpenRecord(ctx, d.Record)
	if verified != nil && isIgnored {
		return false, x.noteRetiredSignature(d)
	} else if verified != nil {
		d.Secret, d.Record = verified.Secret, nil
	}
	return verified != nil, err
}
