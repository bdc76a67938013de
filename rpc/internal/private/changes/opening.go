package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// KeyFor returns the key for the tags of a transaction, and opens its group if that is new. The key is nil if the transaction
// goes without a tag, as its group cannot be final yet.
func (k *Keeper) KeyFor(ctx context.Context, t *wire.Transaction) (*wire.TagKey, error) {
	group := wire.PartiesHash(t.Parties)
	if g := k.registry.Standing(group); g.IsOpen() && (g.IsFinal() || !k.needsTags(t.Parties)) {
		return &g.Key, nil
	} else if !g.WasOpened() {
		if isReady, err := k.canBeginFinal(ctx, t); !isReady || err != nil {
			return nil, err
		}
	}
	return k.finalKey(ctx, t)
}

// canBeginFinal reports whether a transaction should wait until its group is final. A group that is in use becomes so meanwhile.
func (k *Keeper) canBeginFinal(ctx context.Context, t *wire.Transaction) (bool, error) {
	if !k.needsTags(t.Parties) && k.isInUse(wire.PartiesHash(t.Parties)) {
		return false, nil
	}
	if version, err := k.manager.CommonVersion(ctx, t.Parties, wire.Version4); version < wire.Version4 || err != nil || k.needsTags(t.Parties) {
		return version >= wire.Version4, err
	}
	readsOthers := t.To == nil && ledger.ReachesOthers(t.Data) && len(k.WiderNotFinal(t.Parties)) > 0
	if !readsOthers && k.checkNoUntaggedChange(t.Parties) == nil {
		return true, nil
	}
	_, err := k.manager.Refresh(ctx, t.Parties) // one of them may just have ended the payloads without tags
	return k.needsTags(t.Parties), err
}

func (k *Keeper) needsTags(parties []string) bool {
	return k.NeedsTags(k.manager.LastIdentity(), parties)
}

// finalKey makes the group of a transaction final, and returns its key.
func (k *Keeper) finalKey(ctx context.Context, t *wire.Transaction) (*wire.TagKey, error) {
	if err := k.makeFinal(ctx, t.Parties, t.Spared()); err != nil {
		return nil, fmt.Errorf("the first transaction of %s needs all these parties: %w", k.manager.ListNames(t.Parties), err)
	}
	key := k.registry.Standing(wire.PartiesHash(t.Parties)).Key
	return &key, nil
}

func (k *Keeper) NoteUntagged(parties []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sentUntagged[wire.PartiesHash(parties)] = time.Now()
}

// quietIn returns the time until the markers without tags that this node has sent to a group should be in blocks.
func (k *Keeper) quietIn(group common.Hash) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Until(k.sentUntagged[group].Add(ledger.UntaggedQuiet))
}

// makeFinal opens a group, and adds the checkpoint if it has a past. See Publisher for spared.
func (k *Keeper) makeFinal(ctx context.Context, parties []string, spared common.Address) error {
	group := wire.PartiesHash(parties)
	for {
		_, err, _ := k.deciding.Do(string(group[:]), func() (any, error) {
			err := k.Open(ctx, parties, spared)
			if err == nil && !k.registry.Standing(group).IsFinal() {
				err = k.proposeAtHead(ctx, func() error { return k.addCheckpoint(ctx, parties) })
			}
			if err != nil && errors.Is(ctx.Err(), context.Canceled) {
				err = context.Canceled
			}
			return nil, err
		})
		if err != context.Canceled || ctx.Err() != nil { // otherwise the caller that did the work has left
			return err
		}
	}
}

func (k *Keeper) Open(ctx context.Context, parties []string, spared common.Address) error {
	return k.proposeAtHead(ctx, func() error { return k.open(ctx, parties, spared) })
}

func (k *Keeper) open(ctx context.Context, parties []string, spared common.Address) error {
	group := wire.PartiesHash(parties)
	isOpen := func() bool {
		g := k.registry.Standing(group)
		return g.IsOpen() && g.Key.Opened <= k.Block()
	}
	head := k.Block() // before the standing, which then has all openings up to it
	g := k.registry.Standing(group)
	if g.IsOpen() {
		return k.AwaitChain(ctx, isOpen)
	}
	opening := wire.Decision{Kind: wire.OpenNew, Block: max(head, g.OpensFrom), Number: uint64(g.Secrets)}
	// Earlier releases take even a proposal that nobody has approved for a past.
	if first, err := k.FirstUntaggedUse(parties, 0); err != nil {
		return err
	} else if first != 0 || k.isInUse(group) || g.WasOpened() {
		opening.Kind = wire.OpenAgain
	}
	m := k.chain.NewMotion(opening, parties, nil)
	signatures, err := k.collect(ctx, m, nil)
	if err != nil {
		return err
	}
	if _, err = k.publishSigned(ctx, m, signatures, spared); err == nil {
		return k.AwaitChain(ctx, isOpen)
	}
	// This node's accounts may lack ether or a role. The other parties then take their turns.
	if len(parties) > 1 && k.AwaitChain(ctx, isOpen) == nil {
		return nil
	}
	return err
}

