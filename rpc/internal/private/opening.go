package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
)

// untaggedQuiet is the time for which a node has sent only tagged payloads to a group before it signs the checkpoint. Markers
// without tags that are still on their way would fail.
var untaggedQuiet = 10 * time.Second

// keyFor returns the key for the tags of a transaction, and opens its group if that is new. The key is nil if the transaction
// goes without a tag, as its group cannot be final yet.
func (k *Keeper) keyFor(ctx context.Context, t *Transaction) (*tagKey, error) {
	group := partiesHash(t.Parties)
	if g := k.registry.standing(group); g.isOpen() && (g.isFinal() || !k.journal.isTagsOnly.Load()) {
		return &g.key, nil
	} else if !g.wasOpened() {
		if isReady, err := k.canBeginFinal(ctx, t); !isReady || err != nil {
			return nil, err
		}
	}
	return k.finalKey(ctx, t)
}

// canBeginFinal reports whether a transaction should wait until its group is final. A group that is in use becomes so meanwhile.
func (k *Keeper) canBeginFinal(ctx context.Context, t *Transaction) (bool, error) {
	isTagsOnly := k.journal.isTagsOnly.Load()
	if group := partiesHash(t.Parties); !isTagsOnly && (k.size(group) > 0 || k.hasSentUntagged(group)) {
		return false, nil
	}
	if version, err := k.manager.CommonVersion(ctx, t.Parties, version4); version < version4 || err != nil || isTagsOnly {
		return version >= version4, err
	}
	readsOthers := t.To == nil && reachesOthers(t.Data) && len(k.widerNotFinal(t.Parties)) > 0
	return !readsOthers && k.checkNoUntaggedChange(t.Parties) == nil, nil
}

// finalKey makes the group of a transaction final, and returns its key.
func (k *Keeper) finalKey(ctx context.Context, t *Transaction) (*tagKey, error) {
	if err := k.makeFinal(ctx, t.Parties, t.spared()); err != nil {
		return nil, fmt.Errorf("the first transaction of %s needs all these parties: %w", k.manager.ListNames(t.Parties), err)
	}
	key := k.registry.standing(partiesHash(t.Parties)).key
	return &key, nil
}

func (k *Keeper) noteUntagged(parties []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sentUntagged[partiesHash(parties)] = time.Now()
}

// quietIn returns the time until the markers without tags that this node has sent to a group should be in blocks.
func (k *Keeper) quietIn(group common.Hash) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Until(k.sentUntagged[group].Add(untaggedQuiet))
}

func (k *Keeper) hasSentUntagged(group common.Hash) bool { return k.quietIn(group) > 0 }

