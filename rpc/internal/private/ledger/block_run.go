package ledger

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A blockRun computes the results of one block from the state before it. It stores nothing.
type blockRun struct {
	*Ledger
	*statedb.Results
	ctx      context.Context
	block    *statedb.Fetched
	chain    *evm.Chain
	machine  *evm.Machine
	manager  *tm.Client
	held     Holds          // by the steps before the present one
	changing waitingChanges // among those steps
	ballots  map[common.Hash]statedb.Ballot
	tracers  map[common.Hash]*tracing.Hooks // by marker; those that were used are deleted
}

// newRun returns a run that adds its changes to the state before a block.
func (l *Ledger) newRun(ctx context.Context, c *evm.Chain, before *statedb.State, b *statedb.Fetched) *blockRun {
	l.lock.RLock()
	defer l.lock.RUnlock()
	changing := slices.DeleteFunc(slices.Clone(l.changing), func(h FirstWait) bool { return h.At.Block() >= b.Number() })
	held := Holds{}
	for group, h := range l.holds {
		if h.At.Block() < b.Number() {
			held[group] = h
		}
	}
	return &blockRun{
		Ledger: l, Results: statedb.NewResults(before, &l.Registry), ctx: ctx, block: b, chain: c, manager: c.Manager,
		machine: c.NewMachine(ctx, c.ChainConfig(), b.Header), held: held, changing: changing, ballots: map[common.Hash]statedb.Ballot{},
	}
}

// run runs the block's transactions, and then the changes of parties.
func (r *blockRun) run() error {
	for _, c := range r.block.Candidates {
		if err := r.runCandidate(c); err != nil {
			return err
		}
	}
	if err := r.numberLogs(); err != nil {
		return err
	}
	for _, address := range r.Approved {
		if err := r.applyChange(address); err != nil {
			return err
		}
	}
	for _, d := range r.Registry.StepsIn(r.block.Number()) {
		step := r.runDecidedChange
		if d.Content().Kind == wire.Checkpoint {
			step = r.runCheckpoint
		}
		r.IsRelevant = true
		if err := step(d); err != nil {
			return err
		}
	}
	return nil
}

func (r *blockRun) runCandidate(c *statedb.Candidate) error {
	if alias, ok := statedb.MarkedHash(c.Tx); ok {
		r.State.SetAlias(alias, c.Tx.Hash())
	}
	data := c.Tx.Data()
	if c.Payload == nil {
		defer func() { r.Missing = append(r.Missing, data) }()
	}
	if !c.IsMarker() {
		return r.runStored(c)
	}
	var likely common.Hash
	if c.Payload != nil {
		likely = wire.PartiesHash(c.Payload.Parties)
	}
	if k, ok := r.Registry.KeyOf(data, wire.MarkerInput(data, c.Account, c.Tx.Nonce()), r.block.Number(), likely); ok {
		return r.runTagged(c, k, data[:wire.TaggedBytes], c.Payload)
	}
	if _, ok := r.Registry.KeyOf(data, wire.AnnouncementInput(data), r.block.Number(), likely); ok {
		return r.noteAnnouncement(c)
	}
	return r.runUntagged(c)
}

// Reasons in the receipts of transactions that do not run.
const (
	ReasonVoided   = "the parties have voted to go on without this transaction, as its payload was lost or withheld"
	ReasonClosed   = "the group's secret was given up before the transaction got into a block: send it again"
	reasonUntagged = "the transaction does not count, as its group's results became final before it got into a block: send it again"
	ReasonMismatch = "the payload is not valid for this sender and nonce: sign the transaction as eth_fillTransaction returns it"
)

// IsRejected reports whether a transaction has failed for one of these reasons. The node then need not have its payload.
func IsRejected(receipt *wire.Receipt) bool {
	return slices.Contains([]string{ReasonVoided, ReasonClosed, reasonUntagged, ReasonMismatch}, receipt.Reason)
}

