package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// readNotices returns the notices whose proposals have arrived, as changes of parties. It leaves out those that version 4 has
// applied by itself, which have an account. The operator names a notice by its address, so of several with the same address only
// one is listed, an open one if possible.
func (c *Changes) readNotices(ctx context.Context, wanted func(statedb.Notice) bool) (all []PartyChange, _ error) {
	notices := c.Registry.NoticesFor(c.manager.LastIdentity())
	slices.SortStableFunc(notices, func(a, b statedb.Notice) int { return cmp.Compare(min(a.Answer, 1), min(b.Answer, 1)) })
	for _, n := range notices {
		address := n.Content().Proposal
		if !wanted(n) || c.ProposalAt(&address) != nil || slices.ContainsFunc(all, func(listed PartyChange) bool { return listed.Address == address }) {
			continue
		}
		p, isKnown := c.noticed.Get(n.Transaction)
		if !isKnown {
			var err error
			if p, _, err = ledger.ProposalOf(ctx, c.manager, &n.Motion); err != nil {
				return nil, err
			} else if p == nil {
				continue
			}
			c.noticed.Add(n.Transaction, p)
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.Request(), Parties: p.Before, Proposer: n.Authors()[0], Approved: n.Signers, Missing: n.Own,
			State:     map[uint8]string{0: ledger.ChangeOpen, wire.Acceptance: ledger.ChangeDone, wire.Objection: ledger.ChangeDeclined}[n.Answer],
			WasAbsent: true, IsNotice: true, record: n.Transaction,
		}
		if n.Answer == wire.Acceptance {
			change.Approved, change.Missing, change.HasApproved = wire.Union(n.Signers, n.Own), []string{}, true
		}
		all = append(all, change)
	}
	return all, nil
}

// CheckNoNotice refuses a write to a group with an open notice. If the notice is true, the write would succeed only on this node.
func (c *Changes) CheckNoNotice(ctx context.Context, parties []string) error {
	open, err := c.readNotices(ctx, func(n statedb.Notice) bool { return n.IsOpenFor(parties) })
	if len(open) == 0 {
		return err
	}
	return fmt.Errorf("%s has removed this node from contracts of this group while it was no member: approve or decline the change %v "+
		"first, with `quorumkit votes`", open[0].Proposer, open[0].Address)
}

// AnswerNotice accepts a change that has removed this node as absent, or objects to it. It returns nil if the address has no such
// change. A change without tags takes the objection as a vote.
func (k *Keeper) AnswerNotice(ctx context.Context, address common.Address, accepts bool) (*common.Hash, error) {
	listed, err := k.Changes.readNotices(ctx, func(n statedb.Notice) bool { return n.Content().Proposal == address })
	applied, notices := k.ProposalAt(&address), k.Registry.NoticesFor(k.manager.LastIdentity())
	i := slices.IndexFunc(notices, func(n statedb.Notice) bool {
		return len(listed) > 0 && n.Transaction == listed[0].record || applied != nil && applied.ID(address) == n.Content().Change
	})
	if i < 0 || err != nil {
		return nil, err
	}
	n := notices[i]
	answer := wire.Motion{Decision: *n.Content(), Parties: n.Motion.Parties}
	answer.Decision.Kind, answer.Decision.Block, answer.Decision.Number = wire.Objection, k.Block(), uint64(n.At)
	if accepts {
		if err := k.checkUnusedSince(ctx, n); err != nil {
			return nil, err
		}
		answer.Decision.Kind = wire.Acceptance
	}
	hash, err := k.PublishAlone(ctx, &answer)
	return &hash, err
}

// checkUnusedSince refuses to accept a removal that would change results which this node has served.
func (k *Keeper) checkUnusedSince(ctx context.Context, n statedb.Notice) error {
	p, _, err := ledger.ProposalOf(ctx, k.manager, &n.Motion)
	if p == nil {
		return cmp.Or(err, errors.New("the change's proposal has not arrived"))
	}
	for _, contract := range p.Contracts {
		if _, changed, err := statedb.VersionAt(k.Store.Db, statedb.Key(statedb.DigestKey, contract[:]), math.MaxUint64); err != nil {
			return err
		} else if parties, _ := k.Contract(contract); changed > n.At.Block() && slices.Equal(parties, p.Before) {
			return fmt.Errorf("the parties have still used %v with this node after they say that they removed it: decline the change", contract)
		}
	}
	return nil
}
