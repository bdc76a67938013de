package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Changes plans and lists changes of parties, and hands contracts over to their new parties. It is safe for concurrent use.
// The votes and their effect are part of execution; see statedb/vote.go and ledger/apply.go.
type Changes struct {
	*backend
	handing chan struct{}                         // wakes handOver
	warned  *lru.Cache[common.Address, []Warning] // by proposal

	failingHandovers sync.Map // texts, by proposal

	stagingPath   string
	stagingSecret []byte
	stagingLock   sync.Mutex
	Staged        *statedb.Store                 // contracts to import; opened on first use
	stagedDigests map[common.Address]common.Hash // see stagedDigest
}

// Plan is a change of parties that is ready to be proposed.
type Plan struct {
	Data     []byte          // of the private transaction without recipient that proposes the change
	Open     *common.Address // of an open proposal for the same change, if any
	Voters   []string
	Warnings []Warning
	Group    *GroupAfter
}

// PlanChange checks a change of parties and prepares its proposal.
func (c *Changes) PlanChange(ctx context.Context, request wire.ChangeRequest) (plan *Plan, err error) {
	defer func() { err = c.manager.ErrorWithNames(err) }()
	identity, err := c.manager.Refresh(ctx, nil) // a party may have left a moment ago
	if err != nil {
		return nil, err
	}
	p, err := c.newProposal(identity, request)
	if err != nil {
		return nil, err
	}
	if err := c.planGroup(ctx, p, request.KeepChainID); err != nil {
		return nil, err
	}
	if err := c.CheckApproval(ctx, identity, p); err != nil {
		return nil, err
	}
	if err := c.CheckVersions(ctx, p); err != nil {
		return nil, err
	}
	plan = &Plan{Data: p.Encode(), Voters: wire.Without(p.Voters(), identity.Former...)}
	open, err := c.openProposals()
	if err != nil {
		return nil, err
	}
	for _, address := range slices.SortedFunc(maps.Keys(open), common.Address.Cmp) {
		if o := open[address]; slices.Equal(o.Contracts, p.Contracts) && slices.Equal(o.Add, p.Add) && slices.Equal(o.Leave, p.Leave) &&
			slices.Equal(o.Imports, p.Imports) && (request.KeepChainID == nil || o.Group == p.Group) {
			plan.Open, p = &address, o
			break
		}
	}
	if plan.Group, err = c.groupAfter(p); err != nil {
		return nil, err
	}
	plan.Warnings, err = c.warnings(ctx, p)
	return plan, err
}

func (c *Changes) newProposal(identity *tm.Identity, request wire.ChangeRequest) (*wire.Proposal, error) {
	p := &wire.Proposal{
		Contracts: slices.Compact(slices.SortedFunc(slices.Values(request.Contracts), common.Address.Cmp)),
		Add:       wire.Union(request.Add),
	}
	if len(p.Contracts) == 0 {
		return nil, errors.New("a party change needs at least one contract")
	}
	if request.Import {
		if len(request.Add)+len(request.Remove)+len(request.Replace) > 0 {
			return nil, errors.New("an import has the parties that were staged")
		}
		return c.NewImport(p.Contracts)
	}
	for i, contract := range p.Contracts {
		parties, err := c.WritableParties(contract)
		if err != nil {
			return nil, err
		}
		if i > 0 && !slices.Equal(parties, p.Before) {
			return nil, errOtherParties(p.Contracts[0], p.Before, contract, parties)
		}
		p.Before = parties
	}
	for _, party := range wire.Union(request.Remove, slices.Collect(maps.Keys(request.Replace))) {
		if !slices.Contains(p.Before, party) {
			return nil, fmt.Errorf("%s is not a party of %v", party, p.Contracts[0])
		}
		if _, replaced := request.Replace[party]; replaced && slices.Contains(request.Remove, party) {
			return nil, fmt.Errorf("%s cannot be both removed and replaced", party)
		}
		p.Leave = append(p.Leave, wire.Departure{Party: party, Successor: request.Replace[party]})
		p.Leave[len(p.Leave)-1].Absent = !identity.IsMember(party) && !p.Renews(identity, party)
	}
	for _, party := range p.Joining() {
		if slices.Contains(p.Before, party) {
			return nil, fmt.Errorf("%s is a party of %v already", party, p.Contracts[0])
		}
	}
	state, done := c.LatestState()
	defer done()
	for _, factory := range p.Contracts {
		children, err := state.UnrecordedChildren(factory, p.Names)
		if err != nil {
			return nil, err
		}
		p.Children = append(p.Children, children...)
	}
	return p, p.Validate()
}

func errOtherParties(a common.Address, ofA []string, b common.Address, ofB []string) error {
	return fmt.Errorf("%v is private to %s, and %v to %s: change them in separate steps", a, tm.JoinWithAnd(ofA), b, tm.JoinWithAnd(ofB))
}

func (c *Changes) CheckVersions(ctx context.Context, p *wire.Proposal) error {
	version, err := c.manager.CommonVersion(ctx, p.Voters(), p.Version())
	if err == nil && version < p.Version() {
		err = wire.ErrOutdated(c.manager, "this change of parties", p.Voters(), p.Version())
	}
	return err
}