// isInUse reports whether a group has contracts, or whether this node's payloads without tags are on their way to it.
func (k *Keeper) isInUse(group common.Hash) bool { return k.Size(group) > 0 || k.quietIn(group) > 0 }

func (k *Keeper) checkOpening(ctx context.Context, m *wire.Motion) error {
	identity, g := k.manager.LastIdentity(), k.registry.Standing(wire.PartiesHash(m.Parties))
	if m.Decision.Number < uint64(g.Secrets) && g.Key.Opened <= m.Decision.Block {
		return fmt.Errorf("the group was opened in block %d, which the sender's node has passed with an earlier release: repair that "+
			"node's private-state with `node repair`", g.Key.Opened)
	} else if m.Decision.Number < uint64(g.Secrets) {
		return nil // two parties open the group at once, and the chain ignores the second
	} else if g.IsOpen() || m.Decision.Number > uint64(g.Secrets) {
		return errors.New("the group has a secret already")
	}
	for _, party := range identity.Departed(m.Parties) {
		if present := identity.PresentKey(party); present == party || !slices.Contains(m.Parties, present) {
			return fmt.Errorf("%s is no member of the network", party)
		}
	}
	if m.Decision.Block < g.OpensFrom { // the block that has ended the secret may still be running, and pause the group
		return overtakenError{statedb.ErrBehind, g.OpensFrom}
	} else if g.WasOpened() && k.CurrentHolds()[wire.PartiesHash(m.Parties)].At != 0 { // the vote would give the secret up again
		return fmt.Errorf("%w, as the group is paused", statedb.ErrBehind)
	} else if g.WasOpened() {
		return nil
	}
	if err := k.Changes.checkUnclaimed(identity, m.Parties); err != nil {
		return err
	}
	if err := k.agreement.AwaitCompared(ctx, m.Parties); err != nil {
		return err
	}
	group := wire.PartiesHash(m.Parties)
	if hasPast, err := k.HasUntaggedEffect(m.Parties, 0); err != nil {
		return err
	} else if (hasPast || k.isInUse(group)) && m.Decision.Kind == wire.OpenNew && !k.registry.Standing(group).WasOpened() {
		return errors.New("the group has earlier transactions, which the sender's node lacks")
	}
	return k.checkNoUntaggedChange(m.Parties)
}

// checkNoUntaggedChange fails while a change of an earlier version is under way for a group. Its other voters could not know that
// the group has become final. A party that ignores such a change never approves it, so it need not be waited for.
func (k *Keeper) checkNoUntaggedChange(parties []string) error {
	if k.needsTags(parties) {
		return nil
	}
	identity := k.manager.LastIdentity()
	now, done := k.Inspect()
	defer done()
	for address, p := range now.Extensions {
		if !p.Concerns(parties) && !slices.Equal(p.Parties(), parties) {
			continue
		}
		isUnderWay, err := now.IsUnderWayUntagged(address, identity)
		change, stateErr := now.ChangeState(address, identity)
		switch witnesses := (&statedb.Handover{Proposal: p}).Witnesses(); {
		case err != nil || stateErr != nil:
			return cmp.Or(err, stateErr)
		case isUnderWay && change == ledger.ChangeOpen:
			return fmt.Errorf("the change of parties %v has to end first: approve or decline it", address)
		case isUnderWay && !wire.Overlaps(witnesses, parties): // a party that has the contracts signs no checkpoint without them
			return fmt.Errorf("the change of parties %v has to end first: if its contracts never come from %s, give them up by denying "+
				"such a member until the group is final", address, tm.JoinWithAnd(witnesses))
		}
	}
	return nil
}

func (k *Keeper) addCheckpoint(ctx context.Context, parties []string) error {
	group := wire.PartiesHash(parties)
	select {
	case <-time.After(k.quietIn(group)):
	case <-ctx.Done():
		return ctx.Err()
	}
	state, done := k.LatestState()
	defer done()
	own, err := k.SnapshotOfGroup(parties, state.Block)
	if err != nil {
		return err
	}
	m := k.chain.NewMotion(wire.Decision{Kind: wire.Checkpoint, Block: state.Block, Digest: own.Digest()}, parties, nil)
	return k.decide(ctx, m,
		func() error { return own.AttachTo(ctx, k.manager, m, own.Staying(parties), state) },
		func() bool { return k.registry.Standing(group).IsFinalAfter(k.Block()) })
}

