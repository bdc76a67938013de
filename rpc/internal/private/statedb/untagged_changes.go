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

// This file has the rules that only the changes of parties of versions 1 to 3 have.

// lockForExtension applies version 1's rule that a contract has one open extension at a time. The new party cannot check
// this, so it may know an extension that the other parties have refused.
func (r *Results) lockForExtension(t *Placed, p *wire.Proposal, address common.Address) (refusal, err error) {
	if len(p.Before) == len(t.Parties) || !slices.Contains(p.Before, t.Sender) {
		return errors.New("a party of the contract has to ask, for a new party"), nil
	}
	contract, err := r.State.Account(p.Contracts[0])
	if err != nil || contract == nil {
		return nil, err
	}
	if contract.IsProposal() || contract.Parties != wire.PartiesHash(p.Before) {
		return errors.New("these are not the contract's parties"), nil
	}
	if contract.Extension != (common.Address{}) {
		return ErrUnderWay(contract.Extension), nil
	}
	contract.Extension = address
	r.State.SetAccount(p.Contracts[0], *contract)
	return nil, nil
}

func ErrUnderWay(extension common.Address) error {
	return fmt.Errorf("another extension of the contract is under way, %v: wait until all parties have voted, or cancel it", extension)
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

// object undoes a change without tags on the nodes that it removed as absent, and has no effect elsewhere. Those nodes cannot verify
// that they were no members, so without this one dishonest party could take a contract away from all the others.
func (s *State) object(p *wire.Proposal, address common.Address) error {
	for _, a := range p.Contracts {
		left, err := s.read(keyOf(leftKey, a[:]))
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
		s.setFlag(keyOf(leftKey, a[:]), false)
		s.SetEffect(p, address, Void)
		if p.MovesGroup() {
			s.setGroup(GroupBefore(p))
		}
	}
	return nil
}