// runTagged runs a transaction that the chain shows to be a group's.
func (r *blockRun) runTagged(c *statedb.Candidate, k wire.TagKey, name []byte, payload *tm.Payload) error {
	if k.IsClosedAt(r.block.Number()) {
		r.reject(c, k.Group, ReasonClosed)
		return nil
	}
	step := c.Step(k.Group)
	// A payload that this node could not pass on counts as missing, or it would run here and not on the other parties.
	if payload == nil || !payload.Proven || wire.PartiesHash(payload.Parties) != k.Group {
		step.Name = name
	}
	if mayRun, err := r.admitTransaction(c, step); !mayRun {
		return err
	}
	t := wire.Decode(payload.Payload)
	if t == nil || t.Version != wire.Version4 || wire.PartiesHash(t.Parties) != k.Group || !c.BelongsTo(t, payload.Sender) {
		r.reject(c, k.Group, ReasonMismatch)
		return nil
	}
	t.Nonce = c.Tx.Nonce()
	return r.execute(c, t, payload.Sender)
}

func (r *blockRun) reject(c *statedb.Candidate, group common.Hash, reason string) {
	delete(r.tracers, c.Tx.Hash())
	r.Receipts = append(r.Receipts, &wire.Receipt{
		Transaction: c.Tx.Hash(), Index: uint(c.Index), From: c.Account, To: c.Tx.To(), Logs: []*types.Log{}, Reason: reason, Group: group,
	})
}

// admitTransaction is admit for a transaction. One that is void gets its receipt.
func (r *blockRun) admitTransaction(c *statedb.Candidate, step statedb.Waiting) (mayRun bool, err error) {
	mayRun, isVoid, err := r.admit(step)
	if isVoid {
		r.reject(c, step.Groups[0], ReasonVoided)
	}
	return mayRun, err
}

// admit decides whether a step runs now. Otherwise the parties have voided it, or it waits.
func (r *blockRun) admit(step statedb.Waiting) (mayRun, isVoid bool, err error) {
	isVoid, hasVoted, err := r.votesOn(step)
	switch {
	case isVoid || err != nil:
		return false, isVoid, err
	case step.Name != nil:
		step.Cause = statedb.CausePayload
	case hasVoted:
		step.Cause = statedb.CauseVote
	case r.held[step.Groups[0]].At != 0:
		step.Cause = statedb.CauseGroup
	case r.ballots[step.Groups[0]].MayVoid(step.At):
		step.Cause = statedb.CauseVote
	default:
		return true, false, nil
	}
	return false, false, r.wait(step)
}

// votesOn reports whether one of a step's groups has voided it, and whether this node has voted for that.
func (r *blockRun) votesOn(step statedb.Waiting) (isVoid, hasVoted bool, err error) {
	for _, group := range step.Groups {
		votes, isKnown := r.ballots[group]
		if !isKnown {
			if votes, err = r.Ballot(group, r.manager.LastIdentity().Keys); err != nil {
				return false, false, err
			}
			r.ballots[group] = votes
		}
		isVoid, hasVoted = isVoid || votes.IsVoid(step.At), hasVoted || votes.HasVoted(step.At)
	}
	return isVoid, hasVoted, nil
}

// wait holds the groups of a step, and the contracts of a change.
func (r *blockRun) wait(step statedb.Waiting) error {
	if r.Waiting = append(r.Waiting, step); len(step.After) > 0 {
		r.changing = append(r.changing, FirstWait{Waiting: step, Parties: step.After})
	}
	for _, group := range step.Groups {
		if r.held[group].At == 0 {
			parties, err := r.State.Parties(group)
			if err != nil {
				return err
			}
			r.held[group] = FirstWait{Waiting: step, Parties: parties}
		}
	}
	return nil
}

// errNeedsHeld ends a transaction whose result depends on a group that is held.
var errNeedsHeld = errors.New("the transaction reads a group that is paused")

