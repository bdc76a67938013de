package changes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// handOver takes part in the handovers of approved changes without tags until ctx ends.
func (c *Changes) handOver(ctx context.Context) {
	ledger.Wake(c.handing)
	handovers := map[common.Address]*statedb.Handover{}
	var retry <-chan time.Time
	for {
		select {
		case <-c.handing:
		case <-retry:
		case <-ctx.Done():
			return
		}
		retry = nil
		now, done := c.Inspect()
		proposals := maps.Clone(now.Extensions)
		done()
		for address, p := range proposals {
			if len(p.Joining()) == 0 || p.IsTagged {
				continue
			}
			if handovers[address] == nil {
				handovers[address] = &statedb.Handover{Address: address}
			}
			handovers[address].Proposal = p
			err := c.handOverOne(ctx, handovers[address])
			if c.noteAttempt(ctx, handovers[address], err); errors.Is(err, statedb.ErrBehind) {
				retry = time.After(statedb.BehindRetry)
			} else if err != nil && retry == nil {
				retry = time.After(statedb.HandoverRetry) // a party is down, for instance
			}
		}
	}
}

// noteAttempt logs the first failure of a handover, and reports one that fails again.
func (c *Changes) noteAttempt(ctx context.Context, h *statedb.Handover, err error) {
	if err == nil || errors.Is(err, statedb.ErrBehind) || ctx.Err() != nil {
		h.HasFailed = false
		c.failingHandovers.Delete(h.Address)
		return
	}
	text := c.manager.WithNames(fmt.Sprintf("the contracts of the change %v cannot be handed over: %v", h.Address, err))
	if h.HasFailed {
		c.failingHandovers.Store(h.Address, text)
	} else {
		fmt.Printf("WARN %s\n", text)
	}
	h.HasFailed = true
}

// handOverOne does this node's part of a handover, unless it has been done.
func (c *Changes) handOverOne(ctx context.Context, h *statedb.Handover) error {
	if c.agreement.IsBehindWith(h.Address) { // a statement can become final, so it must not come from a state that lacks payloads
		return statedb.ErrBehind
	}
	identity, err := c.manager.Identity(ctx)
	if err != nil {
		return err
	}
	state, done := c.LatestState()
	defer done()
	outcome, block, err := state.OutcomeAt(h.Address, state.Block)
	if err != nil || outcome != statedb.Approved {
		return err
	}
	wasLeaving := h.IsLeaving
	h.Block, state.Block, h.IsLeaving = block, block, !wire.Overlaps(identity.Keys, h.After())
	digest, known := h.OwnDigest, true
	if h.DigestFor != h.Proposal || h.IsLeaving != wasLeaving {
		if digest, known, err = h.Digest(state); err != nil {
			return err
		}
		if h.DigestFor = nil; known {
			h.OwnDigest, h.DigestFor = digest, h.Proposal
		}
	}
	statements, _, err := h.Statements(ctx, c.manager)
	if err != nil {
		return err
	}
	isWitness := wire.Overlaps(identity.Keys, h.Witnesses())
	if agreed, ok := h.Agreed(statements, identity); ok && (!known || agreed != digest) && !(h.IsExtension && isWitness) {
		// The handover is final, and this node lacks its state. No payload need arrive for that: a silent witness may have left.
		if h.RerunFor != agreed && !h.IsLeaving {
			h.RerunFor = agreed
			c.executor.Revisit(block)
		}
		return nil
	}
	if !known || !isWitness {
		return nil
	}
	return c.sendHandover(ctx, h, state, digest, statements, identity)
}

// sendHandover sends this node's statement, and the state if this node provides it, unless the statements show that it has.
func (c *Changes) sendHandover(
	ctx context.Context, h *statedb.Handover, state *statedb.State, digest common.Hash, statements map[string]statedb.Statement, identity *tm.Identity,
) (err error) {
	// Since version 2 all parties keep the handover, so that each can give it to any other that loses it.
	recipients := h.After()
	if h.IsExtension {
		recipients = h.Joining()
	}
	recipients = slices.DeleteFunc(recipients, func(party string) bool { return !identity.IsMember(party) })
	for _, own := range identity.Keys {
		if !h.CanSend(identity, own) {
			continue
		}
		to := wire.Without(recipients, own)
		if len(to) == 0 && h.IsImport() {
			to = []string{own} // the only party needs the payloads too, to rebuild its state
		}
		provides := own == h.Provider(identity) && digest != common.Hash{}
		before, hasStated := statements[own]
		if !slices.Contains(h.Witnesses(), own) || len(to) == 0 || hasStated && before.Digest == digest && (before.Parts > 0 || !provides) {
			continue
		}
		stated := statedb.Statement{Block: h.Block, Digest: digest}
		send := func(number uint64, content any) error {
			text, err := rlp.EncodeToBytes(content)
			if err != nil {
				return err
			}
			return c.manager.SendLabelled(ctx, text, own, to, h.Label(number))
		}
		if provides {
			if state, err = c.sourceOf(h, state); err != nil {
				return err
			}
			err = h.EachPayload(state, func(content any) error {
				stated.Parts++
				return send(stated.Parts, content)
			})
		}
		if err == nil {
			err = send(0, stated) // last, so that the state has arrived
		}
		if err != nil {
			return err
		}
	}
	return nil
}
