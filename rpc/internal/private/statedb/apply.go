package statedb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// ApplyOwnCopy applies a change to the contracts that a node with these keys has, or finds that it is void.
func (s *State) ApplyOwnCopy(p *wire.Proposal, address common.Address, own []string) (isApplied bool, _ error) {
	if p.IsImport() {
		exists, err := s.hasAny(p.Contracts)
		if exists {
			s.SetEffect(p, address, Void)
		}
		return false, err
	} else if !wire.Overlaps(own, p.Before) {
		return false, nil
	}
	if refusal, err := s.CanApply(p); refusal != nil || err != nil {
		if !errors.Is(refusal, errNotPrivate) { // a party that has lost a contract cannot tell
			s.SetEffect(p, address, Void)
		}
		return false, err
	}
	var left []byte
	if remains := wire.Overlaps(own, p.After()); !remains && wire.Overlaps(own, p.Absent()) {
		left = address[:]
	} else if !remains {
		left = []byte{1}
	}
	s.SetEffect(p, address, Applied)
	if err := s.apply(p, left); err != nil || !p.MovesGroup() {
		return true, err
	}
	nonces, err := s.Nonces(GroupBefore(p))
	return true, errors.Join(err, s.moveGroup(p, address, own, nonces))
}

// ApplyExtension is applyChange for version 1.
func (t *Takeover) ApplyExtension(ctx context.Context, found *Results) error {
	address := t.Contracts[0]
	contract, err := found.State.Account(address)
	switch {
	case err != nil:
		return err
	case contract == nil && wire.Overlaps(t.Identity.Keys, t.Add):
		awaited, err := t.Run(ctx, found.State)
		found.Missing = append(found.Missing, awaited...)
		return err
	case contract != nil && contract.Extension == t.Address:
		contract.Parties, contract.Extension = found.State.AddGroup(t.After()), common.Address{}
		found.State.SetAccount(address, *contract)
	}
	return nil
}

// CanApply checks a proposal against the contracts. Only their present parties can do that.
func (s *State) CanApply(p *wire.Proposal) (refusal, err error) {
	before := wire.PartiesHash(p.Before)
	for _, address := range p.Contracts {
		contract, err := s.Account(address)
		if err != nil {
			return nil, err
		}
		if contract == nil || contract.IsProposal() {
			return NotPrivate(address), nil
		}
		if contract.Parties != before {
			return fmt.Errorf("the parties of %v have changed since the proposal", address), nil
		}
		for _, d := range p.Leave {
			if d.Successor == "" && slices.Contains(contract.MandatoryParties(), d.Party) {
				return fmt.Errorf("%s is a mandatory party of %v: it can be replaced, but not removed", d.Party, address), nil
			}
		}
	}
	g, err := s.Group(before)
	if err == nil && p.MovesGroup() && g != GroupBefore(p) {
		return errors.New("the contracts have got another chain id since the proposal"), nil
	}
	return nil, err
}

// apply gives the contracts their new parties. A node that leaves keeps their present state, and sets LeftKey to left.
func (s *State) apply(p *wire.Proposal, left []byte) error {
	after := s.AddGroup(p.After())
	for _, address := range p.Contracts {
		contract, err := s.Account(address)
		if err != nil {
			return err
		}
		mandatory := contract.MandatoryParties()
		for _, d := range p.Leave {
			if i := slices.Index(mandatory, d.Party); i >= 0 {
				mandatory[i] = d.Successor
			}
		}
		contract.SetMandatory(mandatory)
		contract.Parties, contract.Extension = after, common.Address{} // an open extension can no longer take effect
		s.SetAccount(address, *contract)
		if left != nil {
			s.Changes[string(wire.Key(wire.LeftKey, address[:]))] = left
		}
	}
	for _, c := range p.Children {
		if p.Names(c.Factory) {
			s.SetFlag(c.ID.Key(c.Factory), true)
		}
	}
	return nil
}

// object undoes a change without tags on the nodes that it removed as absent, and has no effect elsewhere. Those nodes cannot verify
// that they were no members, so without this one dishonest party could take a contract away from all the others.
func (s *State) object(p *wire.Proposal, address common.Address) error {
	for _, a := range p.Contracts {
		left, err := s.Read(wire.Key(wire.LeftKey, a[:]))
		if err != nil {
			return err
		}
		if !bytes.Equal(left, address[:]) {
			continue
		}
		contract, err := s.Account(a)
		if err != nil {
			return err
		}
		mandatory := contract.MandatoryParties()
		for _, d := range p.Leave {
			if i := slices.Index(mandatory, d.Successor); i >= 0 {
				mandatory[i] = d.Party
			}
		}
		contract.SetMandatory(mandatory)
		contract.Parties = s.AddGroup(p.Before)
		s.SetAccount(a, *contract)
		s.SetFlag(wire.Key(wire.LeftKey, a[:]), false)
		s.SetEffect(p, address, Void)
		if p.MovesGroup() {
			s.setGroup(GroupBefore(p))
		}
	}
	return nil
}
