package statedb

import (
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
	if isVoid, err := s.conflictsWithEarlier(p, address); isVoid || err != nil {
		s.SetEffect(p, address, Void)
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

// conflictsWithEarlier reports whether a change that fits the present state is void because of an earlier one.
func (s *State) conflictsWithEarlier(p *wire.Proposal, address common.Address) (bool, error) {
	// A handover has the state at the end of its block, so a contract takes one change in a block. A party can keep a signed record
	// back, and so choose its block.
	if p.IsTagged {
		start, before := s.At(s.Block), wire.PartiesHash(p.Before)
		for _, each := range p.Contracts {
			if contract, err := start.Account(each); contract == nil || contract.Parties != before || err != nil {
				return true, err
			}
		}
	}
	if !p.MovesGroup() {
		return false, nil
	}
	// The author of a notice chooses its address, and so could bring back a chain id that has gone to other parties.
	return s.hasBeen(GroupLeftBehind(p, address), p)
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
		return errors.New("the contracts have got another chain id since the proposal: propose the change again, and if " +
			"that fails too, with --new-chain-id"), nil
	}
	return nil, err
}

// apply gives the contracts their new parties. A node that leaves keeps their present state, and sets leftKey to left.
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
			s.changes[string(keyOf(leftKey, address[:]))] = left
		}
	}
	for _, c := range p.Children {
		if p.Names(c.Factory) {
			s.setFlag(keyOfChild(c.Factory, c.ID), true)
		}
	}
	return nil
}
