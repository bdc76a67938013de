package statedb

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"
)

// This file says what the guard keeps of a block: each receipt, the state with which a contract comes to a group, and the writes to
// the others. Each counts by itself, as a change of parties can run long after the transactions of its block have been served.

func fingerprintOf(values ...any) Fingerprint {
	text, _ := rlp.EncodeToBytes(values)
	return Fingerprint(crypto.Keccak256(text))
}

// FinalResults returns the results that the final groups have in a block. See ServedBlock for isItemized.
func (s *Store) FinalResults(groups *Registry, block uint64, found *StoredBlock, isItemized bool) (map[common.Hash]ServedGroup, error) {
	results := map[common.Hash]ServedGroup{}
	add := func(group common.Hash, result ServedResult) {
		each := results[group]
		each.Results = append(each.Results, result)
		results[group] = each
	}
	for _, r := range found.Receipts {
		// The reason is left out, as another release of geth may word it differently.
		fields := []any{r.Transaction, r.From, r.Contract, r.Status, r.GasUsed, r.Logs, r.Revert}
		if isItemized {
			fields = append(fields, len(r.Signed) > 0) // it has used its signer's nonce
		}
		add(r.Group, ServedResult{Index: r.Index, Result: fingerprintOf(fields...)})
	}
	for _, step := range found.Waiting {
		for _, group := range step.Concerned() {
			each := results[group]
			if !isItemized || slices.Contains(step.Groups, group) || step.LacksText() || each.IsOpen && len(each.OnlyFor) == 0 {
				each.OnlyFor = nil
			} else {
				each.OnlyFor = slices.SortedFunc(slices.Values(slices.Concat(each.OnlyFor, step.Contracts)), common.Address.Cmp)
			}
			each.IsOpen = true
			results[group] = each
		}
	}
	var err error
	if isItemized {
		err = s.eachContractResult(block, found, func(group common.Hash, result ServedResult, hasLeft bool) {
			if hasLeft || !results[group].MayGet(result) { // otherwise the contract is paused, and the gate does not serve it
				add(group, result)
			}
		})
	} else {
		err = s.addJointDigests(block, found, results)
	}
	maps.DeleteFunc(results, func(group common.Hash, _ ServedGroup) bool {
		return !groups.Standing(group).IsFinalAfter(block - 1)
	})
	return results, err
}

// eachContractResult visits what a block has done to contracts, in the same order in each run.
func (s *Store) eachContractResult(
	block uint64, found *StoredBlock, visit func(group common.Hash, result ServedResult, hasLeft bool),
) error {
	var contracts []common.Address
	written := map[common.Address][]any{}
	for _, changed := range found.Changed {
		if changed[0] == digestKey {
			contracts = append(contracts, common.Address(changed[1:]))
		} else if changed[0] == slotKey {
			value, isNew, err := s.changedValue(changed, block)
			if err != nil {
				return err
			} else if address, slot := contractOf(changed); isNew {
				written[address] = append(written[address], slot, value)
			}
		}
	}
	start, end := s.StateAt(block-1), s.StateAt(block)
	for _, address := range contracts {
		before, beforeErr := start.Account(address)
		now, err := end.Account(address)
		if err = errors.Join(err, beforeErr); err != nil {
			return err
		} else if now == nil {
			continue
		}
		before, writers := cmp.Or(before, new(Account)), now.Parties
		if before.Parties != now.Parties {
			digest, digestErr := end.read(keyOf(digestKey, address[:]))
			hasLeft, err := end.HasLeft(address)
			if err = errors.Join(err, digestErr); err != nil {
				return err
			} else if !hasLeft { // what the address had before may belong to other parties, and so must not count
				visit(now.Parties, ServedResult{Contract: address, Index: ServedArrival, Result: fingerprintOf(digest)}, false)
				continue
			}
			writers = before.Parties // this node is no party of the remaining group
		}
		if len(written[address]) == 0 && before.Nonce == now.Nonce && before.Code == now.Code {
			continue
		}
		// The contract's present digest would also cover its parties.
		earlier, err := start.read(keyOf(digestKey, address[:]))
		if err != nil {
			return err
		}
		result := fingerprintOf(earlier, now.Nonce, now.Code, written[address])
		visit(writers, ServedResult{Contract: address, Index: ServedWrites, Result: result}, writers != now.Parties)
	}
	return nil
}

// changedValue returns a key's value after a block, and whether that is new. A block that has run in parts may have changed it back.
func (s *Store) changedValue(key []byte, block uint64) (value []byte, isNew bool, _ error) {
	value, err := readAt(s.db, key, block)
	earlier, earlierErr := readAt(s.db, key, block-1)
	return value, !bytes.Equal(value, earlier), errors.Join(err, earlierErr)
}

// addJointDigests gives each group the one fingerprint that format 1 has for all its contracts.
func (s *Store) addJointDigests(block uint64, found *StoredBlock, results map[common.Hash]ServedGroup) error {
	digests := map[common.Hash][]any{}
	for _, changed := range found.Changed {
		if changed[0] != digestKey {
			continue
		}
		digest, isNew, digestErr := s.changedValue(changed, block)
		contract, err := s.StateAt(block).Account(common.Address(changed[1:]))
		if err = errors.Join(err, digestErr); err != nil {
			return err
		} else if contract != nil && isNew {
			digests[contract.Parties] = append(digests[contract.Parties], digest)
		}
	}
	for group, all := range digests {
		if !results[group].IsOpen {
			results[group] = ServedGroup{Results: results[group].Results, Contracts: fingerprintOf(all...)}
		}
	}
	return nil
}
