package private

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// childID stands for a child in its factory's state. It is a hash so that a new party of the factory does not learn the
// addresses of earlier children. Its length differs from a slot's, which keeps the two apart in the digest.
type childID [20]byte

func childIDOf(child common.Address) childID { return childID(crypto.Keccak256(child[:])[:20]) }

func (id childID) key(factory common.Address) []byte { return key(childKey, factory[:], id[:]) }

// unrecordedChildren finds the contracts that a factory created under version 1, which did not record them. It counts each
// contract that was created by a contract, with the factory's parties, in a block that changed the factory's account.
// It skips the contracts that stay with the factory, the factory included.
func (s *privateState) unrecordedChildren(factory common.Address, stays func(common.Address) bool) (children []child, err error) {
	if contract, err := s.account(factory); err != nil || contract == nil || contract.Nonce <= 1 {
		return nil, err
	}
	err = each(s.from, key(accountKey, factory[:]), nil, func(versioned, value []byte) (bool, error) {
		_, block := versionOf(versioned)
		var then account
		var ran record
		_, err := load(s.from, key(blockKey, number(block)), &ran)
		if err := errors.Join(err, rlp.DecodeBytes(value, &then)); err != nil {
			return false, err
		}
		before, after := newState(s.from, block-1), newState(s.from, block)
		for _, address := range ran.accountsWithoutCreator() {
			if stays(address) {
				continue
			}
			old, oldErr := before.account(address)
			made, madeErr := after.account(address)
			recorded, recordErr := s.has(childIDOf(address).key(factory))
			if err := errors.Join(oldErr, madeErr, recordErr); err != nil {
				return false, err
			}
			if old == nil && made.Parties == then.Parties && !recorded {
				children = append(children, child{factory, childIDOf(address)})
			}
		}
		return true, nil
	})
	return children, err
}

// accountsWithoutCreator returns the accounts that the block changed, except those with a known creator in that block.
func (r *record) accountsWithoutCreator() (accounts []common.Address) {
	known := map[childID]bool{}
	for _, receipt := range r.Receipts {
		if receipt.Contract != nil {
			known[childIDOf(*receipt.Contract)] = true
		}
	}
	for _, changed := range r.Changed {
		if _, id := contractOf(changed); changed[0] == childKey {
			known[childID(id)] = true
		}
	}
	for _, changed := range r.Changed {
		if address, _ := contractOf(changed); changed[0] == accountKey && !known[childIDOf(address)] {
			accounts = append(accounts, address)
		}
	}
	return accounts
}