func (k *Keeper) checkCheckpoint(ctx context.Context, m *wire.Motion, isTrial bool) error {
	group, block := wire.PartiesHash(m.Parties), m.Decision.Block
	if k.CurrentHolds()[group].Covers(block) {
		return statedb.ErrBehind
	}
	select {
	case <-time.After(k.quietIn(group)):
	case <-ctx.Done():
		return ctx.Err()
	}
	if hasLater, err := k.HasUntaggedEffect(m.Parties, block); err != nil {
		return err
	} else if hasLater {
		return errors.New("the group still gets transactions without tags")
	}
	if own, err := k.SnapshotOfGroup(m.Parties, block); err != nil {
		return err
	} else if own.Digest() != m.Decision.Digest {
		k.manager.Compare(ctx, m.Parties) // the next attempt shows whether this has helped
		return fmt.Errorf("the parties' transactions or states differ at block %d", block)
	} else if err := k.checkNoneLeaving(own.Contracts, block); err != nil {
		return localError{err}
	}
	if isTrial {
		return nil
	}
	return k.checkSnapshot(ctx, m, nil)
}

// checkNoneLeaving fails while a change up to a block waits that may take one of some contracts from a group of this node. It may look
// void now, but until its handover a late payload can make it apply, and the checkpoint would then lose that contract.
func (k *Keeper) checkNoneLeaving(contracts []common.Address, block uint64) error {
	own := k.manager.LastIdentity().Keys
	now, done := k.Inspect()
	defer done()
	for _, change := range now.Changing {
		if change.Covers(block) && wire.Overlaps(own, change.Before) && change.MayName(contracts...) {
			return fmt.Errorf("the change of parties in %v has to end first: if %s never hand it over, deny them until it has ended",
				change.Transaction, k.manager.ListNames(wire.Without(change.Before, own...)))
		}
	}
	return nil
}

// invite notes that another party opens a group. This node does so if that party cannot.
func (k *Keeper) invite(parties []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.invited[wire.PartiesHash(parties)] = parties
}

// groupTasks returns a task for each group that can become final now.
func (k *Keeper) groupTasks() (tasks []task) {
	for _, parties := range slices.Concat(k.NotFinal(), k.registry.NotFinal()) {
		if _, obstacle := k.obstacleOf(parties); obstacle == "" {
			tasks = append(tasks, k.finalityTask(parties))
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for group, parties := range k.invited {
		if a := k.attempts[group]; k.registry.Standing(group).IsOpen() || a != nil && a.failures > 0 {
			delete(k.invited, group)
			continue
		}
		t := k.finalityTask(parties)
		t.turn += 2 // the other party's record needs some blocks
		tasks = append(tasks, t)
	}
	return tasks
}

func (k *Keeper) finalityTask(parties []string) task {
	return task{id: wire.PartiesHash(parties), turn: k.turnAmong(parties), carry: func(ctx context.Context) error {
		if away := k.manager.LastIdentity().Away(parties); len(away) > 0 {
			return fmt.Errorf("party %s %w", away[0], errAway)
		}
		return k.makeFinal(ctx, parties, common.Address{})
	}}
}

// obstacleOf returns the reason why a group cannot become final yet, if any, and the parties that must upgrade for it.
func (k *Keeper) obstacleOf(parties []string) (outdated []string, text string) {
	identity := k.manager.LastIdentity()
	if departed := identity.Departed(parties); len(departed) > 0 {
		return nil, "remove or replace " + k.manager.ListNames(departed) + " first"
	}
	if outdated = identity.Outdated(parties, wire.Version4); len(outdated) > 0 {
		return outdated, k.manager.ListNames(outdated) + " must upgrade"
	}
	// A final group cannot read contracts whose past may change, and applications must keep working.
	mayWait := !k.registry.Standing(wire.PartiesHash(parties)).WasOpened() && !k.needsTags(parties)
	if wider := k.WiderNotFinal(parties); len(wider) > 0 && mayWait && k.MayReadOthers(parties) {
		others := wire.Without(wire.Union(wider...), parties...)
		return identity.Outdated(others, wire.Version4), "its contracts may read those that it shares with " + k.manager.ListNames(others) +
			", which must become final first"
	}
	return nil, ""
}

// NotFinal describes a group whose results a party could still change.
type NotFinal struct {
	Parties  []string `json:"parties"`
	Outdated []string `json:"outdated"` // members that must upgrade
	Text     string   `json:"text"`
}

func (k *Keeper) DescribeNotFinal() []NotFinal {
	all := []NotFinal{}
	for _, parties := range slices.SortedFunc(slices.Values(k.NotFinal()), slices.Compare) {
		outdated, text := k.obstacleOf(parties)
		k.mu.Lock()
		if a := k.attempts[wire.PartiesHash(parties)]; text == "" && a != nil && a.err != nil {
			text = a.err.Error()
		}
		k.mu.Unlock()
		text = fmt.Sprintf("the results of %s are not final yet: %s", k.manager.ListNames(parties), cmp.Or(text, "the parties are signing their state"))
		all = append(all, NotFinal{parties, wire.OrEmpty(outdated), text})
	}
	return all
}
