package statedb

import (
	"bytes"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A block runs again when one of its payloads arrives late. This file compares the new results with the stored ones.

// AddsContract reports whether the results have an account that a block's stored ones lack, as after a late handover without tags.
func (r *Results) AddsContract(before *StoredBlock) bool {
	return slices.ContainsFunc(r.State.ChangedAccounts(), func(a common.Address) bool { return !before.hasChanged(string(keyOf(accountKey, a[:]))) })
}

// OnlyAddsTo reports whether the results contain a block's stored ones, and add nothing that a later block could have used.
func (r *Results) OnlyAddsTo(before *StoredBlock) (bool, error) {
	block, encoded := r.State.Block+1, map[common.Hash][]byte{}
	for _, receipt := range r.Receipts {
		encoded[receipt.Transaction], _ = rlp.EncodeToBytes(receipt)
	}
	for _, receipt := range before.Receipts {
		if old, _ := rlp.EncodeToBytes(receipt); !bytes.Equal(old, encoded[receipt.Transaction]) {
			return false, nil
		}
		delete(encoded, receipt.Transaction)
	}
	isNewAndUntagged := func(e Executed) bool { return e.Version < wire.Version4 && encoded[e.Marker] != nil }
	waitsOnlyNow := func(w Waiting) bool {
		return !slices.ContainsFunc(before.Waiting, func(old Waiting) bool { return old.At == w.At && wire.IsSubset(w.Groups, old.Groups) })
	}
	if slices.ContainsFunc(r.Executed, isNewAndUntagged) || slices.ContainsFunc(r.Waiting, waitsOnlyNow) {
		return false, nil
	}
	for _, changed := range before.Changed {
		if _, isChanged := r.State.changes[string(changed)]; !isChanged && changed[0] != digestKey {
			return false, nil
		}
	}
	for changed, value := range r.State.changes {
		stored, err := readAt(r.State.from, []byte(changed), block)
		isSame := bytes.Equal(stored, value)
		// A change without tags has held no group, so later blocks may depend on anything new that it brings.
		if err != nil || len(r.Approved) > 0 && !(isSame && before.hasChanged(changed)) {
			return false, err
		} else if isSame || !isContractKey([]byte(changed)) {
			continue
		}
		contract, _ := contractOf([]byte(changed))
		for _, kind := range []byte{digestKey, accountKey} { // a handover writes the account even if nothing differs
			if _, last, err := versionAt(r.State.from, keyOf(kind, contract[:]), math.MaxUint64); err != nil || last > block {
				return false, err
			}
		}
	}
	return true, nil
}
