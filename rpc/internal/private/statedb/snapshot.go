package statedb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A Snapshot is the state of some contracts that parties have signed. A node that rebuilds its state continues from it, so
// nothing that turns up about earlier blocks can change what follows.
type Snapshot struct {
	Contracts []common.Address // sorted
	State     common.Hash      // see Handover.combine
	// A checkpoint also fixes the group's chain id and nonces, and the markers without tags that count.
	Origin  common.Hash
	Nonces  []AccountNonce
	Markers []wire.Position

	Parts [][]byte // names of the attachments with the contracts
}

// Digest returns the hash that the parties sign.
func (s Snapshot) Digest() common.Hash {
	s.Parts = nil
	text, _ := rlp.EncodeToBytes(s)
	return crypto.Keccak256Hash(text)
}

// Staying returns a handover that leaves the snapshot's contracts with their parties.
func (s *Snapshot) Staying(parties []string) *Handover {
	return &Handover{Proposal: &wire.Proposal{Contracts: s.Contracts, Before: parties}}
}

// AttachTo sends a snapshot with its contracts to a motion's parties, and names it in the motion.
func (s *Snapshot) AttachTo(ctx context.Context, manager *tm.Client, m *wire.Motion, h *Handover, state *State) error {
	send := func(content any) ([]byte, error) {
		text, _ := rlp.EncodeToBytes(content)
		return Attach(ctx, manager, m.Parties, text)
	}
	err := h.EachPayload(state, func(content any) error {
		name, err := send(content)
		s.Parts = append(s.Parts, name)
		return err
	})
	if err == nil {
		m.Decision.Attachment, err = send(s)
	}
	return err
}

// ReceivedSnapshot is a snapshot with the state of its contracts.
type ReceivedSnapshot struct {
	Snapshot
	*Takeover
	Contracts *State
}

// Drop takes a contract out.
func (r *ReceivedSnapshot) Drop(contract common.Address) {
	r.Takeover.Contracts = slices.DeleteFunc(slices.Clone(r.Takeover.Contracts), func(a common.Address) bool { return a == contract })
	maps.DeleteFunc(r.Contracts.changes, func(key string, _ []byte) bool {
		owner, _ := contractOf([]byte(key))
		return owner == contract
	})
}

var errWrongSnapshot = errors.New("the state that was sent does not have the digest of the decision")

// ReceiveSnapshot reads the snapshot of a motion, or returns the name of a payload that is missing. h is nil for a checkpoint.
func ReceiveSnapshot(
	ctx context.Context, manager *tm.Client, m *wire.Motion, h *Handover, mayRead func(name []byte) bool,
) (_ *ReceivedSnapshot, missing []byte, _ error) {
	text, missing, err := ReadAttachment(ctx, manager, m.Parties, m.Decision.Attachment, mayRead)
	if missing != nil || err != nil {
		return nil, missing, err
	}
	var s Snapshot
	if rlp.DecodeBytes(text, &s) != nil || s.Digest() != m.Decision.Digest {
		return nil, nil, errWrongSnapshot
	}
	t := &Takeover{Handover: *cmp.Or(h, s.Staying(m.Parties)), Identity: manager.LastIdentity()}
	received := EmptyState()
	for _, name := range s.Parts {
		if text, missing, err = ReadAttachment(ctx, manager, m.Parties, name, mayRead); missing != nil || err != nil {
			return nil, missing, err
		}
		if !t.addPayload(received, text) {
			return nil, nil, errWrongSnapshot
		}
	}
	if digest := t.DigestOf(received); digest != s.State || digest == (common.Hash{}) {
		return nil, nil, errWrongSnapshot
	}
	return &ReceivedSnapshot{s, t, received}, nil, nil
}
