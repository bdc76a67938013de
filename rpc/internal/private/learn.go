package private

import (
	"cmp"
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// learn adds a block's decisions to the registry, before the block runs. Some of them concern earlier blocks. If this node has
// run those in another way, as it can while it rebuilds its state, they are undone.
func (x *Executor) learn(ctx context.Context, b *block) error {
	for _, d := range b.decisions {
		if isAdmitted, err := x.admit(ctx, d); err != nil {
			return err
		} else if !isAdmitted {
			continue
		}
		x.resumeFrom = 1
		// Undo before the decision is stored: a process that is killed between the two does both again.
		counted := x.registry.add(d)
		err := cmp.Or(x.reopenVoided(counted), x.undoConflicts(counted))
		if err == nil {
			err = x.store.saveDecision(d)
		}
		if err != nil {
			return fatal{err} // the registry is ahead of the store
		}
	}
	return nil
}

func (x *Executor) undoConflicts(d *decided) error {
	group := partiesHash(d.Motion.Parties)
	switch content := d.content(); {
	case content.Kind == openNew:
		first, err := x.firstUntaggedUse(d.Motion.Parties, 0)
		return errors.Join(err, x.undoFor(d, first))
	case content.Kind == checkpoint:
		if err := x.store.db.Set(key(relevantKey, number(content.Block)), nil, pebble.NoSync); err != nil {
			return err
		}
		own, err := x.snapshotOfGroup(d.Motion.Parties, content.Block)
		if err != nil {
			return err
		} else if content.Block > x.head.Number || x.holds[group].covers(content.Block) {
			return x.undoFrom(content.Block)
		} else if own.digest() != content.Digest {
			return x.undoFor(d, content.Block)
		}
		first, err := x.firstUntaggedUse(d.Motion.Parties, content.Block)
		return errors.Join(err, x.store.saveList(&markerList{group, content.Block, own.Markers}), x.undoFor(d, first))
	case content.Kind == voidVote && d.isOwn() && !x.registry.wasVoidedBefore(group, content.Span.First, d.At.block()):
		if h, isHeld := x.holds[group]; !isHeld || h.At > content.Span.First {
			return x.undoFor(d, content.Span.First.block())
		}
	case content.Kind == acceptance, content.Kind == objection:
		return x.undoForAnswer(d)
	}
	return nil
}

// undoFor undoes a block and all after it because of a decision. It does nothing for 0.
func (x *Executor) undoFor(d *decided, block uint64) error {
	if block == 0 || block > x.head.Number {
		return nil
	}
	if err := x.noteOverruled(d, block); err != nil {
		return err
	}
	return x.undoFrom(block)
}

// saveDecision stores a decision. Earlier releases would ignore it and serve wrong results, so the store gets a newer format.
func (s *store) saveDecision(d *decided) error {
	var format storeHeader
	if _, err := s.load(key(formatKey), &format); err != nil {
		return err
	}
	format.Version = formatWithDecisions
	batch := s.db.NewBatch()
	defer batch.Close()
	if d.content().opens() {
		save(batch, key(partiesKey, partiesHash(d.Motion.Parties).Bytes()), d.Motion.Parties, nil)
	}
	return errors.Join(save(batch, key(formatKey), format, nil), save(batch, key(decisionKey, d.At.bytes()), d, nil), batch.Commit(pebble.Sync))
}

// lastUndecided returns the last block up to a given one whose results depend on no later decision. A vote, for instance, decides
// about earlier blocks, so these have to run again if the vote is lost with its chain.
func (x *Executor) lastUndecided(block uint64) (uint64, error) {
	err := eachBackward(x.store.db, key(decisionKey), upperBound(key(decisionKey)), func(_, value []byte) (bool, error) {
		var d decided
		if err := rlp.DecodeBytes(value, &d); err != nil || d.At.block() <= block {
			return false, err
		}
		var first uint64
		switch content := d.content(); content.Kind {
		case checkpoint:
			first = content.Block
		case voidVote:
			first = content.Span.First.block()
		case acceptance, objection:
			first = position(content.Number).block()
		case handedOver:
			if change, ok := x.registry.change(content.Change); ok {
				first = change.At.block()
			}
		}
		if first > 0 {
			block = min(block, first-1)
		}
		return true, nil
	})
	return block, err
}

// forgetDecisions deletes the decisions after a block, as the chain has other blocks there now.
func (x *Executor) forgetDecisions(after uint64) error {
	db := x.store.db
	if err := db.DeleteRange(key(decisionKey, positionOf(after+1, 0).bytes()), upperBound(key(decisionKey)), pebble.Sync); err != nil {
		return err
	}
	if err := x.registry.load(db); err != nil {
		return err
	}
	return each(db, key(listedKey), nil, func(at, group []byte) (bool, error) {
		if x.registry.standing(common.Hash(group)).isFinal() {
			return true, nil
		}
		return true, db.Delete(at, pebble.NoSync)
	})
}
