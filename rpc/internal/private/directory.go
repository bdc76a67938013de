package private

import (
	"github.com/ethereum/go-ethereum/common"
)

// directory lists the node's private accounts as they are at the head.
type directory struct {
	contracts  map[common.Address][]string  // parties of all contracts and party changes
	extensions map[common.Address]*proposal // accounts that are party changes, not contracts
	left       map[common.Address]bool      // contracts that this node was removed from
	groups     map[common.Hash][]string     // sets of parties, by their hash
	sizes      map[common.Hash]int          // their contracts, without proposals and those that this node has left
	undone     map[common.Address][]string  // parties of the contracts that no longer exist, whose digests must be withdrawn
}

// directory reads the directory from the store.
func (s *store) directory() (directory, error) {
	d := directory{
		contracts: map[common.Address][]string{}, extensions: map[common.Address]*proposal{},
		left: map[common.Address]bool{}, groups: map[common.Hash][]string{}, sizes: map[common.Hash]int{},
		undone: map[common.Address][]string{},
	}
	latest := newState(s.db, ^uint64(0))
	err := eachAt(s.db, key(accountKey), latest.block, func(key, _ []byte) error {
		address, _ := contractOf(key)
		return d.update(latest, address)
	})
	return d, err
}

// update copies the entry of an account from the state, or deletes it if the account's creation was undone.
func (d *directory) update(state *privateState, address common.Address) error {
	found, err := state.account(address)
	if err != nil {
		return err
	}
	if before := d.contracts[address]; before != nil && d.extensions[address] == nil && !d.left[address] {
		d.sizes[partiesHash(before)]--
		d.undone[address] = before
	}
	delete(d.contracts, address)
	delete(d.extensions, address)
	delete(d.left, address)
	if found == nil {
		return nil
	}
	delete(d.undone, address)
	parties := d.groups[found.Parties]
	if parties == nil {
		if parties, err = state.parties(found.Parties); err != nil {
			return err
		}
		d.groups[found.Parties] = parties
	}
	d.contracts[address] = parties
	if found.isProposal() {
		d.extensions[address], err = state.proposal(found)
		return err
	}
	left, err := state.has(key(leftKey, address[:]))
	if left {
		d.left[address] = true
	} else {
		d.sizes[found.Parties]++
	}
	return err
}
