package statedb

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

func childIDOf(child common.Address) wire.ChildID {
	return wire.ChildID(crypto.Keccak256(child[:])[:20])
}

// UnrecordedChildren finds the contracts that a factory created under version 1, which did not record them. It counts each
// contract that was created by a contract, with the factory's parties, in a block that changed the factory's account.
// It skips the contracts that stay with the factory, the factory included.
func (s *State) UnrecordedChildren(factory common.Address, stays func(common.Address) bool) (children []wire.Child, err error) {
	if contract, err := s.Account(factory); err != nil || contract == nil || contract.Nonce <= 1 {
		return nil, err
	}
	err = eachKey(s.from, keyOf(accountKey, factory[:]), nil, func(versioned, value []byte) (bool, error) {
		_, block := versionOf(versioned)
		var then Account
		ran, err := s.ResultsOf(block)
		if err := errors.Join(err, rlp.DecodeBytes(value, &then)); err != nil {
			return false, err
		}
		before, after := s.At(block-1), s.At(block)
		for _, address := range ran.accountsWithoutCreator() {
			if stays(address) {
				continue
			}
			old, oldErr := before.Account(address)
			made, madeErr := after.Account(address)
			recorded, recordErr := s.IsChild(factory, address)
			if err := errors.Join(oldErr, madeErr, recordErr); err != nil {
				return false, err
			}
			if old == nil && made.Parties == then.Parties && !recorded {
				children = append(children, wire.Child{Factory: factory, ID: childIDOf(address)})
			}
		}
		return true, nil
	})
	return children, err
}

// accountsWithoutCreator returns the accounts that the block changed, except those with a known creator in that block.
func (r *StoredBlock) accountsWithoutCreator() (accounts []common.Address) {
	known := map[wire.ChildID]bool{}
	for _, receipt := range r.Receipts {
		if receipt.Contract != nil {
			known[childIDOf(*receipt.Contract)] = true
		}
	}
	for _, changed := range r.Changed {
		if _, id := contractOf(changed); changed[0] == childKey {
			known[wire.ChildID(id)] = true
		}
	}
	for _, changed := range r.Changed {
		if address, _ := contractOf(changed); changed[0] == accountKey && !known[childIDOf(address)] {
			accounts = append(accounts, address)
		}
	}
	return accounts
}

// MayBeOldChild reports whether a factory may have created a contract before its group's cutoff, when version 1 recorded no
// children. The two then had the same parties at first. A forged handover can arrange that too, which finality-limits.md states as a limit.
func (s *State) MayBeOldChild(a, factory common.Address, cutoff uint64) (bool, error) {
	first, err := s.FirstBlockOf(a)
	if err != nil || first > cutoff {
		return false, err
	}
	then := s.At(first)
	child, childErr := then.Account(a)
	parent, parentErr := then.Account(factory)
	return child != nil && parent != nil && child.Parties == parent.Parties, errors.Join(childErr, parentErr)
}
