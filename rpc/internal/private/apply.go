package private

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// applyChange changes the parties of contracts, at the end of the block with the last approval of a proposal without a tag.
func (r *blockRun) applyChange(address common.Address) error {
	opened, err := r.state.account(address)
	if err != nil || opened == nil || !opened.isProposal() { // it may have been displaced
		return err
	}
	p, err := r.state.proposal(opened)
	if err != nil {
		return err
	}
	if refusal, err := r.registry.checkUntagged(r.state, p); refusal != nil || err != nil || p.isTagged {
		return err
	}
	identity, err := r.manager.Identity(r.ctx)
	if err != nil {
		return err
	}
	incoming := &takeover{handover: handover{proposal: p, address: address, block: r.block.number()}, manager: r.manager, identity: identity}
	if p.isExtension {
		return incoming.applyExtension(r.ctx, r.results)
	}
	isApplied, err := r.state.applyOwnCopy(p, address, identity.Keys)
	if err != nil || !overlaps(identity.Keys, p.after()) || len(p.joining()) == 0 {
		return err
	}
	// The state that was handed over is final, also for a present party: that party may have lost earlier payloads that
	// the remaining parties never had.
	awaited, err := incoming.run(r.ctx, r.state)
	if !isApplied {
		r.missing = append(r.missing, awaited...)
	}
	return err
}

// applyOwnCopy applies a change to the contracts that a node with these keys has, or finds that it is void.
func (s *privateState) applyOwnCopy(p *proposal, address common.Address, own []string) (isApplied bool, _ error) {
	if p.isImport() {
		exists, err := s.hasAny(p.Contracts)
		if exists {
			s.setEffect(p, address, void)
		}
		return false, err
	} else if !overlaps(own, p.Before) {
		return false, nil
	}
	if refusal, err := s.canApply(p); refusal != nil || err != nil {
		if !errors.Is(refusal, errNotPrivate) { // a party that has lost a contract cannot tell
			s.setEffect(p, address, void)
		}
		return false, err
	}
	var left []byte
	if remains := overlaps(own, p.after()); !remains && overlaps(own, p.absent()) {
		left = address[:]
	} else if !remains {
		left = []byte{1}
	}
	s.setEffect(p, address, applied)
	if err := s.apply(p, left); err != nil || !p.movesGroup() {
		return true, err
	}
	nonces, err := s.nonces(groupBefore(p))
	return true, errors.Join(err, s.moveGroup(p, address, own, nonces))
}

// applyExtension is applyChange for version 1.
func (t *takeover) applyExtension(ctx context.Context, found *results) error {
	address := t.Contracts[0]
	contract, err := found.state.account(address)
	switch {
	case err != nil:
		return err
	case contract == nil && overlaps(t.identity.Keys, t.Add):
		awaited, err := t.run(ctx, found.state)
		found.missing = append(found.missing, awaited...)
		return err
	case contract != nil && contract.Extension == t.address:
		contract.Parties, contract.Extension = found.state.addGroup(t.after()), common.Address{}
		found.state.setAccount(address, *contract)
	}
	return nil
}

// canApply checks a proposal against the contracts. Only their present parties can do that.
func (s *privateState) canApply(p *proposal) (refusal, err error) {
	before := partiesHash(p.Before)
	for _, address := range p.Contracts {
		contract, err := s.account(address)
		if err != nil {
			return nil, err
		}
		if contract == nil || contract.isProposal() {
			return notPrivate(address), nil
		}
		if contract.Parties != before {
			return fmt.Errorf("the parties of %v have changed since the proposal", address), nil
		}
		for _, d := range p.Leave {
			if d.Successor == "" && slices.Contains(contract.mandatory(), d.Party) {
				return fmt.Errorf("%s is a mandatory party of %v: it can be replaced, but not removed", d.Party, address), nil
			}
		}
	}
	g, err := s.group(before)
	if err == nil && p.movesGroup() && g != groupBefore(p) {
		return errors.New("the contracts have got another chain id since the proposal"), nil
	}
	return nil, err
}

// apply gives the contracts their new parties. A node that leaves keeps their present state, and sets leftKey to left.
func (s *privateState) apply(p *proposal, left []byte) error {
	after := s.addGroup(p.after())
	for _, address := range p.Contracts {
		contract, err := s.account(address)
		if err != nil {
			return err
		}
		mandatory := contract.mandatory()
		for _, d := range p.Leave {
			if i := slices.Index(mandatory, d.Party); i >= 0 {
				mandatory[i] = d.Successor
			}
		}
		contract.setMandatory(mandatory)
		contract.Parties, contract.Extension = after, common.Address{} // an open extension can no longer take effect
		s.setAccount(address, *contract)
		if left != nil {
			s.changes[string(key(leftKey, address[:]))] = left
		}
	}
	for _, c := range p.Children {
		if p.names(c.Factory) {
			s.setFlag(c.ID.key(c.Factory), true)
		}
	}
	return nil
}

// object undoes a change without tags on the nodes that it removed as absent, and has no effect elsewhere. Those nodes cannot verify
// that they were no members, so without this one dishonest party could take a contract away from all the others.
func (s *privateState) object(p *proposal, address common.Address) error {
	for _, a := range p.Contracts {
		left, err := s.read(key(leftKey, a[:]))
		if err != nil {
			return err
		}
		if !bytes.Equal(left, address[:]) {
			continue
		}
		contract, err := s.account(a)
		if err != nil {
			return err
		}
		mandatory := contract.mandatory()
		for _, d := range p.Leave {
			if i := slices.Index(mandatory, d.Successor); i >= 0 {
				mandatory[i] = d.Party
			}
		}
		contract.setMandatory(mandatory)
		contract.Parties = s.addGroup(p.Before)
		s.setAccount(a, *contract)
		s.setFlag(key(leftKey, a[:]), false)
		s.setEffect(p, address, void)
		if p.movesGroup() {
			s.setGroup(groupBefore(p))
		}
	}
	return nil
}
