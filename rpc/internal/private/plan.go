package private

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// Changes plans and lists changes of parties, and hands contracts over to their new parties. It is safe for concurrent use.
// The votes and their effect are part of execution; see vote.go and apply.go.
type Changes struct {
	*ledger
	chain     *chain
	manager   *tm.Client
	agreement *agreement
	rerun     func(block uint64)                    // makes the executor run a block again
	handing   chan struct{}                         // wakes handOver
	warned    *lru.Cache[common.Address, []Warning] // by proposal
	noticed   *lru.Cache[common.Hash, *proposal]    // by the transaction of a notice

	failingHandovers sync.Map // texts, by proposal

	stagingPath   string
	stagingSecret []byte
	stagingLock   sync.Mutex
	staged        *store                         // contracts to import; opened on first use
	stagedDigests map[common.Address]common.Hash // see stagedDigest
}

// ChangeRequest describes a change of parties for contracts that have the same parties.
type ChangeRequest struct {
	Contracts []common.Address  `json:"contracts"`
	Add       []string          `json:"add"`
	Remove    []string          `json:"remove"`
	Replace   map[string]string `json:"replace"` // successors by the key of the party that leaves
	Import    bool              `json:"import"`  // the contracts are staged, with their parties; see StageImport

	// KeepChainID says whether the contracts take their group along. If it is nil, planGroup decides.
	KeepChainID *bool `json:"keepChainId,omitempty"`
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
func (c *Changes) PlanChange(ctx context.Context, request ChangeRequest) (plan *Plan, err error) {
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
	if err := c.checkApproval(ctx, identity, p); err != nil {
		return nil, err
	}
	if err := c.checkVersions(ctx, p); err != nil {
		return nil, err
	}
	plan = &Plan{Data: p.encode(), Voters: without(p.voters(), identity.Former...)}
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

func (c *Changes) newProposal(identity *tm.Identity, request ChangeRequest) (*proposal, error) {
	p := &proposal{
		Contracts: slices.Compact(slices.SortedFunc(slices.Values(request.Contracts), common.Address.Cmp)),
		Add:       union(request.Add),
	}
	if len(p.Contracts) == 0 {
		return nil, errors.New("a party change needs at least one contract")
	}
	if request.Import {
		if len(request.Add)+len(request.Remove)+len(request.Replace) > 0 {
			return nil, errors.New("an import has the parties that were staged")
		}
		return c.newImport(p.Contracts)
	}
	for i, contract := range p.Contracts {
		parties, err := c.writableParties(contract)
		if err != nil {
			return nil, err
		}
		if i > 0 && !slices.Equal(parties, p.Before) {
			return nil, errOtherParties(p.Contracts[0], p.Before, contract, parties)
		}
		p.Before = parties
	}
	for _, party := range union(request.Remove, slices.Collect(maps.Keys(request.Replace))) {
		if !slices.Contains(p.Before, party) {
			return nil, fmt.Errorf("%s is not a party of %v", party, p.Contracts[0])
		}
		if _, replaced := request.Replace[party]; replaced && slices.Contains(request.Remove, party) {
			return nil, fmt.Errorf("%s cannot be both removed and replaced", party)
		}
		p.Leave = append(p.Leave, departure{Party: party, Successor: request.Replace[party]})
		p.Leave[len(p.Leave)-1].Absent = !identity.IsMember(party) && !p.renews(identity, party)
	}
	for _, party := range p.joining() {
		if slices.Contains(p.Before, party) {
			return nil, fmt.Errorf("%s is a party of %v already", party, p.Contracts[0])
		}
	}
	state, done := c.latestState()
	defer done()
	for _, factory := range p.Contracts {
		children, err := state.unrecordedChildren(factory, p.names)
		if err != nil {
			return nil, err
		}
		p.Children = append(p.Children, children...)
	}
	return p, p.validate()
}

func errOtherParties(a common.Address, ofA []string, b common.Address, ofB []string) error {
	return fmt.Errorf("%v is private to %s, and %v to %s: change them in separate steps", a, tm.JoinWithAnd(ofA), b, tm.JoinWithAnd(ofB))
}

func (c *Changes) checkVersions(ctx context.Context, p *proposal) error {
	version, err := c.manager.CommonVersion(ctx, p.voters(), p.version())
	if err == nil && version < p.version() {
		err = errOutdated(c.manager, "this change of parties", p.voters(), p.version())
	}
	return err
}

// checkApproval refuses to let this node propose or approve a change that is impossible or that takes a member's say away.
// Membership is local knowledge, so no rule of execution can depend on it: each voter checks it before it approves.
func (c *Changes) checkApproval(ctx context.Context, identity *tm.Identity, p *proposal) error {
	if members := without(p.absent(), identity.Departed(p.absent())...); len(members) > 0 {
		return fmt.Errorf("the proposal removes %s without its approval, but it is a member of the network", members[0])
	}
	for _, party := range identity.Departed(p.voters()) {
		// A replaced key proposes its own succession. That proves nothing, as it may be stolen: the other parties decide.
		if party == p.Proposer && p.successorOf(party) != "" || p.Proposer == "" && p.renews(identity, party) {
			continue
		}
		if slices.Contains(p.Before, party) {
			return fmt.Errorf("%s cannot approve: remove or replace it in the same change", party)
		}
		return fmt.Errorf("%s is not a member of the network", party)
	}
	if err := checkNewParties(identity, p.joining()); err != nil {
		return err
	}
	for _, parties := range [][]string{p.Before, p.after(), p.parties()} {
		if p.isTagged || !c.registry.standing(partiesHash(parties)).wasOpened() {
			continue
		} else if len(identity.Outdated(p.voters(), version4)) == 0 {
			return errFinalGroup
		}
		return errOutdated(c.manager, "a change that concerns the final group of "+c.manager.ListNames(parties), p.voters(), version4)
	}
	if err := c.checkMove(identity, p); err != nil {
		return err
	}
	if p.isImport() {
		return c.checkImport(ctx, identity, p)
	}
	if !overlaps(identity.Keys, p.Before) {
		return c.checkJoining(ctx, identity, p)
	}
	state, done := c.latestState()
	defer done()
	if refusal, err := state.canApply(p); refusal != nil || err != nil {
		return errors.Join(refusal, err)
	}
	if len(p.Leave) > 0 { // the way out for a contract that is stopped for good
		return nil
	}
	return c.agreement.check(ctx, Scope{Addresses: p.Contracts})
}

const codesPerBatch = 100

// checkJoining refuses to let a handover replace a public contract, or a private one whose parties were not all asked.
func (c *Changes) checkJoining(ctx context.Context, identity *tm.Identity, p *proposal) error {
	for _, contract := range p.Contracts {
		if parties, err := c.writableParties(contract); err == nil {
			if p.isTagged {
				if err := c.checkNotTaken(identity, p, contract); err != nil {
					return err
				}
			} else if unasked := without(parties, p.parties()...); len(identity.Departed(unasked)) < len(unasked) {
				return fmt.Errorf("this node has %v already, with %s", contract, tm.JoinWithAnd(unasked))
			}
		}
	}
	for contracts := range slices.Chunk(p.Contracts, codesPerBatch) {
		codes, batch := make([]hexutil.Bytes, len(contracts)), make([]rpc.BatchElem, len(contracts))
		for i, contract := range contracts {
			batch[i] = rpc.BatchElem{Method: "eth_getCode", Args: []any{contract, "latest"}, Result: &codes[i]}
		}
		if err := callAll(ctx, c.chain.geth, batch); err != nil {
			return err
		}
		if i := slices.IndexFunc(codes, func(code hexutil.Bytes) bool { return len(code) > 0 }); i >= 0 {
			return fmt.Errorf("%v is a public contract", contracts[i])
		}
	}
	return nil
}

// checkNotTaken refuses to take over a contract that this node has in another group, unless that group has lost a party. A node
// that was removed from it unasked has to accept that first.
func (l *ledger) checkNotTaken(identity *tm.Identity, p *proposal, contract common.Address) error {
	parties, err := l.writableParties(contract)
	if err != nil || overlaps(identity.Keys, p.Before) {
		return nil
	}
	if unasked := without(parties, p.parties()...); len(identity.Departed(unasked)) < len(unasked) || len(identity.Departed(parties)) == 0 {
		return fmt.Errorf("this node has %v already, with %s; if they have removed this node from it, approve that change first",
			contract, tm.JoinWithAnd(parties))
	}
	return nil
}

// upgradeExtension returns the proposal for an extension, in version 2 or later if all parties run it.
func (c *Changes) upgradeExtension(ctx context.Context, identity *tm.Identity, extension *proposal) (*proposal, error) {
	p, err := c.newProposal(identity, ChangeRequest{Contracts: extension.Contracts, Add: extension.Add})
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
		if other.names(contract) && len(identity.Departed(other.voters())) == 0 {
			return nil, errUnderWay(address)
		}
	}
	if version, err := c.manager.CommonVersion(ctx, p.voters(), version2); err != nil {
		return nil, err
	} else if version == version2 {
		return p, c.planGroup(ctx, p, nil)
	}
	state, done := c.latestState()
	defer done()
	needsVersion2 := len(c.Mandatory(contract)) > 0
	err = eachAt(state.from, key(childKey, contract[:]), state.block, func(_, _ []byte) error {
		needsVersion2 = true
		return nil
	})
	if err == nil && needsVersion2 {
		err = errOutdated(c.manager, fmt.Sprintf("the state of %v", contract), p.voters(), version2)
	}
	p.isExtension = true
	return p, err
}
