package ledger

import (
	"cmp"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A contract or a chain id can have belonged to other groups of this node. The store shows which, as far as their changes of parties
// have run. A change that has not run is in the list of those that wait, even if the node lacks its text. The changes of one contract
// run in order, but a chain id can come back with other contracts while the change that took it away still waits.
// The caller of all methods here holds the locks.

// A ChangeFilter selects the changes of parties that may alter the answer to a request. They wait, or are open notices.
type ChangeFilter struct {
	parties  []string
	contract *common.Address
}

// MovingChainID selects the changes that may give some parties another chain id, or any parties if none are given.
func MovingChainID(parties ...string) *ChangeFilter { return &ChangeFilter{parties, nil} }

// MovingContract selects the changes that give a contract to some parties, or take it away.
func MovingContract(contract common.Address, parties []string) *ChangeFilter {
	return &ChangeFilter{parties, &contract}
}

func (f *ChangeFilter) selects(change statedb.Waiting) bool {
	if f.contract != nil {
		return change.Names(*f.contract) && change.Concerns(f.parties)
	}
	return (change.Origin != common.Hash{} || change.LacksText()) && (f.parties == nil || change.Concerns(f.parties))
}

// judgeFormerHolders refuses while a group that has had the chain id of some parties before them is held, or one that may have.
func (a *Agreement) judgeFormerHolders(parties []string, block uint64) error {
	if len(a.holds)+len(a.changing) == 0 {
		return nil
	}
	tenures, origin, err := a.Registry.Tenures(a.Store.StateAt(a.Head.Number), wire.PartiesHash(parties))
	if err != nil {
		return err
	}
	mayBring := func(change statedb.Waiting) bool { return a.Registry.MayBring(change, origin) }
	return a.refuseFor(a.hidingPast(tenures, block, mayBring))
}

// judgeFormerGroups refuses if a group is held that had a contract between the first block and another, or may have. A former key of
// this node gets no notice of its removal, so any of its groups may have had a contract that was handed over later.
func (a *Agreement) judgeFormerGroups(contract common.Address, first, block uint64) error {
	if len(a.holds) == 0 {
		return nil
	}
	then, err := a.Store.StateAt(block).Account(contract)
	if then != nil && a.holds[then.Parties].Covers(block) { // as it can be by its checkpoint
		return a.ErrHeld(a.holds[then.Parties])
	}
	returned, handoverErr := a.Store.HandoverAfter(contract, first)
	for _, h := range a.holds {
		if returned != 0 && h.Covers(min(block, returned)) && wire.Overlaps(h.Parties, a.manager.LastIdentity().Former) {
			return a.ErrHeld(h)
		}
	}
	return cmp.Or(err, handoverErr)
}

// judgeHistory refuses to show a contract as empty for the time before this node got it, or as it left it if it has returned since.
func (a *Agreement) judgeHistory(contract common.Address, block uint64) error {
	if block >= a.Head.Number {
		return nil
	}
	if existed, err := a.Store.StateAt(block).HasAccount(contract); existed || err != nil {
		return cmp.Or(err, a.judgeAbsence(contract, block, false))
	}
	first, err := a.Store.FirstBlockOf(contract)
	errJoined := refusal(ReasonNoHistory, "this node got the private contract %v in block %d, and does not have its earlier states", contract, first)
	// A change with tags runs even if the node has lost the transaction that has proposed it. Children have witnesses too.
	handedOver, handoverErr := a.Store.HandoverAfter(contract, block)
	arrived, arrivalErr := a.Store.StateAt(first).Account(contract)
	if err = cmp.Or(err, handoverErr, arrivalErr); err != nil {
		return err
	} else if arrived != nil && handedOver == first && slices.ContainsFunc(a.Registry.StepsIn(first), func(d *wire.Decided) bool {
		isLost := a.Extensions[d.Content().Proposal] == nil
		return isLost && wire.PartiesHash(d.Motion.Flagged(wire.FlagAfter)) == arrived.Parties && !wire.Overlaps(d.Own, d.Motion.Flagged(wire.FlagBefore))
	}) {
		return errJoined
	}
	for address, p := range a.Extensions {
		if err != nil || !p.Names(contract) || arrived != nil && wire.PartiesHash(p.After()) != arrived.Parties {
			continue
		}
		outcome, changed, failure := a.Store.OutcomeAt(address, first)
		if change, ok := a.Registry.Change(p.ID(address)); ok {
			outcome, changed = statedb.Approved, change.At.Block()
		}
		if err = failure; changed == first && outcome == statedb.Approved {
			return errJoined
		}
	}
	return err
}

// judgeAbsence refuses to show a contract as this node had it last, if it has been handed over since or mayStillBeAway. A node whose
// key had left the network does not know when it was removed, so the time from the last write on counts. It needs no lock.
func (a *Agreement) judgeAbsence(contract common.Address, block uint64, mayStillBeAway bool) error {
	returned, err := a.Store.HandoverAfter(contract, block)
	if err != nil || returned == 0 && !mayStillBeAway {
		return err
	}
	_, last, err := a.Store.DigestAt(contract, cmp.Or(returned, math.MaxUint64)-1)
	if last >= block || err != nil {
		return err
	}
	return refusal(ReasonNoHistory, "this node may have been no party of the private contract %v at block %d", contract, block)
}

// judgeImports refuses if this node has imported one of some contracts, or any if none is named.
func (a *Agreement) judgeImports(named []common.Address) error {
	isNamed := func(contract common.Address) bool { return len(named) == 0 || slices.Contains(named, contract) }
	for address, p := range a.Extensions {
		first := slices.IndexFunc(p.Contracts, isNamed)
		if !p.IsImport() || first < 0 {
			continue
		}
		if effect, err := a.Store.StateAt(a.Head.Number).Effect(p, address); err != nil {
			return err
		} else if effect == statedb.Applied {
			return refusal(ReasonNoHistory, "the private contract %v came from another chain", p.Contracts[first])
		}
	}
	return nil
}
