package statedb

import (
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// Takeover is the receiving side of a handover.
type Takeover struct {
	Handover
	Manager        *tm.Client
	Identity       *tm.Identity
	awaited        [][]byte       // names of the payloads that were asked for; their senders may still send or replace them
	receivedNonces []AccountNonce // with the state that was received last
}

// addPayload adds the parts in a payload to a state, and reports whether they are well formed.
func (t *Takeover) addPayload(received *State, payload []byte) bool {
	var err error
	parts, after := make([]StatePart, 1), received.AddGroup(t.After())
	if t.IsExtension {
		err = rlp.DecodeBytes(payload, &parts[0])
		parts[0].Contract = t.Contracts[0]
	} else {
		err = rlp.DecodeBytes(payload, &parts)
	}
	for _, part := range parts {
		if err != nil || !t.Names(part.Contract) {
			return false
		}
		received.AddPart(&part, after)
		t.receivedNonces = append(t.receivedNonces, part.Nonces...)
	}
	return err == nil
}

func (s *State) AddPart(part *StatePart, parties common.Hash) {
	if part.Nonce != 0 {
		hash := crypto.Keccak256Hash(part.Code)
		s.codes[hash] = part.Code
		s.SetAccount(part.Contract, Account{Nonce: part.Nonce, Code: hash, Parties: parties, Mandatory: part.Mandatory})
	}
	for _, slot := range part.Slots {
		s.changes[string(keyOf(slotKey, part.Contract[:], slot.Slot[:]))] = slot.Value
	}
	for _, id := range part.Children {
		s.setFlag(keyOfChild(part.Contract, id), true)
	}
}

// DigestOf returns the digest of a received state, or zero if a contract lacks its account.
func (t *Takeover) DigestOf(received *State) common.Hash {
	for _, contract := range t.Contracts {
		if received.changes[string(keyOf(accountKey, contract[:]))] == nil {
			return common.Hash{}
		}
	}
	digest, _ := t.digestOfValues(received, t.receivedNonces) // without a store, nothing can fail
	return digest
}

// Adopt completes the change with the contracts that were received.
func (t *Takeover) Adopt(state, received *State) error {
	if err := t.ReplaceContracts(state, received); err != nil {
		return err
	}
	if !t.IsExtension {
		state.SetEffect(t.Proposal, t.Address, Applied)
	}
	if t.MovesGroup() {
		return state.moveGroup(t.Proposal, t.Address, t.Identity.Keys, t.receivedNonces)
	}
	return nil
}

// ReplaceContracts replaces whatever the state has of the contracts, as it does on a node that was a party before.
func (t *Takeover) ReplaceContracts(state, received *State) error {
	err := state.Erase(t.Contracts...)
	maps.Copy(state.changes, received.changes)
	maps.Copy(state.codes, received.codes)
	maps.Copy(state.groups, received.groups)
	return err
}

// Erase removes contracts, which must be sorted.
func (s *State) Erase(contracts ...common.Address) error {
	for changed := range s.changes {
		contract, _ := contractOf([]byte(changed))
		if _, isNamed := slices.BinarySearchFunc(contracts, contract, common.Address.Cmp); isNamed && isContractKey([]byte(changed)) {
			delete(s.changes, changed)
		}
	}
	for _, contract := range contracts {
		for _, kind := range contractKinds {
			err := eachAt(s.from, keyOf(kind, contract[:]), s.Block, func(key, value []byte) error {
				if len(value) > 0 {
					s.changes[string(key)] = nil
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		s.setFlag(keyOf(leftKey, contract[:]), false)
		s.setFlag(keyOf(onTrustKey, contract[:]), false)
	}
	return nil
}
