package statedb

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// In a handover of versions 1 to 3, each witness states the digest of the state, and one of them also sends the state. These
// payloads are not on the chain: their recipients find them by sender and label.

// Statement is what a witness says about the state.
type Statement struct {
	Block  uint64
	Digest common.Hash // zero if the change is void
	Parts  uint64      // number of payloads with the state that this witness has sent
}

// Label names a payload of the handover: 0 is the statement, and the parts of the state follow.
func (h *Handover) Label(number uint64) (label common.Hash) {
	copy(label[:], h.Address[:])
	binary.BigEndian.PutUint64(label[common.HashLength-8:], number)
	return label
}

// Provider returns the witness that sends the state: the proposer if possible.
func (h *Handover) Provider(identity *tm.Identity) string {
	witnesses := h.Witnesses()
	for _, party := range slices.Concat([]string{h.Proposer}, witnesses) {
		if slices.Contains(witnesses, party) && h.CanSend(identity, party) {
			return party
		}
	}
	return ""
}

// CanSend reports whether the other parties take payloads of the handover from a key.
func (h *Handover) CanSend(identity *tm.Identity, party string) bool {
	return identity.IsMember(party) || h.Renews(identity, party)
}

// Statements returns the witnesses' statements that have arrived, and the names of all.
func (h *Handover) Statements(ctx context.Context, m *tm.Client) (map[string]Statement, [][]byte, error) {
	witnesses := h.Witnesses()
	names := make([][]byte, len(witnesses))
	for i, witness := range witnesses {
		names[i] = tm.NameOf(witness, h.Label(0))
	}
	payloads, err := m.Payloads(ctx, names)
	statements := map[string]Statement{}
	for i, payload := range payloads {
		var stated Statement
		if payload != nil && rlp.DecodeBytes(payload.Payload, &stated) == nil && stated.Block == h.Block {
			statements[witnesses[i]] = stated
		}
	}
	return statements, names, err
}

// Agreed returns the digest if all statements have the same one. Only witnesses that have left the network may be silent.
func (h *Handover) Agreed(statements map[string]Statement, identity *tm.Identity) (digest common.Hash, ok bool) {
	for _, witness := range h.Witnesses() {
		stated, has := statements[witness]
		if !has && identity.IsMember(witness) || has && ok && stated.Digest != digest {
			return common.Hash{}, false
		}
		if has {
			digest, ok = stated.Digest, true
		}
	}
	return digest, ok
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
	received := newState(nil, t.Block)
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
