package private

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/tm"
)

// A blockRun computes the results of one block from the state before it. It stores nothing.
type blockRun struct {
	*ledger
	*results
	ctx      context.Context
	block    *block
	chain    *chain
	machine  *machine
	manager  *tm.Client
	held     holds          // by the steps before the present one
	changing waitingChanges // among those steps
	ballots  map[common.Hash]ballot
	tracers  map[common.Hash]*tracing.Hooks // by marker; those that were used are deleted
}

func (l *ledger) newRun(ctx context.Context, c *chain, from pebble.Reader, b *block) *blockRun {
	l.lock.RLock()
	defer l.lock.RUnlock()
	changing := slices.DeleteFunc(slices.Clone(l.changing), func(h hold) bool { return h.At.block() >= b.number() })
	held := holds{}
	for group, h := range l.holds {
		if h.At.block() < b.number() {
			held[group] = h
		}
	}
	return &blockRun{
		ledger: l, results: newResults(newState(from, b.number()-1), &l.registry), ctx: ctx, block: b, chain: c, manager: c.manager,
		machine: c.newMachine(ctx, c.ChainConfig(), b.header), held: held, changing: changing, ballots: map[common.Hash]ballot{},
	}
}

// run runs the block's transactions, and then the changes of parties.
func (r *blockRun) run() error {
	for _, c := range r.block.candidates {
		if err := r.runCandidate(c); err != nil {
			return err
		}
	}
	if err := r.numberLogs(); err != nil {
		return err
	}
	for _, address := range r.approved {
		if err := r.applyChange(address); err != nil {
			return err
		}
	}
	for _, d := range r.registry.stepsIn(r.block.number()) {
		step := r.runDecidedChange
		if d.content().Kind == checkpoint {
			step = r.runCheckpoint
		}
		r.isRelevant = true
		if err := step(d); err != nil {
			return err
		}
	}
	return nil
}

func (r *blockRun) runCandidate(c *candidate) error {
	if alias, ok := markedHash(c.tx); ok {
		r.state.setAlias(alias, c.tx.Hash())
	}
	data := c.tx.Data()
	if c.payload == nil {
		defer func() { r.missing = append(r.missing, data) }()
	}
	if !c.isMarker() {
		return r.runStored(c)
	}
	var likely common.Hash
	if c.payload != nil {
		likely = partiesHash(c.payload.Parties)
	}
	if k, ok := r.registry.keyOf(data, markerInput(data, c.account, c.tx.Nonce()), r.block.number(), likely); ok {
		return r.runTagged(c, k, data[:taggedBytes], c.payload)
	}
	if _, ok := r.registry.keyOf(data, announcementInput(data), r.block.number(), likely); ok {
		return r.noteAnnouncement(c)
	}
	return r.runUntagged(c)
}

// Reasons in the receipts of transactions that do not run.
const (
	reasonVoided   = "the parties have voted to go on without this transaction, as its payload was lost or withheld"
	reasonClosed   = "the group's secret was given up before the transaction got into a block: send it again"
	reasonUntagged = "the transaction does not count, as its group's results became final before it got into a block: send it again"
	reasonMismatch = "the payload is not valid for this sender and nonce: sign the transaction as eth_fillTransaction returns it"
)

// runTagged runs a transaction that the chain shows to be a group's.
func (r *blockRun) runTagged(c *candidate, k tagKey, name []byte, payload *tm.Payload) error {
	if k.isClosedAt(r.block.number()) {
		r.reject(c, k.group, reasonClosed)
		return nil
	}
	step := c.step(k.group)
	// A payload that this node could not pass on counts as missing, or it would run here and not on the other parties.
	if payload == nil || !payload.Proven || partiesHash(payload.Parties) != k.group {
		step.Name = name
	}
	if mayRun, err := r.admitTransaction(c, step); !mayRun {
		return err
	}
	t := decode(payload.Payload)
	if t == nil || t.Version != version4 || partiesHash(t.Parties) != k.group || !c.belongsTo(t, payload.Sender) {
		r.reject(c, k.group, reasonMismatch)
		return nil
	}
	if mustWait, err := r.dependsOnNotice(t); mustWait || err != nil {
		step.Cause = CauseNotice
		return errors.Join(err, r.wait(step))
	}
	t.Nonce = c.tx.Nonce()
	return r.execute(c, t, payload.Sender)
}

