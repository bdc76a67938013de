package private

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

// ChangeRequest describes a change of parties for contracts that have the same parties.
type ChangeRequest struct {
	Contracts []common.Address  `json:"contracts"`
	Add       []string          `json:"add"`
	Remove    []string          `json:"remove"`
	Replace   map[string]string `json:"replace"` // successors by the key of the party that leaves
	Import    bool              `json:"import"`  // the contracts are staged, with their parties; see StageImport
}

// Plan is a change of parties that is ready to be proposed.
type Plan struct {
	Data     []byte          // of the private transaction without recipient that proposes the change
	Open     *common.Address // of an open proposal for the same change, if any
	Voters   []string
	Warnings []Warning
}

// PlanChange checks a change of parties and prepares its proposal.
func (x *Executor) PlanChange(ctx context.Context, request ChangeRequest) (plan *Plan, err error) {
	defer func() { err = x.withNames(err) }()
	identity, err := x.manager.refresh(ctx, nil) // a party may have left a moment ago
	if err != nil {
		return nil, err
	}
	p, err := x.newProposal(identity, request)
	if err != nil {
		return nil, err
	}
	if err := x.checkApproval(ctx, identity, p); err != nil {
		return nil, err
	}
	if err := x.checkVersions(ctx, p); err != nil {
		return nil, err
	}
	plan = &Plan{Data: p.encode(), Voters: p.voters()}
	open, err := x.openProposals()
	if err != nil {
		return nil, err
	}
	for _, address := range slices.SortedFunc(maps.Keys(open), common.Address.Cmp) {
		if o := open[address]; slices.Equal(o.Contracts, p.Contracts) && slices.Equal(o.Add, p.Add) && slices.Equal(o.Leave, p.Leave) &&
			slices.Equal(o.Imports, p.Imports) {
			plan.Open = &address
			break
		}
	}
	plan.Warnings, err = x.warnings(ctx, p)
	return plan, err
}

func (x *Executor) newProposal(identity *identity, request ChangeRequest) (*proposal, error) {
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
		return x.newImport(p.Contracts)
	}
	for i, contract := range p.Contracts {
		parties, err := x.writableParties(contract)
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
		p.Leave = append(p.Leave, departure{party, request.Replace[party], !identity.isMember(party)})
	}
	for _, party := range p.joining() {
		if slices.Contains(p.Before, party) {
			return nil, fmt.Errorf("%s is a party of %v already", party, p.Contracts[0])
		}
	}
	state, done := x.latestState()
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
	return fmt.Errorf("%v is private to %s, and %v to %s: change them in separate steps", a, joinWithAnd(ofA), b, joinWithAnd(ofB))
}

func (x *Executor) checkVersions(ctx context.Context, p *proposal) error {
	version, err := x.manager.commonVersion(ctx, p.voters())
	if err == nil && version < version2 {
		err = x.errOutdated("this change of parties", p.voters())
	}
	return err
}

// checkApproval refuses to let this node propose or approve a change that is impossible or that takes a member's say away.
// Membership is local knowledge, so no rule of execution can depend on it: each voter checks it before it approves.
func (x *Executor) checkApproval(ctx context.Context, identity *identity, p *proposal) error {
	if members := without(p.absent(), identity.departed(p.absent())...); len(members) > 0 {
		return fmt.Errorf("the proposal removes %s without its approval, but it is a member of the network", members[0])
	}
	for _, party := range identity.departed(p.voters()) {
		if slices.Contains(p.Before, party) {
			return fmt.Errorf("%s cannot approve: remove or replace it in the same change", party)
		}
		return fmt.Errorf("%s is not a member of the network", party)
	}
	if p.isImport() {
		return x.checkImport(ctx, identity, p)
	}
	if !overlaps(identity.Keys, p.Before) {
		return x.checkJoining(ctx, identity, p)
	}
	state, done := x.latestState()
	defer done()
	if refusal, err := state.canApply(p); refusal != nil || err != nil {
		return errors.Join(refusal, err)
	}
	if len(p.Leave) > 0 { // the way out for a contract that is stopped for good
		return nil
	}
	return x.check(p.Contracts...)
}

