package private

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// All that parties decide about a group is on the chain, in records that only they can read. A decision in a payload could be
// withheld or lost like any other payload. docs/explanation/private-finality.md has the design.

// A position is a place in the order of execution: a block, and a step in it.
type position uint64

const (
	stepBits = 24
	// A block's transactions are its first steps. The changes of parties follow, and a checkpoint comes last.
	firstChangeStep = 1 << (stepBits - 1)
	lastStep        = 1<<stepBits - 1
)

func positionOf(block uint64, step int) position { return position(block<<stepBits | uint64(step)) }
func (p position) block() uint64                 { return uint64(p) >> stepBits }
func (p position) isTransaction() bool           { return p&firstChangeStep == 0 }
func (p position) bytes() []byte                 { return number(uint64(p)) }

// A span is a range of positions with both ends. The zero value is empty.
type span struct{ First, Last position }

func (s span) has(p position) bool { return s.First <= p && p <= s.Last }

// Kinds of decisions. The numbers are on the chain.
const (
	openNew    = 1 // gives a group its secret, and says that it has no past
	openAgain  = 2 // gives a secret to a group that has a past
	checkpoint = 3 // fixes the past of a group that began without tags
	applyVote  = 4 // makes an approved change of parties take effect
	handedOver = 5 // fixes the state with which contracts reach their new parties
	objection  = 6 // a node's refusal of a change that has removed it as absent
	voidVote   = 7 // one party's vote to go on without some payloads
	retirement = 8 // a node's note to itself that its former keys decide nothing alone, as they may be stolen
	acceptance = 9 // a node's consent to a change that has removed it as absent
	lastKind   = acceptance
)

// Flags of a decision's parties.
const (
	flagAbsent   = 1 << iota // is not asked, as it is no member
	flagBefore               // is a party before a change
	flagAfter                // is a party after it
	flagExpelled             // is absent from a wide vote
)

// decisionLifetime is the number of blocks within which signatures must reach the chain. They rest on the signers' state, so
// nobody may keep them for later.
const decisionLifetime = 1000

// A decision is the content of a record.
type decision struct {
	Kind  uint8
	Chain [8]byte // start of the genesis block's hash
	Block uint64  // whose state the signers have checked
	// Number counts the secrets of a group, or the votes of a party in it, so that no record counts twice. An acceptance has the
	// position of its change here.
	Number     uint64
	Span       span           // to void; see also anchor
	Proposal   common.Address // of a change
	Change     common.Hash    // see proposal.id
	Digest     common.Hash    // of a snapshot; zero for a change that has turned out void
	Attachment []byte         // name of the payload with a proposal or a snapshot
	Flags      []byte         // for each party
}

// A motion is a decision with its parties.
type motion struct {
	Decision decision
	Parties  []string
}

func (d *decision) opens() bool { return d.Kind == openNew || d.Kind == openAgain }

func (d *decision) encode() []byte {
	content, _ := rlp.EncodeToBytes(d)
	return content
}

// An anchor is the start of the hash of a decision's Block, so that the decision counts on no other chain, such as one that a
// restore has continued in another way. Decisions that nodes of version 4 have asked for have the zero anchor.
type anchor [16]byte

// anchor returns the decision's anchor. Nodes of version 4 cannot read a decision with more fields, so it is in a field that the
// decision's kind has no other use for.
func (d *decision) anchor() anchor {
	if d.Kind == voidVote {
		return anchor(d.Change[:])
	}
	return anchor(slices.Concat(d.Span.First.bytes(), d.Span.Last.bytes()))
}

func (d *decision) setAnchor(a anchor) {
	if d.Kind == voidVote {
		copy(d.Change[:], a[:])
	} else {
		d.Span = span{position(binary.BigEndian.Uint64(a[:8])), position(binary.BigEndian.Uint64(a[8:]))}
	}
}

func (c *chain) anchorOf(ctx context.Context, block uint64) (anchor, error) {
	header, err := headerAt(ctx, c.geth, block)
	if err != nil {
		return anchor{}, err
	}
	return anchor(header.Hash().Bytes()), nil
}

// nameBlock gives a motion the anchor of its block.
func (c *chain) nameBlock(ctx context.Context, m *motion) error {
	a, err := c.anchorOf(ctx, m.Decision.Block)
	m.Decision.setAnchor(a)
	return err
}

// isOfThisChain reports whether a decision's anchor, if it has one, is that of a block which this node has.
func (c *chain) isOfThisChain(ctx context.Context, d *decision) (bool, error) {
	if d.anchor() == (anchor{}) {
		return true, nil
	}
	own, err := c.anchorOf(ctx, d.Block)
	return own == d.anchor(), err
}

// newMotion returns a motion that needs the signatures of all parties but the absent ones.
func (c *chain) newMotion(d decision, parties, absent []string) *motion {
	d.Chain, d.Flags = c.id(), make([]byte, len(parties))
	m := &motion{d, parties}
	m.setFlag(flagAbsent, absent)
	return m
}

// decodeMotion returns nil unless the content is a decision for this chain and these parties.
func (c *chain) decodeMotion(content []byte, parties []string) *motion {
	m := &motion{Parties: parties}
	d := &m.Decision
	if rlp.DecodeBytes(content, d) != nil || d.Chain != c.id() || len(d.Flags) != len(parties) || !isSet(parties) {
		return nil
	}
	if needsAttachment := d.Kind == checkpoint || d.Kind == applyVote || d.Kind == acceptance || d.Digest != (common.Hash{}); needsAttachment &&
		len(d.Attachment) != attachmentNameBytes {
		return nil
	}
	return m
}

func (m *motion) setFlag(flag byte, parties []string) {
	for i, party := range m.Parties {
		if slices.Contains(parties, party) {
			m.Decision.Flags[i] |= flag
		}
	}
}

// flagged returns the parties that have a flag.
func (m *motion) flagged(flag byte) (parties []string) {
	for i, party := range m.Parties {
		if m.Decision.Flags[i]&flag != 0 {
			parties = append(parties, party)
		}
	}
	return parties
}

// voters returns the parties that have to sign.
func (m *motion) voters() []string { return without(m.Parties, m.flagged(flagAbsent)...) }

// decided is a motion as the chain has it.
type decided struct {
	Motion      motion
	Signers     []string
	Secret      []byte
	Own         []string // this node's keys among the parties
	At          position // of the record
	Transaction common.Hash
	Account     common.Address // that sent the record

	record []byte `rlp:"-"` // until it has been verified
}

func (d *decided) content() *decision { return &d.Motion.Decision }

// isOwn reports whether this node has signed. Only then does a decision bind it.
func (d *decided) isOwn() bool { return overlaps(d.Own, d.Signers) }

// isUnanimous reports whether all voters have signed, and recently enough.
func (d *decided) isUnanimous() bool {
	signedAt, block := d.content().Block, d.At.block()
	return isSubset(d.Motion.voters(), d.Signers) && signedAt < block && block <= signedAt+decisionLifetime
}
