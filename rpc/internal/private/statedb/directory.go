package statedb

import (
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// Directory lists the node's private accounts as they are at the head.
type Directory struct {
	Contracts  map[common.Address][]string       // parties of all contracts and party changes
	Extensions map[common.Address]*wire.Proposal // accounts that are party changes, not contracts
	Left       map[common.Address]bool           // contracts that this node was removed from
	Groups     map[common.Hash][]string          // sets of parties, by their hash
	Sizes      map[common.Hash]int               // their contracts, without proposals and those that this node has left
	Undone     map[common.Address][]string       // parties of the contracts that no longer exist, whose digests must be withdrawn
}

// Directory reads the directory from the store.
func (s *Store) Directory() (Directory, error) {
	d := Directory{
		Contracts: map[common.Address][]string{}, Extensions: map[common.Address]*wire.Proposal{},
		Left: map[common.Address]bool{}, Groups: map[common.Hash][]string{}, Sizes: map[common.Hash]int{},
		Undone: map[common.Address][]string{},
	}
	latest := s.StateAt(^uint64(0))
	err := eachAt(s.db, keyOf(accountKey), latest.Block, func(key, _ []byte) error {
		address, _ := contractOf(key)
		return d.Update(latest, address)
	})
	return d, err
}

// Update copies the entry of an account from the state, or deletes it if the account's creation was undone.
func (d *Directory) Update(state *State, address common.Address) error {
	found, err := state.Account(address)
	if err != nil {
		return err
	}
	if before := d.Contracts[address]; before != nil && d.Extensions[address] == nil && !d.Left[address] {
		d.Sizes[wire.PartiesHash(before)]--
		d.Undone[address] = before
	}
	delete(d.Contracts, address)
	delete(d.Extensions, address)
	delete(d.Left, address)
	if found == nil {
		return nil
	}
	delete(d.Undone, address)
	parties := d.Groups[found.Parties]
	if parties == nil {
		if parties, err = state.Parties(found.Parties); err != nil {
			return err
		}
		d.Groups[found.Parties] = parties
	}
	d.Contracts[address] = parties
	if found.IsProposal() {
		d.Extensions[address], err = state.Proposal(found)
		return err
	}
	left, err := state.HasLeft(address)
	if left {
		d.Left[address] = true
	} else {
		d.Sizes[found.Parties]++
	}
	return err
}
