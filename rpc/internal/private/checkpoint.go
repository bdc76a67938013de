package private

import (
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
)

// A group that began without tags becomes final by a checkpoint: all parties sign its state after a block, and the list of the
// markers without tags that have led to it. Any other such marker never counts, whenever its payload turns up.

// contractsOf returns the contracts that have exactly some parties in a state, sorted.
func (l *ledger) contractsOf(state *privateState, parties []string) ([]common.Address, error) {
	// A contract has these parties now, has lost them by a change, or is new in the state.
	candidates := map[common.Address]bool{}
	l.lock.RLock()
	for address, present := range l.contracts {
		if slices.Equal(present, parties) {
			candidates[address] = true
		}
	}
	for _, p := range l.extensions {
		if slices.Equal(p.Before, parties) {
			for _, address := range p.Contracts {
				candidates[address] = true
			}
		}
	}
	l.lock.RUnlock()
	for changed := range state.changes {
		if changed[0] == accountKey {
			candidates[common.Address([]byte(changed[1:]))] = true
		}
	}
	var found []common.Address
	group := partiesHash(parties)
	for _, address := range slices.SortedFunc(maps.Keys(candidates), common.Address.Cmp) {
		if contract, err := state.account(address); err != nil {
			return nil, err
		} else if contract != nil && contract.Parties == group && !contract.isProposal() {
			found = append(found, address)
		}
	}
	return found, nil
}

// snapshotOfGroup returns the checkpoint that this node would sign for a block.
func (l *ledger) snapshotOfGroup(parties []string, block uint64) (s *snapshot, err error) {
	state, done := l.latestState()
	defer done()
	s, state.block = new(snapshot), block
	if s.Contracts, err = l.contractsOf(state, parties); err != nil {
		return nil, err
	}
	if s.State, _, err = s.staying(parties).digest(state); err != nil {
		return nil, err
	}
	g, err := state.group(partiesHash(parties))
	if err != nil {
		return nil, err
	}
	if s.Nonces, err = state.nonces(g); err != nil {
		return nil, err
	}
	s.Origin = g.origin
	s.Markers, err = untaggedMarkers(state.from, g.parties, 0, block, math.MaxInt)
	return s, err
}

// runCheckpoint gives a group the state that its parties have signed.
func (r *blockRun) runCheckpoint(d *decided) error {
	group := partiesHash(d.Motion.Parties)
	received, missing, err := receiveSnapshot(r.ctx, r.manager, &d.Motion, nil)
	if err != nil {
		return err
	}
	hasList, err := r.store.hasList(group)
	if err != nil {
		return err
	}
	if !hasList && missing == nil {
		r.list = &markerList{group, r.block.number(), received.Markers}
		return nil
	}
	step := waiting{
		At: positionOf(r.block.number(), lastStep), Groups: []common.Hash{group}, Name: missing, Transaction: d.Transaction,
		Account: d.Account, HoldsPast: !hasList,
	}
	if mayRun, _, err := r.admit(step); !mayRun {
		return err
	}
	present, err := r.contractsOf(r.state, d.Motion.Parties)
	if err != nil {
		return err
	}
	if err := r.state.erase(slices.DeleteFunc(present, received.names)...); err != nil {
		return err
	}
	if err := received.replaceContracts(r.state, received.contracts); err != nil {
		return err
	}
	return r.state.replaceGroup(group, received.Origin, received.Nonces)
}

// markerList has the markers without tags that count for a group.
type markerList struct {
	group   common.Hash
	block   uint64 // of the checkpoint
	markers []position
}

func (s *store) saveList(list *markerList) error {
	batch := s.db.NewBatch()
	defer batch.Close()
	for _, at := range list.markers {
		batch.Set(key(listedKey, at.bytes()), list.group[:], nil)
		batch.Set(key(relevantKey, number(at.block())), nil, nil)
	}
	batch.Set(key(listedKey, list.group[:]), list.group[:], nil)
	return batch.Commit(pebble.Sync)
}

func (s *store) hasList(group common.Hash) (bool, error) {
	value, err := read(s.db, key(listedKey, group[:]))
	return value != nil, err
}

// enforceList stores a checkpoint's list, and undoes the blocks from the first marker that this node has treated otherwise.
func (x *Executor) enforceList(list *markerList) error {
	ran, err := untaggedMarkers(x.store.db, list.group, 0, list.block, math.MaxInt)
	if err != nil {
		return err
	}
	listed, first := list.markers, list.block
	for len(ran) > 0 && len(listed) > 0 && ran[0] == listed[0] {
		ran, listed = ran[1:], listed[1:]
	}
	for _, rest := range [][]position{ran, listed} {
		if len(rest) > 0 {
			first = min(first, rest[0].block())
		}
	}
	if err := x.undoFrom(first); err != nil {
		return err
	}
	return x.store.saveList(list)
}
