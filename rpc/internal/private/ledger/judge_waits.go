package ledger

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// waits has the steps that a node waits for. A step hides each answer that could be another once it has run. By the rule of isolation, it
// hides nothing else. The methods return such a step if there is one, and their examples are about the bank's node.
type waits struct {
	holds    Holds
	changing waitingChanges
}

// ownCopy is what a node has at an address.
type ownCopy struct {
	address common.Address
	parties []string // nil if it has no contract there
	hasLeft bool
	isFinal bool // see Ledger.hasFinalCopy
}

// replacing returns a change of parties that may replace a copy up to a block.
//
// Say that the port offers the bank a contract in block 20, and never hands it over. That address is hidden from block 20 on. But if the
// bank has a final bond with the insurer there, the offer must be false, and the port cannot pause the bond with it.
func (w waits) replacing(own ownCopy, block uint64) (FirstWait, bool) {
	for _, change := range w.changing {
		if change.Covers(block) && change.Names(own.address) && (change.MayReplace(own.parties) || !change.IsNotice() && !own.isFinal) {
			return change, true
		}
	}
	return FirstWait{}, false
}

// hidingAddress returns a step that hides an address after a block. mayGet reports whether a paused group may get that contract from its
// past without tags.
//
// Say that the bank lacks a payload of its group with the port in block 10. From there on that hides their contracts, and all empty
// addresses, as it may be a creation. The final bond with the insurer stays visible. Any other copy can still be replaced, by a change whose
// text is missing or by a checkpoint.
func (w waits) hidingAddress(own ownCopy, block uint64, mayGet func(group common.Hash, h FirstWait) bool) (FirstWait, bool) {
	if change, isWaiting := w.replacing(own, block); isWaiting {
		return change, true
	} else if len(w.holds) == 0 || own.parties == nil {
		return w.holds.First(block, nil)
	} else if h := w.holds[wire.PartiesHash(own.parties)]; !own.hasLeft && h.Covers(block) || own.isFinal {
		return h, h.Covers(block)
	}
	for _, change := range w.changing {
		if change.LacksText() && change.Covers(block) {
			return change, true
		}
	}
	for group, h := range w.holds {
		if h.Covers(block) && mayGet(group, h) {
			return h, true
		}
	}
	return FirstWait{}, false
}

// hidingResults returns a step that hides the result of one transaction of a block, or any if tx is nil. wasFinal reports whether that one
// has a receipt of a group that was final then.
//
// Say that the bank lacks the payload of the second transaction in block 10. It still serves the first one's receipt, and those of other
// groups. If it lacks the checkpoint of block 30, which lists the markers that count, it serves only final receipts up to that block.
func (w waits) hidingResults(found blockResults, block uint64, tx *common.Hash, wasFinal bool) (FirstWait, bool) {
	for _, step := range found.waiting {
		if step.At.IsTransaction() && (tx == nil || step.Transaction == *tx) {
			return w.holds[step.Groups[0]], true
		}
	}
	judged := maps.Values(found.receipts)
	if tx != nil {
		judged = slices.Values([]*wire.Receipt{cmp.Or(found.receipts[*tx], new(wire.Receipt))})
	}
	for r := range judged { // the store has a late result before the guard has seen it, and the pause ends only then
		if h := w.holds[r.Group]; h.At != 0 && h.At <= wire.PositionOf(block, int(r.Index)) {
			return h, true
		}
	}
	for _, h := range w.holds {
		if h.HoldsPast && block <= h.At.Block() && !wasFinal {
			return h, true
		}
	}
	return FirstWait{}, false
}

// hidingChanges returns a step that hides the effect of some changes of parties after a block. A change in block 20 hides the blocks from
// 20 on, and those from 10 on if its former group is paused there.
func (w waits) hidingChanges(block uint64, selects func(statedb.Waiting) bool) (FirstWait, bool) {
	for _, change := range w.changing {
		if !selects(change.Waiting) {
			continue
		} else if h := w.holds[wire.PartiesHash(change.Before)]; h.Covers(block) && h.At <= change.At {
			return h, true
		} else if change.Covers(block) {
			return change, true
		}
	}
	return FirstWait{}, false
}

// hidingPast returns a step that hides what the former groups of a chain id have done up to a block. The first tenure is the present one,
// and mayBring reports whether a change may move that id.
//
// Say that the id moves from the bank and the port to the bank and the insurer in block 20. Its URL lacks events if the former group is
// paused from block 10. But the port cannot pause that URL with a payload that it withholds in block 25.
func (w waits) hidingPast(tenures []statedb.Tenure, block uint64, mayBring func(statedb.Waiting) bool) (FirstWait, bool) {
	for i, former := range tenures[1:] {
		if h := w.holds[former.Group]; h.Covers(min(block, former.Until, tenures[i].After)) {
			return h, true
		}
	}
	return w.hidingChanges(block, func(change statedb.Waiting) bool {
		// A notice can name any chain id. If its group has got this one in a change that waits too, that change counts.
		wasHolder := func(t statedb.Tenure) bool {
			return t.Group == wire.PartiesHash(change.Before) && t.After <= change.At.Block() && change.At.Block() <= t.Until
		}
		mayMove := !change.IsNotice() || slices.ContainsFunc(tenures, wasHolder)
		return change.At.Block() < tenures[0].After && mayMove && mayBring(change)
	})
}