// runUntagged runs a transaction of versions 1 to 3, unless its group has left those behind.
func (r *blockRun) runUntagged(c *candidate) error {
	listed, err := read(r.state.from, key(listedKey, c.at.bytes()))
	if err != nil {
		return err
	}
	isTaken, err := r.journal.takesUntagged(c.tx.Hash())
	if err != nil {
		return err
	}
	t := c.untagged()
	switch {
	case listed == nil && !isTaken:
		// The payload may arrive at any time, so only its sender's node lets it change the marker's receipt.
		if c.payload != nil && r.isOwn(c) && (t != nil || c.isMarker()) {
			r.reject(c, common.Hash{}, map[bool]string{true: reasonMismatch, false: reasonUntagged}[t == nil])
		}
		return nil
	case listed != nil && (t == nil || partiesHash(t.Parties) != common.Hash(listed)):
		step := c.step(common.Hash(listed))
		step.Name = c.name()
		_, err := r.admitTransaction(c, step)
		return err
	case c.payload == nil:
		if c.isMarker() || !c.tx.Protected() { // other transactions only happen to have data of this length
			r.unopenedBy = append(r.unopenedBy, c.account)
		}
		return nil
	case t == nil:
		if c.isMarker() && (!c.payload.Proven || r.isOwn(c)) {
			r.reject(c, common.Hash{}, reasonMismatch)
		}
		return nil
	}
	group := r.state.addGroup(t.Parties)
	if g := r.registry.standing(group); g.isFinal() && listed == nil {
		hasList, err := r.store.hasList(group)
		if err != nil || hasList || g.needsTagsIn(r.block.number()) {
			if r.isOwn(c) {
				r.reject(c, common.Hash{}, reasonUntagged)
			}
			return err
		}
	}
	if mayRun, err := r.admitTransaction(c, c.step(group)); !mayRun {
		return err
	}
	return r.execute(c, t, c.payload.Sender)
}

func (r *blockRun) isOwn(c *candidate) bool {
	return slices.Contains(r.manager.LastIdentity().Keys, c.payload.Sender)
}

func (r *blockRun) reject(c *candidate, group common.Hash, reason string) {
	delete(r.tracers, c.tx.Hash())
	r.receipts = append(r.receipts, &Receipt{
		Transaction: c.tx.Hash(), Index: uint(c.index), From: c.account, To: c.tx.To(), Logs: []*types.Log{}, Reason: reason, Group: group,
	})
}

// admitTransaction is admit for a transaction. One that is void gets its receipt.
func (r *blockRun) admitTransaction(c *candidate, step waiting) (mayRun bool, err error) {
	mayRun, isVoid, err := r.admit(step)
	if isVoid {
		r.reject(c, step.Groups[0], reasonVoided)
	}
	return mayRun, err
}

// admit decides whether a step runs now. Otherwise the parties have voided it, or it waits.
func (r *blockRun) admit(step waiting) (mayRun, isVoid bool, err error) {
	isVoid, hasVoted, err := r.votesOn(step)
	switch {
	case isVoid || err != nil:
		return false, isVoid, err
	case step.Name != nil:
		step.Cause = CausePayload
	case hasVoted:
		step.Cause = CauseVote
	case r.held[step.Groups[0]].At != 0:
		step.Cause = CauseGroup
	default:
		return true, false, nil
	}
	return false, false, r.wait(step)
}