// execute runs a transaction. It waits instead if it reads a group with more parties that is held, or a contract whose change of
// parties waits, or if its result depends on an open notice or on a twin that is held.
func (r *blockRun) execute(c *statedb.Candidate, t *wire.Transaction, sender string) error {
	group := wire.PartiesHash(t.Parties)
	notices, err := r.openNotices(c, t)
	wider, isHeld := r.held.First(r.block.Number(), t.Parties)
	mayWait, readsWider := isHeld || len(r.changing)+len(notices) > 0, false
	var before statedb.Savepoint
	if mayWait {
		before = r.State.Savepoint()
	}
	r.machine.Check = func(g *evm.Overlay) error {
		if readsWider = g.ReadsWider(); !mayWait {
			return nil
		}
		return cmp.Or(r.checkReads(g, wider), r.checkNotices(notices, t, g.View.Visible))
	}
	r.machine.Tracer = r.tracers[c.Tx.Hash()]
	delete(r.tracers, c.Tx.Hash())
	ran := statedb.Placed{Transaction: *t, Sender: sender, Marker: c.Tx.Hash(), Index: c.Index}
	var receipt *wire.Receipt
	if err = cmp.Or(err, r.checkNotices(notices, t, nil), r.checkChanging(t, t.To), r.checkChainID(t), r.checkTwins(t)); err == nil {
		receipt, err = r.machine.Transaction(r.ctx, r.Results, ran)
	}
	if err == nil && receipt.Contract != nil && r.changing.MayTake(*receipt.Contract, t) { // a proposal, which the EVM does not run
		err = errNeedsHeld
	}
	if err == errNeedsHeld || err == errNeedsAnswer {
		step := c.Step(group)
		r.State.RevertTo(before)
		if step.Cause = statedb.CauseGroup; err == errNeedsAnswer {
			step.Cause = statedb.CauseNotice
		}
		return r.wait(step)
	} else if err != nil {
		return err
	}
	if t.Version >= wire.Version4 {
		if receipt.Group = group; readsWider {
			r.State.NoteWiderRead(group)
		}
	}
	r.Receipts, r.Executed = append(r.Receipts, receipt), append(r.Executed, statedb.Executed{Placed: &ran, Receipt: receipt})
	return nil
}

// checkReads fails if a transaction has used a contract of a group that is held, or an address at which such a group may have
// one. wider is the first hold among the groups that the transaction can read.
func (r *blockRun) checkReads(g *evm.Overlay, wider FirstWait) error {
	t := g.View.Tx
	mayLackContracts := wider.At != 0 && t.Version < wire.Version4 || wider.Covers(t.Seen)
	for address, contract := range g.View.Visible {
		if err := r.checkChanging(t, &address); err != nil {
			return err
		}
		if contract != nil && r.held[contract.Parties].At != 0 {
			return errNeedsHeld
		}
		// A contract that has left the group which had it at the block Seen may come back.
		if mayAppear := mayLackContracts || wider.At != 0 && g.View.Moved[address]; contract == nil && mayAppear && g.MayHideContract(address) {
			return errNeedsHeld
		}
		if g.HasCreated(address) && r.changing.MayTake(address, t) {
			return errNeedsHeld
		}
	}
	return nil
}

// checkChainID fails for a signed transaction while a change waits that may give its hash to another group.
func (r *blockRun) checkChainID(t *wire.Transaction) error {
	if t.Signed == nil {
		return nil
	}
	claim, err := r.changing.claimOf(&r.Registry, r.State, t.Parties)
	if err == nil && claim.At != 0 {
		return errNeedsHeld
	} else if err != nil || !r.Registry.WasRetiredBefore(t.Parties, r.block.Number()) {
		return err
	}
	// See Registry.hasPassedOn. The group of a retired key may have lost its id unseen, and the id may be coming back.
	g, err := r.State.Group(wire.PartiesHash(t.Parties))
	mayReturn := func(change FirstWait) bool {
		return !change.IsNotice() && r.Registry.MayBring(change.Waiting, g.Origin)
	}
	if err == nil && slices.ContainsFunc(r.changing, mayReturn) {
		return errNeedsHeld
	}
	return err
}

// checkChanging fails if a change that waits may show a transaction another contract at an address, or none.
func (r *blockRun) checkChanging(t *wire.Transaction, address *common.Address) error {
	for _, change := range r.changing {
		if address == nil || !change.Names(*address) {
			continue
		}
		var parties []string
		found, err := r.State.Account(*address)
		if found != nil && err == nil {
			parties, err = r.State.Parties(found.Parties)
		}
		if err != nil || wire.IsSubset(t.Parties, change.After) || wire.IsSubset(t.Parties, parties) && change.MayReplace(parties) {
			return cmp.Or(err, errNeedsHeld)
		}
	}
	return nil
}
