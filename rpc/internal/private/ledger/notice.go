package ledger

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// mayConcernContracts reports whether a notice is about a group of this node, and names no more keys than a network of this size
// can have had.
func (x *Executor) mayConcernContracts(notice *wire.Decided) bool {
	group := wire.PartiesHash(notice.Motion.Flagged(wire.FlagBefore))
	return (x.Registry.Standing(group).WasOpened() || x.Size(group) > 0) && len(notice.Motion.Parties) <= 2*len(x.Manager.LastIdentity().Members)
}

// undoForAnswer goes back to the block of a change whose effect on this node differs from the answer.
func (x *Executor) undoForAnswer(d *wire.Decided) error {
	effect, block, err := statedb.VersionAt(x.Store.Db, statedb.Key(statedb.EffectKey, d.Content().Change[:]), x.Head.Number)
	if isAccepted := d.Content().Kind == wire.Acceptance; err != nil || isAccepted == (len(effect) > 0) {
		return err
	} else if isAccepted {
		block = wire.Position(d.Content().Number).Block()
	}
	return errors.Join(x.Store.Db.Set(statedb.Key(statedb.RelevantKey, wire.Number(block)), nil, pebble.NoSync), x.undoFrom(block))
}

// dependsOnNotice reports whether a transaction is signed for the chain id that its group has if an open notice is true.
func (r *blockRun) dependsOnNotice(t *wire.Transaction) (bool, error) {
	for _, n := range r.Registry.NoticesFor(r.manager.LastIdentity()) {
		if t.Signed == nil || !n.IsOpenFor(t.Parties) || n.At.Block() >= r.block.Number() {
			continue
		}
		leftBehind := statedb.GroupLeftBehind(&wire.Proposal{Before: t.Parties}, n.Content().Proposal)
		if _, _, err := t.Signer(leftBehind.ChainID(r.machine.Config.ChainID)); err == nil {
			present, err := r.State.Group(leftBehind.Parties)
			return present != leftBehind, err // version 4 has applied such changes by itself
		}
	}
	return false, nil
}
