package ledger

import (
	"maps"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A group that began without tags becomes final by a checkpoint: all parties sign its state after a block, and the list of the
// markers without tags that have led to it. Any other such marker never counts, whenever its payload turns up.

// contractsOf returns the contracts that have exactly some parties in a state, sorted.
func (l *Ledger) contractsOf(state *statedb.State, parties []string) ([]common.Address, error) {
	// A contract has these parties now, has lost them by a change, or is new in the state.
	candidates := map[common.Address]bool{}
	l.lock.RLock()
	for address, present := range l.Contracts {
		if slices.Equal(present, parties) {
			candidates[address] = true
		}
	}
	for _, p := range l.Extensions {
		if slices.Equal(p.Before, parties) {
			for _, address := range p.Contracts {
				candidates[address] = true
			}
		}
	}
	l.lock.RUnlock()
	for _, address := range state.ChangedAccounts() {
		candidates[address] = true
	}
	var found []common.Address
	group := wire.PartiesHash(parties)
	for _, address := range slices.SortedFunc(maps.Keys(candidates), common.Address.Cmp) {
		if contract, err := state.Account(address); err != nil {
			return nil, err
		} else if contract != nil && contract.Parties == group && !contract.IsProposal() {
			found = append(found, address)
		}
	}
	return found, nil
}

// SnapshotOfGroup returns the checkpoint that this node would sign for a block.
func (l *Ledger) SnapshotOfGroup(parties []string, block uint64) (s *statedb.Snapshot, err error) {
	state, done := l.LatestState()
	defer done()
	s, state.Block = new(statedb.Snapshot), block
	if s.Contracts, err = l.contractsOf(state, parties); err != nil {
		return nil, err
	}
	if s.State, _, err = s.Staying(parties).Digest(state); err != nil {
		return nil, err
	}
	g, err := state.Group(wire.PartiesHash(parties))
	if err != nil {
		return nil, err
	}
	if s.Nonces, err = state.Nonces(g); err != nil {
		return nil, err
	}
	s.Origin = g.Origin
	s.Markers, err = state.UntaggedMarkers(g.Parties, 0, block, math.MaxInt)
	return s, err
}

// awaitsCheckpoint reports whether a final group is held before its checkpoint has run. Its contracts are then not those that its
// parties have signed, and may long have gone to other groups.
func (l *Ledger) awaitsCheckpoint(group common.Hash, h FirstWait) bool {
	g := l.Registry.Standing(group)
	return h.HoldsPast || h.At != 0 && g.IsFinal() && h.At.Block() <= g.Cutoff
}

// runCheckpoint gives a group the state that its parties have signed.
func (r *blockRun) runCheckpoint(d *wire.Decided) error {
	group := wire.PartiesHash(d.Motion.Parties)
	received, missing, err := statedb.ReceiveSnapshot(r.ctx, r.manager, &d.Motion, nil, statedb.AnyPayload)
	if err != nil {
		return err
	}
	hasList, err := r.Store.HasList(group)
	if err != nil {
		return err
	}
	if !hasList && missing == nil {
		r.List = &statedb.MarkerList{Group: group, Block: r.block.Number(), Markers: received.Markers, Origin: received.Origin}
		return nil
	}
	step := statedb.Waiting{
		At: wire.PositionOf(r.block.Number(), wire.LastStep), Groups: []common.Hash{group}, Name: missing, Transaction: d.Transaction,
		Account: d.Account, HoldsPast: !hasList,
	}
	if received != nil {
		step.Contracts = received.Takeover.Contracts
	}
	if mayRun, _, err := r.admit(step); !mayRun {
		return err
	}
	// With a forged offer, a member can get an address into the checkpoints of two groups. The one that became final first keeps it.
	for _, address := range received.Takeover.Contracts {
		if found, err := r.State.Account(address); err != nil {
			return err
		} else if found == nil {
			continue
		} else if holder := r.Registry.Standing(found.Parties); !holder.IsFinalAfter(d.At.Block()-1) || holder.Cutoff > r.block.Number() {
			continue
		} else if r.awaitsCheckpoint(found.Parties, r.held[found.Parties]) {
			step.Cause = statedb.CauseGroup
			return r.wait(step)
		}
		received.Drop(address)
	}
	present, err := r.contractsOf(r.State, d.Motion.Parties)
	if err != nil {
		return err
	}
	if err := r.State.Erase(slices.DeleteFunc(present, received.Names)...); err != nil {
		return err
	}
	if err := received.ReplaceContracts(r.State, received.Contracts); err != nil {
		return err
	}
	return r.State.ReplaceGroup(group, received.Origin, received.Nonces)
}

// enforceList stores a checkpoint's list, and undoes the blocks from the first marker that this node has treated otherwise.
func (x *Executor) enforceList(list *statedb.MarkerList) error {
	ran, err := x.Store.UntaggedMarkers(list.Group, 0, list.Block, math.MaxInt)
	if err != nil {
		return err
	}
	listed, first := list.Markers, list.Block
	for len(ran) > 0 && len(listed) > 0 && ran[0] == listed[0] {
		ran, listed = ran[1:], listed[1:]
	}
	for _, rest := range [][]wire.Position{ran, listed} {
		if len(rest) > 0 {
			first = min(first, rest[0].Block())
		}
	}
	if err := x.undoFrom(first); err != nil {
		return err
	}
	return x.Store.SaveList(list)
}
