package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// readNotices returns the notices whose proposals have arrived, as changes of parties. It leaves out those that version 4 has
// applied by itself, which have an account.
func (c *Changes) readNotices(ctx context.Context, wanted func(statedb.Notice) bool) (all []PartyChange, _ error) {
	for _, n := range c.registry.NoticesFor(c.manager.LastIdentity()) {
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
	effect, block, _ := c.store.EffectAt(n.Content().Change, math.MaxUint64)
	return effect != (common.Hash{}) && (n.Answer != 0 || block == n.At.Block())
}

// noticeTasks accepts the removals that version 4 has applied without asking. The node has served their results, and would not get
// these again if it rebuilt its state without an answer on the chain.
func (k *Keeper) noticeTasks() (tasks []task) {
	for _, n := range k.registry.Unanswered() {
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
	applied, notices := k.ProposalAt(&address), k.registry.NoticesFor(k.manager.LastIdentity())
	i := slices.IndexFunc(notices, func(n statedb.Notice) bool {
		return len(listed) > 0 && n.Transaction == listed[0].record || applied != nil && applied.ID(address) == n.Content().Change
	})
	if i < 0 || err != nil {
		return nil, err
	}
	if !accepts {
		return k.publishAnswer(ctx, notices[i], wire.Objection)
	} else if err := k.checkUnusedSince(ctx, notices[i]); err != nil {
		return nil, err
	}
	return k.publishAnswer(ctx, notices[i], wire.Acceptance)
}

// publishAnswer returns when an answer counts, or a later one has overtaken it. Of two answers that name the same block only the first
// counts, so the other is sent again.
func (k *Keeper) publishAnswer(ctx context.Context, n statedb.Notice, kind uint8) (*common.Hash, error) {
	answer := wire.Motion{Decision: *n.Content(), Parties: n.Motion.Parties}
	if present := k.manager.LastIdentity().Keys[:1]; !wire.Overlaps(present, answer.Parties) { // see Registry.trusted
		answer = *k.chain.NewMotion(answer.Decision, wire.Union(answer.Parties, present), n.Motion.Flagged(wire.FlagAbsent))
		answer.SetFlag(wire.FlagBefore, n.Motion.Flagged(wire.FlagBefore))
		answer.SetFlag(wire.FlagAfter, n.Motion.Flagged(wire.FlagAfter))
	}
	own, latest := &answer.Decision, func() wire.Decision { return k.registry.AnswerTo(n.Content().Change) }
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

// checkUnusedSince refuses a first answer that would change results which this node has served. A correction may do that, as the
// node would otherwise keep a contract for good that it has used alone. The guard then stops the group.
func (k *Keeper) checkUnusedSince(ctx context.Context, n statedb.Notice) error {
	p, err := k.ProposalOfNotice(ctx, k.manager, n)
	if p == nil {
		return cmp.Or(err, errors.New("the change's proposal has not arrived"))
	}
	for _, contract := range p.Contracts {
		if _, changed, err := k.store.DigestAt(contract, math.MaxUint64); err != nil {
			return err
		} else if n.Answer == 0 && changed > n.At.Block() {
			return fmt.Errorf("this node has run transactions of %v since the change, and an approval would undo them: decline the change; if "+
				"it is rightful after all, correct that answer with `quorumkit private approve %v`", contract, n.Address())
		}
	}
	return nil
}

// A Dispute is a removal that this node has declined, while those who have signed it are still members and parties. Either they cheat,
// or they have gone on without this node. They send it no digests then, so nothing else would show the difference.
type Dispute struct {
	Change common.Address `json:"change"`
	Text   string         `json:"text"`
}

// Disputes returns the present disputes. It has none while the transaction manager fails, which the node reports by itself.
func (c *Changes) Disputes() []Dispute {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	identity, all := c.manager.LastIdentity(), []Dispute{}
	declined, _ := c.readNotices(ctx, func(n statedb.Notice) bool { return n.Answer == wire.Objection })
	for _, change := range declined {
		members := slices.DeleteFunc(slices.Clone(change.Approved), func(party string) bool { return !identity.IsMember(identity.PresentKey(party)) })
		if i := slices.IndexFunc(change.Contracts, func(contract common.Address) bool {
			parties, _ := c.Contract(contract)
			return wire.Overlaps(parties, identity.Keys) && wire.Overlaps(parties, members)
		}); i >= 0 {
			const text = "this node has declined its removal from %v, so its copy may differ from that of %s"
			all = append(all, Dispute{change.Address, fmt.Sprintf(text, change.Contracts[i], c.manager.ListNames(members))})
		}
	}
	return all
}
