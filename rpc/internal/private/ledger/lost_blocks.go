package ledger

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A node that is restored from before a rotation of its TM key has lost the newer key. It cannot even recognise the markers of that
// key's groups, so their blocks would look as if they had no private results, although the node has served some. This file finds
// such losses, and judge_losses.go says which requests they concern.

// LostBlocks is a span of blocks in which the node may have had private results that it cannot get back.
type LostBlocks struct {
	First    uint64   `json:"first"`
	Last     *uint64  `json:"last"`     // nil until the node has a new key
	KeptKeys []string `json:"keptKeys"` // that the backup has
	LostKeys []string `json:"lostKeys"` // that had replaced them
}

// mayHaveSigned reports whether a retirement may be one that this node has signed, and has forgotten in a restore.
//
// Say that the node replaces the key C by N, is restored to C, replaces C by O, and is then restored to N. The retirement for O has only
// the signature of C, which is retired and may be stolen. The restored list of members has never had O. So the record counts only if an
// account of this node has sent it, which neither a thief of C nor a member that repeats an old record can arrange.
func (x *Executor) mayHaveSigned(d *wire.Decided) bool {
	signers := wire.Shared(d.Own, d.Signers)
	return !x.Registry.AreRetired(signers) || len(signers) > 0 && slices.Contains(x.identity().Keys, x.Agreement.OwnerOf(d.Account))
}

// noteKeyLoss stores the loss that a retirement shows, and reports it unless the node is only running its blocks again.
func (x *Executor) noteKeyLoss(ctx context.Context, d *wire.Decided) error {
	if wire.IsSubset(d.Motion.Voters(), d.Own) { // the node lacks only keys that it had replaced
		return nil
	}
	// After a restore of the whole network, any account can publish a retirement of the lost chain again.
	if d.Content().Block >= d.At.Block() {
		return nil
	} else if isOfThisChain, err := x.Chain.IsOfThisChain(ctx, d.Content()); !isOfThisChain || err != nil {
		return err
	}
	kept := wire.Union(wire.Shared(d.Own, d.Signers), x.Registry.RenewedKeys())
	loss := statedb.KeyLoss{First: d.Content().Block + 1, Kept: kept, Lost: wire.Without(d.Motion.Parties, d.Own...)}
	if err := cmp.Or(x.Store.SaveKeyLoss(d.At, loss), x.loadKeyLosses()); err != nil || d.At.Block() <= x.lastServed.Number {
		return err
	}
	text := fmt.Sprintf("this node was restored from before it got a new TM key, so it has lost the private receipts, events and states "+
		"from block %d up to the return of its contracts, and will always refuse requests for them", loss.First)
	return x.note(statedb.Incident{Kind: IncidentKeyLost, Block: loss.First, Transaction: d.Transaction, Text: text})
}

func (l *Ledger) loadKeyLosses() error {
	all, err := l.Store.KeyLosses()
	if err == nil {
		l.lock.Lock()
		defer l.lock.Unlock()
		l.keyLosses = all
	}
	return err
}

// LostBlocks returns a span for each restore that has lost a key.
func (l *Ledger) LostBlocks() []LostBlocks {
	l.lock.RLock()
	defer l.lock.RUnlock()
	all := make([]LostBlocks, len(l.keyLosses))
	for i, loss := range l.keyLosses {
		all[i] = LostBlocks{First: loss.First, KeptKeys: loss.Kept, LostKeys: loss.Lost}
		if _, last, hasEnded := l.Registry.EndOf(loss); hasEnded {
			all[i].Last = &last
		}
	}
	return all
}

// judgeKeyLosses refuses a request that touches lost blocks. The caller of this and the following methods holds the lock.
func (l *Ledger) judgeKeyLosses(block uint64, scope Scope) error {
	for _, loss := range l.keyLosses {
		if block < loss.First || scope.BeforeImport {
			continue
		}
		lost := gap{loss, noEnd, noEnd}
		if renewed, returned, hasEnded := l.Registry.EndOf(loss); hasEnded {
			lost.renewed, lost.allReturned = renewed, returned
		}
		last, err := l.lastLost(lost, block, scope)
		if err = cmp.Or(err, lost.judge(block-scope.Earlier, last)); err != nil {
			return err
		}
	}
	return nil
}

// lastLost returns the last block in which a loss may have taken results of a scope, or 0 if it has taken none.
func (l *Ledger) lastLost(lost gap, block uint64, scope Scope) (last uint64, _ error) {
	if scope.AllGroups || scope.WholeBlock {
		last = lost.renewed
	}
	if scope.Transaction != nil {
		if found, err := l.resultsOf(block); err != nil {
			return 0, err
		} else if found.receipts[*scope.Transaction] == nil {
			last = lost.renewed
		}
	}
	if scope.WholeChain {
		if returned, wasLost, err := l.returnOfChain(lost.KeyLoss, scope.Parties, lost.renewed); err != nil {
			return 0, err
		} else if wasLost {
			last = max(last, lost.until(returned))
		}
	}
	for _, address := range scope.Addresses {
		returned, err := l.Store.HandoverAfter(address, lost.First)
		if err != nil {
			return 0, err
		}
		last = max(last, lost.lastOf(l.copyAt(address), returned))
	}
	return last, nil
}

// returnOfChain reports whether a lost key may have had the chain id of some parties, and the first block after another in which one of
// this node's groups has got that id, if any.
func (l *Ledger) returnOfChain(loss statedb.KeyLoss, parties []string, after uint64) (returned uint64, wasLost bool, err error) {
	group := wire.PartiesHash(parties)
	tenures, origin, err := l.Registry.Tenures(l.Store.StateAt(l.Head.Number), group)
	for _, t := range tenures { // the earliest comes last
		if t.After > after {
			returned = t.After
		}
	}
	founders := l.Registry.Standing(origin).Parties
	if origin == group {
		founders = parties
	}
	return returned, founders == nil || wire.Overlaps(founders, loss.Kept), err
}
