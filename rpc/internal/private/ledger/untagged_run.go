package ledger

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// This file runs the transactions and the changes of parties of versions 1 to 3. A node needs it to rebuild its state.

// runUntagged runs a transaction of versions 1 to 3, unless its group has left those behind.
func (r *blockRun) runUntagged(c *statedb.Candidate) error {
	listed, isListed, err := r.State.ListedGroup(c.At)
	if err != nil {
		return err
	}
	isTaken, err := r.Journal.TakesUntagged(c.Tx.Hash())
	if err != nil {
		return err
	}
	t := c.Untagged()
	switch {
	case !isListed && !isTaken:
		// The payload may arrive at any time, so only its sender's node lets it change the marker's receipt.
		if c.Payload != nil && r.isOwn(c) && (t != nil || c.IsMarker()) {
			r.reject(c, common.Hash{}, map[bool]string{true: ReasonMismatch, false: reasonUntagged}[t == nil])
		}
		return nil
	case isListed && (t == nil || wire.PartiesHash(t.Parties) != listed):
		step := c.Step(listed)
		step.Name = c.Name()
		_, err := r.admitTransaction(c, step)
		return err
	case c.Payload == nil:
		if c.IsMarker() || !c.Tx.Protected() { // other transactions only happen to have data of this length
			r.UnopenedBy = append(r.UnopenedBy, c.Account)
		}
		return nil
	case t == nil:
		if c.IsMarker() && (!c.Payload.Proven || r.isOwn(c)) {
			r.reject(c, common.Hash{}, ReasonMismatch)
		}
		return nil
	case !wire.Overlaps(t.Parties, r.manager.LastIdentity().Keys): // it could change a contract that this node has left to those parties
		return nil
	}
	group := r.State.AddGroup(t.Parties)
	if g := r.Registry.Standing(group); g.IsFinal() && !isListed {
		hasList, err := r.Store.HasList(group)
		if err != nil || hasList || g.NeedsTagsIn(r.block.Number()) {
			if r.isOwn(c) {
				r.reject(c, common.Hash{}, reasonUntagged)
			}
			return err
		}
	}
	if mayRun, err := r.admitTransaction(c, c.Step(group)); !mayRun {
		return err
	}
	return r.execute(c, t, c.Payload.Sender)
}

// isOwn reports whether this node has made a payload. Any member can hand a node an unsigned one as the node's own. That can fail the
// member's own marker, but it must not fail a public transaction, which may have paid ether.
func (r *blockRun) isOwn(c *statedb.Candidate) bool {
	return slices.Contains(r.manager.LastIdentity().Keys, c.Payload.Sender) && (c.IsMarker() || c.Payload.Signed)
}

// applyChange changes the parties of contracts, at the end of the block with the last approval of a proposal without a tag.
func (r *blockRun) applyChange(address common.Address) error {
	opened, err := r.State.Account(address)
	if err != nil || opened == nil || !opened.IsProposal() { // it may have been displaced
		return err
	}
	p, err := r.State.Proposal(opened)
	if err != nil {
		return err
	}
	if refusal, err := r.Registry.CheckUntagged(r.State, p); refusal != nil || err != nil || p.IsTagged {
		return err
	}
	if len(p.Joining()) > 0 { // a new party checks this before it approves, but any member can forge that approval
		refusal, err := r.chain.CheckNotPublic(r.ctx, p.Contracts, rpc.BlockNumberOrHashWithHash(r.block.Hash, false))
		if refusal != nil || err != nil {
			return err
		}
	}
	identity, err := r.manager.Identity(r.ctx)
	if err != nil {
		return err
	}
	incoming := &statedb.Takeover{Handover: statedb.Handover{Proposal: p, Address: address, Block: r.block.Number()}, Manager: r.manager, Identity: identity}
	if p.IsExtension {
		return incoming.ApplyExtension(r.ctx, r.Results)
	}
	isApplied, err := r.State.ApplyOwnCopy(p, address, identity.Keys)
	if err != nil || !wire.Overlaps(identity.Keys, p.After()) || len(p.Joining()) == 0 {
		return err
	}
	// The state that was handed over is final, also for a present party: that party may have lost earlier payloads that
	// the remaining parties never had.
	awaited, err := incoming.Run(r.ctx, r.State)
	if !isApplied {
		r.Missing = append(r.Missing, awaited...)
	}
	return err
}

// Revisit has the executor look at a block again, for a handover without tags. Later blocks run again only if that has an effect now.
func (x *Executor) Revisit(block uint64) {
	x.lock.Lock()
	defer x.lock.Unlock()
	if !x.Journal.IsTagsOnly.Load() {
		x.due = append(x.due, block)
	}
}