// CheckApproval refuses to let this node propose or approve a change that is impossible or that takes a member's say away.
// Membership is local knowledge, so no rule of execution can depend on it: each voter checks it before it approves.
func (c *Changes) CheckApproval(ctx context.Context, identity *tm.Identity, p *wire.Proposal) error {
	if members := wire.Without(p.Absent(), identity.Departed(p.Absent())...); len(members) > 0 {
		return fmt.Errorf("the proposal removes %s without its approval, but it is a member of the network", members[0])
	}
	for _, party := range identity.Departed(p.Voters()) {
		// A replaced key proposes its own succession. That proves nothing, as it may be stolen: the other parties decide.
		if party == p.Proposer && p.SuccessorOf(party) != "" || p.Proposer == "" && p.Renews(identity, party) {
			continue
		}
		if slices.Contains(p.Before, party) {
			return fmt.Errorf("%s cannot approve: remove or replace it in the same change", party)
		}
		return fmt.Errorf("%s is not a member of the network", party)
	}
	if err := CheckNewParties(identity, p.Joining()); err != nil {
		return err
	}
	for _, parties := range [][]string{p.Before, p.After(), p.Parties()} {
		if p.IsTagged || !c.registry.Standing(wire.PartiesHash(parties)).WasOpened() {
			continue
		} else if len(identity.Outdated(p.Voters(), wire.Version4)) == 0 {
			return statedb.ErrFinalGroup
		}
		return wire.ErrOutdated(c.manager, "a change that concerns the final group of "+c.manager.ListNames(parties), p.Voters(), wire.Version4)
	}
	if err := c.checkMove(identity, p); err != nil {
		return err
	}
	if p.IsImport() {
		return c.checkImport(ctx, identity, p)
	}
	if !wire.Overlaps(identity.Keys, p.Before) {
		return c.checkJoining(ctx, identity, p)
	}
	state, done := c.LatestState()
	defer done()
	if refusal, err := state.CanApply(p); refusal != nil || err != nil {
		return errors.Join(refusal, err)
	}
	if len(p.Leave) > 0 { // the way out for a contract that is stopped for good
		return nil
	}
	return c.agreement.Check(ctx, ledger.Scope{Addresses: p.Contracts})
}

// checkJoining refuses to let a handover replace a private contract whose parties were not all asked, or anything public.
func (c *Changes) checkJoining(ctx context.Context, identity *tm.Identity, p *wire.Proposal) error {
	if err := c.agreement.CheckUnused(ctx, p.Contracts); err != nil {
		return err
	}
	for _, contract := range p.Contracts {
		if parties, err := c.WritableParties(contract); err == nil {
			if p.IsTagged {
				if err := c.CheckNotTaken(p, contract); err != nil {
					return err
				}
			} else if unasked := wire.Without(parties, p.Parties()...); len(identity.Departed(unasked)) < len(unasked) {
				return fmt.Errorf("this node has %v already, with %s", contract, tm.JoinWithAnd(unasked))
			}
		}
	}
	refusal, err := c.chain.CheckNotPublic(ctx, p.Contracts, rpc.BlockNumberOrHashWithNumber(rpc.LatestBlockNumber))
	return cmp.Or(refusal, err)
}

// UpgradeExtension returns the proposal for an extension, in version 2 or later if all parties run it.
func (c *Changes) UpgradeExtension(ctx context.Context, identity *tm.Identity, extension *wire.Proposal) (*wire.Proposal, error) {
	p, err := c.newProposal(identity, wire.ChangeRequest{Contracts: extension.Contracts, Add: extension.Add})
	if err != nil {
		return nil, err
	}
	p.Recipient = extension.Recipient
	contract := p.Contracts[0]
	open, err := c.openProposals()
	if err != nil {
		return nil, err
	}
	for address, other := range open {
		if other.Names(contract) && slices.Equal(other.Before, p.Before) && len(identity.Departed(other.Voters())) == 0 {
			return nil, statedb.ErrUnderWay(address)
		}
	}
	if version, err := c.manager.CommonVersion(ctx, p.Voters(), wire.Version2); err != nil {
		return nil, err
	} else if version == wire.Version2 {
		return p, c.planGroup(ctx, p, nil)
	}
	state, done := c.LatestState()
	defer done()
	hasChildren, err := state.HasChildren(contract)
	if err == nil && (hasChildren || len(c.Mandatory(contract)) > 0) {
		err = wire.ErrOutdated(c.manager, fmt.Sprintf("the state of %v", contract), p.Voters(), wire.Version2)
	}
	p.IsExtension = true
	return p, err
}

// CheckNewParties refuses parties that cannot get a contract, or must not.
func CheckNewParties(identity *tm.Identity, parties []string) error {
	for _, party := range parties {
		switch member := identity.Member(party); {
		case member.IsPublic:
			return fmt.Errorf("%s is a public node, where everybody could read the contract: leave it out", party)
		case !member.IsMember && member.Name != "":
			return fmt.Errorf("party %s is no longer a member of the network", party)
		case !member.IsMember:
			return fmt.Errorf("no transaction manager of this network has %s", party)
		}
	}
	return nil
}
