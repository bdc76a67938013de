package wire

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/rlp"
)

// All that parties decide about a group is on the chain, in records that only they can read. A decision in a payload could be
// withheld or lost like any other payload. docs/explanation/private-finality.md has the design.

// A Position is a place in the order of execution: a block, and a step in it.
type Position uint64

const (
	stepBits = 24
	// A block's transactions are its first steps. The changes of parties follow, and a checkpoint comes last.
	FirstChangeStep = 1 << (stepBits - 1)
	LastStep        = 1<<stepBits - 1
)

func PositionOf(block uint64, step int) Position { return Position(block<<stepBits | uint64(step)) }
func (p Position) Block() uint64                 { return uint64(p) >> stepBits }
func (p Position) IsTransaction() bool           { return p&FirstChangeStep == 0 }
func (p Position) Bytes() []byte                 { return Number(uint64(p)) }

// A Span is a range of positions with both ends. The zero value is empty.
type Span struct{ First, Last Position }

func (s Span) Has(p Position) bool { return s.First <= p && p <= s.Last }

// Kinds of decisions. The numbers are on the chain.
const (
	OpenNew    = 1 // gives a group its secret, and says that it has no past
	OpenAgain  = 2 // gives a secret to a group that has a past
	Checkpoint = 3 // fixes the past of a group that began without tags
	ApplyVote  = 4 // makes an approved change of parties take effect
	HandedOver = 5 // fixes the state with which contracts reach their new parties
	Objection  = 6 // a node's refusal of a change that has removed it as absent
	VoidVote   = 7 // one party's vote to go on without some payloads
	Retirement = 8 // a node's note to itself that its former keys decide nothing alone, as they may be stolen
	Acceptance = 9 // a node's consent to a change that has removed it as absent
	LastKind   = Acceptance
)

// Flags of a decision's parties.
const (
	FlagAbsent   = 1 << iota // is not asked, as it is no member
	FlagBefore               // is a party before a change
	FlagAfter                // is a party after it
	FlagExpelled             // is absent from a wide vote
)

// decisionLifetime is the number of blocks within which signatures must reach the chain. They rest on the signers' state, so
// nobody may keep them for later.
const decisionLifetime = 1000

// A Decision is the content of a record.
type Decision struct {
	Kind  uint8
	Chain [8]byte // start of the genesis block's hash
	Block uint64  // whose state the signers have checked
	// Number counts the secrets of a group, or the votes of a party in it, so that no record counts twice. An acceptance has the
	// position of its change here.
	Number     uint64
	Span       Span           // to void; see also Anchor
	Proposal   common.Address // of a change; see also VotedFrom
	Change     common.Hash    // see Proposal.ID
	Digest     common.Hash    // of a snapshot; zero for a change that has turned out void
	Attachment []byte         // name of the payload with a proposal or a snapshot
	Flags      []byte         // for each party
}

// A Motion is a decision with its parties.
type Motion struct {
	Decision Decision
	Parties  []string
}

func (d *Decision) Opens() bool { return d.Kind == OpenNew || d.Kind == OpenAgain }

func (d *Decision) Encode() []byte {
	content, _ := rlp.EncodeToBytes(d)
	return content
}

// An Anchor is the start of the hash of a decision's Block, so that the decision counts on no other chain, such as one that a
// restore has continued in another way. Decisions that nodes of version 4 have asked for have the zero anchor.
type Anchor [16]byte

// Anchor returns the decision's anchor. Nodes of version 4 cannot read a decision with more fields, so it is in a field that the
// decision's kind has no other use for.
func (d *Decision) Anchor() Anchor {
	if d.Kind == VoidVote {
		return Anchor(d.Change[:])
	}
	return Anchor(slices.Concat(d.Span.First.Bytes(), d.Span.Last.Bytes()))
}

func (d *Decision) SetAnchor(a Anchor) {
	if d.Kind == VoidVote {
		copy(d.Change[:], a[:])
	} else {
		d.Span = Span{Position(binary.BigEndian.Uint64(a[:8])), Position(binary.BigEndian.Uint64(a[8:]))}
	}
}

// VotedFrom returns the first step of a vote and of those that it replaces or withdraws, which may never have reached the chain. It
// is in a field that votes have no other use for. The votes of earlier releases have only their own span.
func (d *Decision) VotedFrom() Position {
	named := Position(binary.BigEndian.Uint64(d.Proposal[:]))
	if named.Block() == 0 || d.Span.First != 0 && named > d.Span.First { // a cheat may name any
		return d.Span.First
	}
	return named
}

func (d *Decision) SetVotedFrom(first Position) { copy(d.Proposal[:], first.Bytes()) }

func (m *Motion) SetFlag(flag byte, parties []string) {
	for i, party := range m.Parties {
		if slices.Contains(parties, party) {
			m.Decision.Flags[i] |= flag
		}
	}
}

// Flagged returns the parties that have a flag.
func (m *Motion) Flagged(flag byte) (parties []string) {
	for i, party := range m.Parties {
		if m.Decision.Flags[i]&flag != 0 {
			parties = append(parties, party)
		}
	}
	return parties
}

// Voters returns the parties that have to sign.
func (m *Motion) Voters() []string { return Without(m.Parties, m.Flagged(FlagAbsent)...) }

// Decided is a motion as the chain has it.
type Decided struct {
	Motion      Motion
	Signers     []string
	Secret      []byte
	Own         []string // this node's keys among the parties
	At          Position // of the record
	Transaction common.Hash
	Account     common.Address // that sent the record

	Record []byte `rlp:"-"` // until it has been verified
}

func (d *Decided) Content() *Decision { return &d.Motion.Decision }

// IsOwn reports whether this node has signed. Only then does a decision bind it.
func (d *Decided) IsOwn() bool { return Overlaps(d.Own, d.Signers) }

// IsUnanimous reports whether all voters have signed, and recently enough.
func (d *Decided) IsUnanimous() bool {
	signedAt, block := d.Content().Block, d.At.Block()
	return IsSubset(d.Motion.Voters(), d.Signers) && signedAt < block && block <= signedAt+decisionLifetime
}

// A Subject is what equal votes have in common. The voters of a wide vote may have seen different ends of the chain.
type Subject struct {
	Span
	flags string // of a wide vote
	// A wide vote without voters ends with its first signature, which may be a cheat's. So a node casts one that covers all steps up to
	// its block, and joins no other.
	coversAll bool
}

func (d *Decision) IsWide() bool {
	return d.Anchor() != Anchor{} && slices.ContainsFunc(d.Flags, func(flags byte) bool { return flags == FlagAbsent|FlagExpelled })
}

func (d *Decision) Subject() Subject {
	if d.IsWide() {
		return Subject{Span{First: d.Span.First}, string(d.Flags), d.Span.Last == PositionOf(d.Block, LastStep)}
	}
	return Subject{Span: d.Span}
}

// A Publisher sends a transaction with some data to MarkerAddress, from an account of the node. It does not use the account
// `spared`, whose next nonce a client has taken.
type Publisher func(ctx context.Context, data []byte, spared common.Address) (common.Hash, error)

func (d *Decided) IsNotice() bool { return d.Content().Kind == ApplyVote && !d.IsOwn() }

// Authors returns the parties that have signed a change, and that had its contracts.
func (d *Decided) Authors() []string { return Shared(d.Motion.Flagged(FlagBefore), d.Signers) }

// Number returns a number as eight bytes that sort as the numbers do.
func Number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
