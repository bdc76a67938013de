package private

import (
	"cmp"
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// A snapshot is the state of some contracts that parties have signed. A node that rebuilds its state continues from it, so
// nothing that turns up about earlier blocks can change what follows.
type snapshot struct {
	Contracts []common.Address // sorted
	State     common.Hash      // see handover.combine
	// A checkpoint also fixes the group's chain id and nonces, and the markers without tags that count.
	Origin  common.Hash
	Nonces  []accountNonce
	Markers []position

	Parts [][]byte // names of the attachments with the contracts
}

// digest returns the hash that the parties sign.
func (s snapshot) digest() common.Hash {
	s.Parts = nil
	text, _ := rlp.EncodeToBytes(s)
	return crypto.Keccak256Hash(text)
}

// staying returns a handover that leaves the snapshot's contracts with their parties.
func (s *snapshot) staying(parties []string) *handover {
	return &handover{proposal: &proposal{Contracts: s.Contracts, Before: parties}}
}

// attachTo sends a snapshot with its contracts to a motion's parties, and names it in the motion.
func (s *snapshot) attachTo(ctx context.Context, manager *tm.Client, m *motion, h *handover, state *privateState) error {
	send := func(content any) ([]byte, error) {
		text, _ := rlp.EncodeToBytes(content)
		return attach(ctx, manager, m.Parties, text)
	}
	err := h.eachPayload(state, func(content any) error {
		name, err := send(content)
		s.Parts = append(s.Parts, name)
		return err
	})
	if err == nil {
		m.Decision.Attachment, err = send(s)
	}
	return err
}

// receivedSnapshot is a snapshot with the state of its contracts.
type receivedSnapshot struct {
	snapshot
	*takeover
	contracts *privateState
}

var errWrongSnapshot = errors.New("the state that was sent does not have the digest of the decision")

// receiveSnapshot reads the snapshot of a motion, or returns the name of a payload that is missing. h is nil for a checkpoint.
func receiveSnapshot(ctx context.Context, manager *tm.Client, m *motion, h *handover) (_ *receivedSnapshot, missing []byte, _ error) {
	text, missing, err := readAttachment(ctx, manager, m.Parties, m.Decision.Attachment)
	if missing != nil || err != nil {
		return nil, missing, err
	}
	var s snapshot
	if rlp.DecodeBytes(text, &s) != nil || s.digest() != m.Decision.Digest {
		return nil, nil, errWrongSnapshot
	}
	t := &takeover{handover: *cmp.Or(h, s.staying(m.Parties)), identity: manager.LastIdentity()}
	received := newState(nil, 0)
	for _, name := range s.Parts {
		if text, missing, err = readAttachment(ctx, manager, m.Parties, name); missing != nil || err != nil {
			return nil, missing, err
		}
		if !t.addPayload(received, text) {
			return nil, nil, errWrongSnapshot
		}
	}
	if digest := t.digestOf(received); digest != s.State || digest == (common.Hash{}) {
		return nil, nil, errWrongSnapshot
	}
	return &receivedSnapshot{s, t, received}, nil, nil
}