// votesOn reports whether one of a step's groups has voided it, and whether this node has voted for that.
func (r *blockRun) votesOn(step waiting) (isVoid, hasVoted bool, err error) {
	for _, group := range step.Groups {
		votes, isKnown := r.ballots[group]
		if !isKnown {
			if votes, err = r.ballot(group, r.manager.LastIdentity().Keys); err != nil {
				return false, false, err
			}
			r.ballots[group] = votes
		}
		isVoid, hasVoted = isVoid || votes.isVoid(step.At), hasVoted || votes.hasVoted(step.At)
	}
	return isVoid, hasVoted, nil
}

// wait holds the groups of a step, and the contracts of a change.
func (r *blockRun) wait(step waiting) error {
	if r.waiting = append(r.waiting, step); len(step.Contracts) > 0 {
		r.changing = append(r.changing, hold{waiting: step, parties: step.After})
	}
	for _, group := range step.Groups {
		if r.held[group].At == 0 {
			parties, err := r.state.parties(group)
			if err != nil {
				return err
			}
			r.held[group] = hold{waiting: step, parties: parties}
		}
	}
	return nil
}

// errNeedsHeld ends a transaction whose result depends on a group that is held.
var errNeedsHeld = errors.New("the transaction reads a group that is held")

// execute runs a transaction. It waits instead if it reads a group with more parties that is held, or a contract whose change of
// parties waits.
func (r *blockRun) execute(c *candidate, t *Transaction, sender string) error {
	group, before := partiesHash(t.Parties), r.state.changes
	r.machine.check = nil
	if wider, isHeld := r.held.first(r.block.number(), t.Parties); isHeld || len(r.changing) > 0 {
		before = maps.Clone(before)
		r.machine.check = func(g *guard) error { return r.checkReads(g, wider) }
	}
	r.machine.tracer = r.tracers[c.tx.Hash()]
	delete(r.tracers, c.tx.Hash())
	ran := privateTransaction{Transaction: *t, sender: sender, marker: c.tx.Hash(), index: c.index}
	var receipt *Receipt
	err := r.checkChanging(t, t.To)
	if err == nil {
		receipt, err = r.machine.transaction(r.ctx, r.results, ran)
	}
	if err == errNeedsHeld {
		step := c.step(group)
		r.state.changes, step.Cause = before, CauseGroup
		return r.wait(step)
	} else if err != nil {
		return err
	}
	if t.Version >= version4 {
		receipt.Group = group
	}
	r.receipts, r.executed = append(r.receipts, receipt), append(r.executed, executed{&ran, receipt})
	return nil
}

// checkReads fails if a transaction has used a contract of a group that is held, or an address at which such a group may have
// one. wider is the first hold among the groups that the transaction can read.
func (r *blockRun) checkReads(g *guard, wider hold) error {
	t := g.view.tx
	mayLackContracts := wider.At != 0 && t.Version < version4 || wider.covers(t.Seen)
	for address, contract := range g.view.visible {
		if err := r.checkChanging(t, &address); err != nil {
			return err
		}
		if contract != nil && r.held[contract.Parties].At != 0 {
			return errNeedsHeld
		}
		// A contract that has left the group which had it at the block Seen may come back.
		if mayAppear := mayLackContracts || wider.At != 0 && g.view.moved[address]; contract == nil && mayAppear && g.mayHideContract(address) {
			return errNeedsHeld
		}
	}
	return nil
}

// checkChanging fails if a change that waits may show a transaction another contract at an address, or none.
func (r *blockRun) checkChanging(t *Transaction, address *common.Address) error {
	for _, change := range r.changing {
		if address == nil || !change.names(*address) {
			continue
		}
		var parties []string
		found, err := r.state.account(*address)
		if found != nil && err == nil {
			parties, err = r.state.parties(found.Parties)
		}
		if err != nil || isSubset(t.Parties, change.After) || isSubset(t.Parties, parties) && change.mayReplace(parties) {
			return cmp.Or(err, errNeedsHeld)
		}
	}
	return nil
}
