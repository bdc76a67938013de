package evm

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

func (c *Chain) anchorOf(ctx context.Context, block uint64) (wire.Anchor, error) {
	header, err := HeaderAt(ctx, c.Geth, block)
	if err != nil {
		return wire.Anchor{}, err
	}
	return wire.Anchor(header.Hash().Bytes()), nil
}

// NameBlock gives a motion the anchor of its block.
func (c *Chain) NameBlock(ctx context.Context, m *wire.Motion) error {
	a, err := c.anchorOf(ctx, m.Decision.Block)
	m.Decision.SetAnchor(a)
	return err
}

// IsOfThisChain reports whether a decision's anchor, if it has one, is that of a block which this node has.
func (c *Chain) IsOfThisChain(ctx context.Context, d *wire.Decision) (bool, error) {
	if d.Anchor() == (wire.Anchor{}) {
		return true, nil
	}
	own, err := c.anchorOf(ctx, d.Block)
	return own == d.Anchor(), err
}

// NewMotion returns a motion that needs the signatures of all parties but the absent ones.
func (c *Chain) NewMotion(d wire.Decision, parties, absent []string) *wire.Motion {
	d.Chain, d.Flags = c.id(), make([]byte, len(parties))
	m := &wire.Motion{Decision: d, Parties: parties}
	m.SetFlag(wire.FlagAbsent, absent)
	return m
}

// DecodeMotion returns nil unless the content is a decision for this chain and these parties.
func (c *Chain) DecodeMotion(content []byte, parties []string) *wire.Motion {
	m := &wire.Motion{Parties: parties}
	d := &m.Decision
	if rlp.DecodeBytes(content, d) != nil || d.Chain != c.id() || len(d.Flags) != len(parties) || !wire.IsSet(parties) {
		return nil
	}
	if needsAttachment := d.Kind == wire.Checkpoint || d.Kind == wire.ApplyVote || d.Kind == wire.Acceptance || d.Digest != (common.Hash{}); needsAttachment &&
		len(d.Attachment) != statedb.AttachmentNameBytes {
		return nil
	}
	return m
}
