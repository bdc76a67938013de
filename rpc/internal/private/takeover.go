package private

import (
	"context"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// takeover is the receiving side of a handover.
type takeover struct {
	handover
	manager        *tm.Client
	identity       *tm.Identity
	awaited        [][]byte       // names of the payloads that were asked for; their senders may still send or replace them
	receivedNonces []accountNonce // with the state that was received last
}

// run adds the contracts to the state if the witnesses agree on a digest and a state with that digest has arrived. Otherwise
// it returns the names of the payloads whose arrival could change that.
func (t *takeover) run(ctx context.Context, state *privateState) (awaited [][]byte, err error) {
	statements, names, err := t.statements(ctx, t.manager)
	if err != nil {
		return nil, err
	}
	t.awaited = names
	digest, ok := t.agreed(statements, t.identity)
	switch {
	case !ok:
		return t.awaited, nil
	case digest == common.Hash{}:
		state.setSlot(t.address, effectSlot, void)
		return t.awaited, nil
	case t.isImport() && digest != t.combine(t.Imports, nil):
		return t.awaited, nil
	}
	for _, witness := range t.witnesses() {
		received, err := t.receive(ctx, witness, statements[witness].Parts)
		if err != nil {
			return nil, err
		}
		if received != nil && t.digestOf(received) == digest {
			return nil, t.adopt(state, received)
		}
	}
	return t.awaited, nil
}

// receive reads the state that a witness has sent. It returns nil if a payload is missing or malformed.
func (t *takeover) receive(ctx context.Context, witness string, payloads uint64) (*privateState, error) {
	received := newState(nil, t.block)
	t.receivedNonces = nil
	for number := range payloads {
		name := tm.NameOf(witness, t.label(number+1))
		t.awaited = append(t.awaited, name)
		found, err := t.manager.Payloads(ctx, [][]byte{name})
		if err != nil || found[0] == nil || !t.addPayload(received, found[0].Payload) {
			return nil, err
		}
	}
	return received, nil
}

// addPayload adds the parts in a payload to a state, and reports whether they are well formed.
func (t *takeover) addPayload(received *privateState, payload []byte) bool {
	var err error
	parts, after := make([]statePart, 1), received.addGroup(t.after())
	if t.isExtension {
		err = rlp.DecodeBytes(payload, &parts[0])
		parts[0].Contract = t.Contracts[0]
	} else {
		err = rlp.DecodeBytes(payload, &parts)
	}
	for _, part := range parts {
		if err != nil || !t.names(part.Contract) {
			return false
		}
		received.addPart(&part, after)
		t.receivedNonces = append(t.receivedNonces, part.Nonces...)
	}
	return err == nil
}

func (s *privateState) addPart(part *statePart, parties common.Hash) {
	if part.Nonce != 0 {
		hash := crypto.Keccak256Hash(part.Code)
		s.codes[hash] = part.Code
		s.setAccount(part.Contract, account{Nonce: part.Nonce, Code: hash, Parties: parties, Mandatory: part.Mandatory})
	}
	for _, slot := range part.Slots {
		s.changes[string(key(slotKey, part.Contract[:], slot.Slot[:]))] = slot.Value
	}
	for _, id := range part.Children {
		s.setFlag(id.key(part.Contract), true)
	}
}

// digestOf returns the digest of a received state, or zero if a contract lacks its account.
func (t *takeover) digestOf(received *privateState) common.Hash {
	sums := map[common.Address]*sum{}
	for _, contract := range t.Contracts {
		if received.changes[string(key(accountKey, contract[:]))] == nil {
			return common.Hash{}
		}
		sums[contract] = new(sum)
	}
	for key, value := range received.changes {
		contract, part := contractOf([]byte(key))
		sums[contract].replace(part, nil, value)
	}
	digests := make([]common.Hash, len(t.Contracts))
	for i, contract := range t.Contracts {
		digests[i] = sums[contract].digest(contract)
	}
	return t.combine(digests, t.receivedNonces)
}

// adopt completes the change with the contracts that were received.
func (t *takeover) adopt(state, received *privateState) error {
	if err := t.replaceContracts(state, received); err != nil {
		return err
	}
	if !t.isExtension {
		state.setEffect(t.proposal, t.address, applied)
	}
	if t.movesGroup() {
		return state.moveGroup(t.proposal, t.address, t.identity.Keys, t.receivedNonces)
	}
	return nil
}

// replaceContracts replaces whatever the state has of the contracts, as it does on a node that was a party before.
func (t *takeover) replaceContracts(state, received *privateState) error {
	err := state.erase(t.Contracts...)
	maps.Copy(state.changes, received.changes)
	maps.Copy(state.codes, received.codes)
	maps.Copy(state.groups, received.groups)
	return err
}

// erase removes contracts, which must be sorted.
func (s *privateState) erase(contracts ...common.Address) error {
	for changed := range s.changes {
		contract, _ := contractOf([]byte(changed))
		if _, isNamed := slices.BinarySearchFunc(contracts, contract, common.Address.Cmp); isNamed && isContractKey([]byte(changed)) {
			delete(s.changes, changed)
		}
	}
	for _, contract := range contracts {
		for _, kind := range contractKinds {
			err := eachAt(s.from, key(kind, contract[:]), s.block, func(key, value []byte) error {
				if len(value) > 0 {
					s.changes[string(key)] = nil
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		s.setFlag(key(leftKey, contract[:]), false)
		s.setFlag(key(onTrustKey, contract[:]), false)
	}
	return nil
}