// checkJoining refuses to let a handover replace a public contract, or a private one whose parties were not all asked.
func (x *Executor) checkJoining(ctx context.Context, identity *identity, p *proposal) error {
	for _, contract := range p.Contracts {
		if parties, err := x.writableParties(contract); err == nil {
			if unasked := without(parties, p.parties()...); len(identity.departed(unasked)) < len(unasked) {
				return fmt.Errorf("this node has %v already, with %s", contract, joinWithAnd(unasked))
			}
		}
		var code hexutil.Bytes
		if err := x.geth.CallContext(ctx, &code, "eth_getCode", contract, "latest"); err != nil {
			return err
		}
		if len(code) > 0 {
			return fmt.Errorf("%v is a public contract", contract)
		}
	}
	return nil
}

// completeProposal is complete for a transaction that proposes a change.
func (x *Executor) completeProposal(ctx context.Context, d *draft, p *proposal, from string) (err error) {
	if d.identity, err = x.manager.refresh(ctx, nil); err != nil {
		return err
	}
	if p.isExtension {
		if d.Signed != nil || d.isStored { // the data is fixed, so the node cannot complete the request
			return errors.New("a signed transaction cannot ask for an extension: use quorumExtension_extendContract")
		}
		if p, err = x.upgradeExtension(ctx, d.identity, p); err != nil {
			return err
		}
		d.Data = p.encode()
	} else if err := p.validate(); err != nil {
		return err
	} else if err := x.checkVersions(ctx, p); err != nil {
		return err
	}
	if err := x.checkApproval(ctx, d.identity, p); err != nil {
		return err
	}
	return x.completeChange(d, p, from)
}

// upgradeExtension returns the proposal for an extension, in version 2 if all parties run it.
func (x *Executor) upgradeExtension(ctx context.Context, identity *identity, extension *proposal) (*proposal, error) {
	p, err := x.newProposal(identity, ChangeRequest{Contracts: extension.Contracts, Add: extension.Add})
	if err != nil {
		return nil, err
	}
	p.Recipient = extension.Recipient
	contract := p.Contracts[0]
	open, err := x.openProposals()
	if err != nil {
		return nil, err
	}
	for address, other := range open {
		if other.names(contract) && len(identity.departed(other.voters())) == 0 {
			return nil, errUnderWay(address)
		}
	}
	if version, err := x.manager.commonVersion(ctx, p.voters()); err != nil || version >= version2 {
		return p, err
	}
	state, done := x.latestState()
	defer done()
	needsVersion2 := len(x.Mandatory(contract)) > 0
	err = eachAt(state.from, key(childKey, contract[:]), state.block, func(_, _ []byte) error {
		needsVersion2 = true
		return nil
	})
	if err == nil && needsVersion2 {
		err = x.errOutdated(fmt.Sprintf("the state of %v", contract), p.voters())
	}
	p.isExtension = true
	return p, err
}

// completeVote is complete for a transaction to a proposal. It reaches all the proposal's parties, whichever were named.
func (x *Executor) completeVote(ctx context.Context, d *draft, p *proposal, from string) (err error) {
	if d.identity, err = x.manager.refresh(ctx, nil); err != nil {
		return err
	}
	if err := x.completeChange(d, p, from); err != nil {
		return err
	}
	if approves, _ := decodeVote(d.Data); approves {
		return x.checkApproval(ctx, d.identity, p)
	}
	return nil
}

// completeChange addresses a proposal or a vote, and refuses it if it would do nothing.
func (x *Executor) completeChange(d *draft, p *proposal, from string) (err error) {
	d.Parties, d.Version = p.parties(), version2
	if d.sender, err = d.identity.sender(from, d.Parties); err != nil {
		return err
	}
	d.recipients = without(d.Parties, d.sender)
	if p.isExtension {
		if d.Version, d.GroupChain = version1, false; d.Signed != nil {
			return errors.New("this extension takes no votes that are signed for the private URL")
		}
	} else {
		d.recipients = without(d.recipients, d.identity.departed(d.recipients)...)
	}
	trial := privateTransaction{sender: d.sender}
	if trial.Transaction, err = x.asExecuted(d.Transaction); err != nil {
		return err
	}
	state, done := x.latestState()
	defer done()
	receipt := trial.receipt()
	if _, err := newResults(state).runChange(&trial, receipt); err != nil || receipt.Reason == "" {
		return err
	}
	return errors.New(receipt.Reason)
}
