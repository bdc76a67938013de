package ledger

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A node that is restored from before a rotation of its TM key has lost the newer key. It cannot even recognise the markers of that
// key's groups, so their blocks would look as if they had no private results, although the node has served some.
//
// Say that the rotation was in block 100. After the restore the node gets a third key in block 200, and the other parties give it a
// contract back in block 210. It then refuses all questions about that contract and its chain id that touch the blocks 100 to 210. For
// the blocks 100 to 199 it also refuses questions about all groups, and does not say that an address or a marker is not private. That span
// never grows, so a filter goes on when another contract comes back later. What the node has created with the third key has no gap.

// LostBlocks is a span of blocks in which the node may have had private results that it cannot get back.
type LostBlocks struct {
	First uint64  `json:"first"`
	Last  *uint64 `json:"last"` // nil until the node has a new key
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
		"from block %d until its contracts are given back, and refuses requests for them", loss.First)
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
		all[i].First = loss.First
		if _, last, hasEnded := l.Registry.EndOf(loss); hasEnded {
			all[i].Last = &last
		}
	}
	return all
}

// noEnd is the last lost block of something that has not come back.
const noEnd = math.MaxUint64

// judgeKeyLosses refuses a request that touches lost blocks. The caller of this and the following methods holds the lock.
func (l *Ledger) judgeKeyLosses(block uint64, scope Scope) error {
	const text = "this node was restored from before it got a new TM key, and has lost the private results %s: ask another party's node"
	for _, loss := range l.keyLosses {
		if block < loss.First || scope.BeforeImport {
			continue
		}
		switch last, err := l.lastLost(loss, block, scope); {
		case err != nil:
			return err
		case last == noEnd:
			return refusal(ReasonNoHistory, text, fmt.Sprintf("from block %d on", loss.First))
		case last != 0 && block-scope.Earlier <= last:
			return refusal(ReasonNoHistory, text, fmt.Sprintf("of the blocks %d to %d", loss.First, last))
		}
	}
	return nil
}

// lastLost returns the last block in which a loss may have taken results of a scope, or 0 if it has taken none.
func (l *Ledger) lastLost(loss statedb.KeyLoss, block uint64, scope Scope) (last uint64, _ error) {
	renewed, allReturned, hasEnded := l.Registry.EndOf(loss)
	if !hasEnded {
		renewed, allReturned = noEnd, noEnd
	}
	lostUntil := func(returned uint64) { last = max(last, renewed, min(returned, allReturned)) }
	if scope.AllGroups || scope.WholeBlock {
		lostUntil(renewed)
	}
	if scope.Transaction != nil {
		if found, err := l.resultsOf(block); err != nil {
			return 0, err
		} else if found.receipts[*scope.Transaction] == nil {
			lostUntil(renewed)
		}
	}
	if scope.WholeChain {
		if returned, wasLost, err := l.returnOfChain(loss, scope.Parties, renewed); err != nil {
			return 0, err
		} else if wasLost {
			lostUntil(returned)
		}
	}
	for _, address := range scope.Addresses {
		parties, isKnown := l.Contracts[address]
		switch returned, err := l.Store.HandoverAfter(address, loss.First); {
		case err != nil:
			return 0, err
		case l.Left[address] && wire.Overlaps(parties, loss.Lost):
			return noEnd, nil
		case !isKnown:
			lostUntil(renewed)
		case returned != 0 || l.Left[address] || wire.Overlaps(parties, loss.Kept): // a replaced key gets no notice of its removal
			lostUntil(returned)
		}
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
