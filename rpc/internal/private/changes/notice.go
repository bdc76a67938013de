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
// applied by itself, which have an account.
func (c *Changes) readNotices(ctx context.Context, wanted func(statedb.Notice) bool) (all []PartyChange, _ error) {
	for _, n := range c.Registry.NoticesFor(c.manager.LastIdentity()) {
		address := n.Address()
		if !wanted(n) || c.hasAccount(n) || slices.ContainsFunc(all, func(listed PartyChange) bool { return listed.Address == address }) {
			continue
		}
		p, err := c.ProposalOfNotice(ctx, c.manager, n)
		if err != nil {
			return nil, err
		} else if p == nil {
			continue
		}
		change := PartyChange{
			Address: address, ChangeRequest: p.Request(), Parties: p.Before, Proposer: n.Authors()[0], Approved: n.Signers, Missing: n.Own,
			State:     map[uint8]string{0: ledger.ChangeOpen, wire.Acceptance: ledger.ChangeDone, wire.Objection: ledger.ChangeDeclined}[n.Answer],
			WasAbsent: true, IsNotice: true, Proposed: n.Content().Proposal, record: n.Transaction,
		}
		if n.Answer == wire.Acceptance {
			change.Approved, change.Missing, change.HasApproved = wire.Union(n.Signers, n.Own), []string{}, true
		}
		all = append(all, change)
	}
	return all, nil
}

// hasAccount reports whether the state has a notice's change, and has applied it.
func (c *Changes) hasAccount(n statedb.Notice) bool {
	address := n.Content().Proposal
	p := c.ProposalAt(&address)
	return p != nil && p.ID(address) == n.Content().Change && c.hasEffect(n)
}

func (c *Changes) hasEffect(n statedb.Notice) bool {
	effect, block, _ := statedb.VersionAt(c.Store.Db, statedb.Key(statedb.EffectKey, n.Content().Change[:]), math.MaxUint64)
	return len(effect) > 0 && (n.Answer != 0 || block == n.At.Block())
}

// noticeTasks accepts the removals that version 4 has applied without asking. The node has served their results, and would not get
// these again if it rebuilt its state without an answer on the chain.
func (k *Keeper) noticeTasks() (tasks []task) {
	for _, n := range k.Registry.Unanswered() {
		if k.Changes.hasEffect(n) {
			tasks = append(tasks, task{id: n.Transaction, what: "this node cannot confirm its removal in " + n.Transaction.String(), carry: func(ctx context.Context) error {
				_, err := k.publishAnswer(ctx, n, wire.Acceptance)
				return err
			}})
		}
	}
	return tasks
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
	listed, err := k.Changes.readNotices(ctx, func(n statedb.Notice) bool { return n.Address() == address })
	applied, notices := k.ProposalAt(&address), k.Registry.NoticesFor(k.manager.LastIdentity())
	i := slices.IndexFunc(notices, func(n statedb.Notice) bool {
		return len(listed) > 0 && n.Transaction == listed[0].record || applied != nil && applied.ID(address) == n.Content().Change
	})
	if i < 0 || err != nil {
		return nil, err
	}
	if !accepts {
		return k.publishAnswer(ctx, notices[i], wire.Objection)
	} else if err := k.checkApproval(ctx, notices[i]); err != nil {
		return nil, err
	}
	return k.publishAnswer(ctx, notices[i], wire.Acceptance)
}

// publishAnswer returns when an answer counts, or a later one has overtaken it. Of two answers that name the same block only the first
// counts, so the other is sent again.
func (k *Keeper) publishAnswer(ctx context.Context, n statedb.Notice, kind uint8) (*common.Hash, error) {
	answer := wire.Motion{Decision: *n.Content(), Parties: n.Motion.Parties}
	own, latest := &answer.Decision, func() wire.Decision { return k.Registry.AnswerTo(n.Content().Change) }
	own.Kind, own.Number = kind, uint64(n.At)
	for {
		// The last answer may have undone blocks, and this one must name a later block than that did.
		if err := k.AwaitChain(ctx, func() bool { own.Block = k.Block(); return own.Block > latest().Block }); err != nil {
			return nil, err
		}
		hash, err := k.PublishAlone(ctx, &answer)
		if err == nil {
			err = k.AwaitChain(ctx, func() bool { return latest().Block >= own.Block })
		}
		if counted := latest(); err != nil || counted.Kind == kind || counted.Block > own.Block {
			return &hash, err
		}
	}
}

// checkApproval refuses to accept a notice that names a contract of strangers to its authors, which would wait with the change. It also
// refuses a first answer that would change served results. A correction may do that, as the node would otherwise keep a contract for
// good that it has used alone. The guard then stops the group.
func (k *Keeper) checkApproval(ctx context.Context, n statedb.Notice) error {
	p, err := k.ProposalOfNotice(ctx, k.manager, n)
	if p == nil {
		return cmp.Or(err, errors.New("the change's proposal has not arrived"))
	}
	for _, contract := range p.Contracts {
		parties, isKnown := k.Contract(contract)
		then, err := statedb.NewState(k.Store.Db, n.At.Block()-1).Account(contract)
		if err != nil {
			return err
		} else if isKnown && !wire.Overlaps(parties, n.Authors()) && (then == nil || then.Parties != wire.PartiesHash(p.Before)) {
			isBehind := k.agreement.Check(ctx, ledger.Scope{Addresses: []common.Address{contract}}) // an earlier change may add them
			return cmp.Or(isBehind, fmt.Errorf("those who have signed the change are no parties of %v, so it is false: decline it", contract))
		}
		if _, changed, err := statedb.VersionAt(k.Store.Db, statedb.Key(statedb.DigestKey, contract[:]), math.MaxUint64); err != nil {
			return err
		} else if n.Answer == 0 && changed > n.At.Block() && slices.Equal(parties, p.Before) {
			return fmt.Errorf("this node has run transactions of %v since the change, and an approval would undo them: decline the change; if "+
				"it is rightful after all, correct that answer with quorumkit_votePartyChange", contract)
		}
	}
	return nil
}
