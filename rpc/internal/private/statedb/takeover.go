package statedb

import (
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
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

// Run adds the contracts to the state if the witnesses agree on a digest and a state with that digest has arrived. Otherwise
// it returns the names of the payloads whose arrival could change that.
func (t *Takeover) Run(ctx context.Context, state *State) (awaited [][]byte, err error) {
	statements, names, err := t.Statements(ctx, t.Manager)
	if err != nil {
		return nil, err
	}
	t.awaited = names
	digest, ok := t.Agreed(statements, t.Identity)
	switch {
	case !ok:
		return t.awaited, nil
	case digest == common.Hash{}:
		state.SetSlot(t.Address, effectSlot, Void)
		return t.awaited, nil
	case t.IsImport() && digest != t.combine(t.Imports, nil):
		return t.awaited, nil
	}
	for _, witness := range t.Witnesses() {
		received, err := t.receive(ctx, witness, statements[witness].Parts)
		if err != nil {
			return nil, err
		}
		if received != nil && t.DigestOf(received) == digest {
			return nil, t.Adopt(state, received)
		}
	}
	return t.awaited, nil
}

// receive reads the state that a witness has sent. It returns nil if a payload is missing or malformed.
func (t *Takeover) receive(ctx context.Context, witness string, payloads uint64) (*State, error) {
	received := NewState(nil, t.Block)
	t.receivedNonces = nil
	for number := range payloads {
		name := tm.NameOf(witness, t.Label(number+1))
		t.awaited = append(t.awaited, name)
		found, err := t.Manager.Payloads(ctx, [][]byte{name})
		if err != nil || found[0] == nil || !t.addPayload(received, found[0].Payload) {
			return nil, err
		}
	}
	return received, nil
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
		s.Codes[hash] = part.Code
		s.SetAccount(part.Contract, Account{Nonce: part.Nonce, Code: hash, Parties: parties, Mandatory: part.Mandatory})
	}
	for _, slot := range part.Slots {
		s.Changes[string(wire.Key(wire.SlotKey, part.Contract[:], slot.Slot[:]))] = slot.Value
	}
	for _, id := range part.Children {
		s.SetFlag(id.Key(part.Contract), true)
	}
}

// DigestOf returns the digest of a received state, or zero if a contract lacks its account.
func (t *Takeover) DigestOf(received *State) common.Hash {
	sums := map[common.Address]*Sum{}
	for _, contract := range t.Contracts {
		if received.Changes[string(wire.Key(wire.AccountKey, contract[:]))] == nil {
			return common.Hash{}
		}
		sums[contract] = new(Sum)
	}
	for key, value := range received.Changes {
		contract, part := ContractOf([]byte(key))
		sums[contract].Replace(part, nil, value)
	}
	digests := make([]common.Hash, len(t.Contracts))
	for i, contract := range t.Contracts {
		digests[i] = sums[contract].Digest(contract)
	}
	return t.combine(digests, t.receivedNonces)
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
	maps.Copy(state.Changes, received.Changes)
	maps.Copy(state.Codes, received.Codes)
	maps.Copy(state.groups, received.groups)
	return err
}

// Erase removes contracts, which must be sorted.
func (s *State) Erase(contracts ...common.Address) error {
	for changed := range s.Changes {
		contract, _ := ContractOf([]byte(changed))
		if _, isNamed := slices.BinarySearchFunc(contracts, contract, common.Address.Cmp); isNamed && IsContractKey([]byte(changed)) {
			delete(s.Changes, changed)
		}
	}
	for _, contract := range contracts {
		for _, kind := range ContractKinds {
			err := EachAt(s.From, wire.Key(kind, contract[:]), s.Block, func(key, value []byte) error {
				if len(value) > 0 {
					s.Changes[string(key)] = nil
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		s.SetFlag(wire.Key(wire.LeftKey, contract[:]), false)
		s.SetFlag(wire.Key(wire.OnTrustKey, contract[:]), false)
	}
	return nil
}