// makeFinal opens a group, and adds the checkpoint if it has a past. See Publisher for spared.
func (k *Keeper) makeFinal(ctx context.Context, parties []string, spared common.Address) error {
	group := partiesHash(parties)
	for {
		_, err, _ := k.deciding.Do(string(group[:]), func() (any, error) {
			err := k.open(ctx, parties, spared)
			if err == nil && !k.registry.standing(group).isFinal() {
				err = k.addCheckpoint(ctx, parties)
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

func (k *Keeper) open(ctx context.Context, parties []string, spared common.Address) error {
	group := partiesHash(parties)
	isOpen := func() bool {
		g := k.registry.standing(group)
		return g.isOpen() && g.key.opened <= k.Block()
	}
	head := k.Block() // before the standing, which then has all openings up to it
	g := k.registry.standing(group)
	if g.isOpen() {
		return k.awaitChain(ctx, isOpen)
	}
	opening := decision{Kind: openNew, Block: head, Number: uint64(g.secrets)}
	if hasPast, err := k.hasPast(parties); err != nil {
		return err
	} else if hasPast || g.wasOpened() {
		opening.Kind = openAgain
	}
	m := k.chain.newMotion(opening, parties, nil)
	signatures, err := k.collect(ctx, m, nil)
	if err != nil {
		return err
	}
	if _, err = k.publishSigned(ctx, m, signatures, spared); err == nil {
		return k.awaitChain(ctx, isOpen)
	}
	// This node's accounts may lack ether or a role. The other parties then take their turns.
	if len(parties) > 1 && k.awaitChain(ctx, isOpen) == nil {
		return nil
	}
	return err
}

// hasPast reports whether payloads without tags have concerned a group, or are on their way.
func (k *Keeper) hasPast(parties []string) (bool, error) {
	first, err := k.firstUntaggedUse(parties, 0)
	group := partiesHash(parties)
	return first != 0 || k.size(group) > 0 || k.hasSentUntagged(group), err
}

func (k *Keeper) checkOpening(ctx context.Context, m *motion) error {
	identity, g := k.manager.LastIdentity(), k.registry.standing(partiesHash(m.Parties))
	if m.Decision.Number < uint64(g.secrets) && g.key.opened <= m.Decision.Block {
		return fmt.Errorf("the group was opened in block %d, which the sender's node has passed with an earlier release: repair that "+
			"node's private-state with `quorumkit node repair`", g.key.opened)
	} else if m.Decision.Number < uint64(g.secrets) {
		return nil // two parties open the group at once, and the chain ignores the second
	} else if g.isOpen() || m.Decision.Number > uint64(g.secrets) {
		return errors.New("the group has a secret already")
	}
	for _, party := range identity.Departed(m.Parties) {
		if present := identity.PresentKey(party); present == party || !slices.Contains(m.Parties, present) {
			return fmt.Errorf("%s is no member of the network", party)
		}
	}
	if g.wasOpened() {
		return nil
	}
	if err := k.agreement.awaitCompared(ctx, m.Parties); err != nil {
		return err
	}
	if hasPast, err := k.hasPast(m.Parties); err != nil {
		return err
	} else if hasPast && m.Decision.Kind == openNew && !k.registry.standing(partiesHash(m.Parties)).wasOpened() {
		return errors.New("the group has earlier transactions, which the sender's node lacks")
	}
	return k.checkNoUntaggedChange(m.Parties)
}

// checkNoUntaggedChange fails while a change of an earlier version is under way for a group. Its other voters could not know that
// the group has become final.
func (k *Keeper) checkNoUntaggedChange(parties []string) error {
	now, done := k.inspect()
	defer done()
	for address, p := range now.extensions {
		if p.isTagged || !p.concerns(parties) && !slices.Equal(p.parties(), parties) {
			continue
		}
		if change, err := now.changeState(address, k.manager.LastIdentity()); err != nil {
			return err
		} else if change == ChangeOpen || change == ChangeApproved {
			return fmt.Errorf("the change of parties %v has to end first: approve or decline it", address)
		}
	}
	return nil
}

func (k *Keeper) addCheckpoint(ctx context.Context, parties []string) error {
	group := partiesHash(parties)
	select {
	case <-time.After(k.quietIn(group)):
	case <-ctx.Done():
		return ctx.Err()
	}
	state, done := k.latestState()
	defer done()
	own, err := k.snapshotOfGroup(parties, state.block)
	if err != nil {
		return err
	}
	m := k.chain.newMotion(decision{Kind: checkpoint, Block: state.block, Digest: own.digest()}, parties, nil)
	return k.decide(ctx, m,
		func() error { return own.attachTo(ctx, k.manager, m, own.staying(parties), state) },
		func() bool { return k.registry.standing(group).isFinalAfter(k.Block()) })
}

func (k *Keeper) checkCheckpoint(ctx context.Context, m *motion, isTrial bool) error {
	group, block := partiesHash(m.Parties), m.Decision.Block
	if k.currentHolds()[group].covers(block) {
		return errBehind
	}
	select {
	case <-time.After(k.quietIn(group)):
	case <-ctx.Done():
		return ctx.Err()
	}
	if later, err := k.firstUntaggedUse(m.Parties, block); err != nil {
		return err
	} else if later != 0 {
		return errors.New("the group still gets transactions without tags")
	}
	if own, err := k.snapshotOfGroup(m.Parties, block); err != nil {
		return err
	} else if own.digest() != m.Decision.Digest {
		k.manager.Compare(ctx, m.Parties) // the next attempt shows whether this has helped
		return fmt.Errorf("the parties' transactions or states differ at block %d", block)
	}
	if isTrial {
		return nil
	}
	return k.checkSnapshot(ctx, m, nil)
}

// invite notes that another party opens a group. This node does so if that party cannot.
func (k *Keeper) invite(parties []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.invited[partiesHash(parties)] = parties
}

// groupTasks returns a task for each group that can become final now.
func (k *Keeper) groupTasks() (tasks []task) {
	for _, parties := range slices.Concat(k.notFinal(), k.registry.notFinal()) {
		if _, obstacle := k.obstacleOf(parties); obstacle == "" {
			tasks = append(tasks, k.finalityTask(parties))
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for group, parties := range k.invited {
		if a := k.attempts[group]; k.registry.standing(group).isOpen() || a != nil && a.failures > 0 {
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
	return task{id: partiesHash(parties), turn: k.turnAmong(parties), carry: func(ctx context.Context) error {
		if away := k.manager.LastIdentity().Away(parties); len(away) > 0 {
			return fmt.Errorf("party %s %w", away[0], errAway)
		}
		return k.makeFinal(ctx, parties, common.Address{})
	}}
}

// notFinal returns the parties of this node's groups that have contracts, and whose results can still change.
func (l *ledger) notFinal() (all [][]string) {
	l.lock.RLock()
	defer l.lock.RUnlock()
	for group, size := range l.sizes {
		if size > 0 && !l.registry.standing(group).isFinal() {
			all = append(all, l.groups[group])
		}
	}
	return all
}

// widerNotFinal returns those of notFinal that have these parties and more.
func (l *ledger) widerNotFinal(parties []string) [][]string {
	return slices.DeleteFunc(l.notFinal(), func(wider []string) bool { return len(wider) <= len(parties) || !isSubset(parties, wider) })
}

// obstacleOf returns the reason why a group cannot become final yet, if any, and the parties that must upgrade for it.
func (k *Keeper) obstacleOf(parties []string) (outdated []string, text string) {
	identity := k.manager.LastIdentity()
	if departed := identity.Departed(parties); len(departed) > 0 {
		return nil, "remove or replace " + k.manager.ListNames(departed) + " first"
	}
	if outdated = identity.Outdated(parties, version4); len(outdated) > 0 {
		return outdated, k.manager.ListNames(outdated) + " must upgrade"
	}
	// A final group cannot read contracts whose past may change, and applications must keep working.
	mayWait := !k.registry.standing(partiesHash(parties)).wasOpened() && !k.journal.isTagsOnly.Load()
	if wider := k.widerNotFinal(parties); len(wider) > 0 && mayWait && k.mayReadOthers(parties) {
		others := without(union(wider...), parties...)
		return identity.Outdated(others, version4), "its contracts may read those that it shares with " + k.manager.ListNames(others) +
			", which must become final first"
	}
	return nil, ""
}

// mayReadOthers reports whether one of a group's contracts can call another contract.
func (l *ledger) mayReadOthers(parties []string) bool {
	group := partiesHash(parties)
	if _, isKnown := l.readingGroups.Load(group); isKnown {
		return true
	}
	state, done := l.latestState()
	defer done()
	contracts, err := l.contractsOf(state, parties)
	return err != nil || slices.ContainsFunc(contracts, func(a common.Address) bool {
		reaches, err := l.mayReachOthers(&a)
		if reaches {
			l.readingGroups.Store(group, true)
		}
		return reaches || err != nil
	})
}

// NotFinal describes a group whose results a party could still change.
type NotFinal struct {
	Parties  []string `json:"parties"`
	Outdated []string `json:"outdated"` // members that must upgrade
	Text     string   `json:"text"`
}

func (k *Keeper) describeNotFinal() []NotFinal {
	all := []NotFinal{}
	for _, parties := range slices.SortedFunc(slices.Values(k.notFinal()), slices.Compare) {
		outdated, text := k.obstacleOf(parties)
		k.mu.Lock()
		if a := k.attempts[partiesHash(parties)]; text == "" && a != nil && a.err != nil {
			text = a.err.Error()
		}
		k.mu.Unlock()
		text = fmt.Sprintf("the results of %s are not final yet: %s", k.manager.ListNames(parties), cmp.Or(text, "the parties are signing their state"))
		all = append(all, NotFinal{parties, orEmpty(outdated), text})
	}
	return all
}
