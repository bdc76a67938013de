package wire

import (
	"bytes"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// Proposal asks to change the parties of some contracts.
//
// A proposal has an account of its own among the private contracts: the proposal is the account's code, and the votes are
// its storage. No contract can have such code, as the EVM refuses the first byte (EIP-3541), nor the nonce 0 (EIP-161).
type Proposal struct {
	Contracts []common.Address // sorted
	Before    []string         // their parties
	Add       []string
	Leave     []Departure
	Children  []Child        // contracts that these contracts created under version 1, which did not record them
	Imports   []common.Hash  // for an import, which has no parties before: the digest of each contract
	Recipient common.Address // if set, the only account that votes for a new party
	Initiator common.Address // account that proposed, and may cancel; set on execution
	Proposer  string         // key of the party that proposed; set on execution

	// Group is the origin of the contracts' group if that moves with them, or zero. It needs version 3, and precedes the
	// other fields there.
	Group common.Hash `rlp:"-"`

	IsExtension bool        `rlp:"-"` // of version 1
	IsTagged    bool        `rlp:"-"` // of version 4
	CodeHash    common.Hash `rlp:"-"` // set by DecodeProposal
}

// Departure is a party that leaves.
type Departure struct {
	Party     string
	Successor string // takes the party's place, if set
	Absent    bool   // the party is no member of the network any more, so its approval is not needed
}

type Child struct {
	Factory common.Address
	ID      ChildID
}

const notCode = 0xef

// Version returns the payload version that the proposal needs.
func (p *Proposal) Version() int {
	switch {
	case p.IsExtension:
		return Version1
	case p.IsTagged:
		return Version4
	case p.MovesGroup():
		return Version3
	}
	return Version2
}

func (p *Proposal) Encode() []byte {
	if p.IsExtension {
		text, _ := rlp.EncodeToBytes(extension{p.Contracts[0], p.Add[0], p.Recipient, p.Initiator, p.Proposer})
		return append([]byte{notCode}, text...)
	}
	text, _ := rlp.EncodeToBytes(p)
	if p.Version() >= Version3 {
		return slices.Concat([]byte{notCode, byte(p.Version())}, p.Group[:], text)
	}
	return slices.Concat([]byte{notCode, Version2}, text)
}

// DecodeProposal decodes an account's code, or the data of a transaction that creates an account, which has the given
// parties. It returns nil if that is no proposal.
func DecodeProposal(code []byte, parties []string) *Proposal {
	var p Proposal
	text, ok := bytes.CutPrefix(code, []byte{notCode, Version2})
	for _, version := range []byte{Version3, Version4} {
		if rest, has := bytes.CutPrefix(code, []byte{notCode, version}); has && len(rest) > common.HashLength {
			p.Group, p.IsTagged, text = common.Hash(rest), version == Version4, rest[common.HashLength:]
			ok, p.CodeHash = p.MovesGroup() || p.IsTagged, crypto.Keccak256Hash(code)
		}
	}
	if ok {
		if rlp.DecodeBytes(text, &p) != nil {
			return nil
		}
		return &p
	}
	var e extension
	if len(code) == 0 || code[0] != notCode || rlp.DecodeBytes(code[1:], &e) != nil {
		return nil
	}
	return &Proposal{
		Contracts: []common.Address{e.Contract}, Before: Without(parties, e.Party), Add: []string{e.Party},
		Recipient: e.Recipient, Initiator: e.Initiator, Proposer: e.Proposer, IsExtension: true,
	}
}

func (p *Proposal) IsImport() bool { return len(p.Imports) > 0 }

// Names reports whether the proposal is about a contract.
func (p *Proposal) Names(contract common.Address) bool {
	_, ok := slices.BinarySearchFunc(p.Contracts, contract, common.Address.Cmp)
	return ok
}

// Joining returns the new parties, successors included.
func (p *Proposal) Joining() []string {
	keys := slices.Clone(p.Add)
	for _, d := range p.Leave {
		if d.Successor != "" {
			keys = append(keys, d.Successor)
		}
	}
	return keys
}

func (p *Proposal) Leaving() (keys []string) {
	for _, d := range p.Leave {
		keys = append(keys, d.Party)
	}
	return keys
}

func (p *Proposal) Absent() (keys []string) {
	for _, d := range p.Leave {
		if d.Absent {
			keys = append(keys, d.Party)
		}
	}
	return keys
}

// SuccessorOf returns the key that takes a party's place, if there is one.
func (p *Proposal) SuccessorOf(party string) string {
	for _, d := range p.Leave {
		if d.Party == party {
			return d.Successor
		}
	}
	return ""
}

// Renews reports whether the change gives the place of one of this node's former keys to its present key. Only for such a change
// does a former key still send anything: the present key is a party of it, and so can pass the payloads on.
func (p *Proposal) Renews(identity *tm.Identity, party string) bool {
	return slices.Contains(identity.Former, party) && p.SuccessorOf(party) == identity.Keys[0]
}

// Parties returns the parties of the proposal itself. They include absent parties, which so learn of their removal if they
// become members again.
func (p *Proposal) Parties() []string { return Union(p.Before, p.Joining()) }

// ID identifies a proposal of version 4 in decisions. The proposal must have been decoded from its account's code.
func (p *Proposal) ID(address common.Address) common.Hash {
	return crypto.Keccak256Hash(address[:], p.CodeHash[:])
}

// Concerns reports whether the change takes contracts from some parties, or gives them any.
func (p *Proposal) Concerns(parties []string) bool {
	return slices.Equal(p.Before, parties) || slices.Equal(p.After(), parties)
}

// Audience returns the parties of the transactions that propose and vote. Absent parties cannot open a group, so since version 4
// they learn of the change from its decision.
func (p *Proposal) Audience() []string {
	if p.IsTagged {
		return p.Voters()
	}
	return p.Parties()
}

// Voters returns the parties that have to approve.
func (p *Proposal) Voters() []string { return Without(p.Parties(), p.Absent()...) }

// Proposers returns the parties that can propose the change.
func (p *Proposal) Proposers() []string {
	if p.IsImport() {
		return p.Add
	}
	return Without(p.Before, p.Absent()...)
}

// After returns the contracts' parties after the change.
func (p *Proposal) After() []string { return Without(p.Parties(), p.Leaving()...) }

// Validate checks a proposal by its content alone, so that new parties come to the same result as the present ones.
func (p *Proposal) Validate() error {
	joining, leaving := p.Joining(), p.Leaving()
	switch {
	case len(p.Contracts) == 0 || !slices.IsSortedFunc(p.Contracts, common.Address.Cmp) ||
		len(slices.Compact(slices.Clone(p.Contracts))) < len(p.Contracts) || !IsSet(p.Before) || !IsSet(Union(joining)):
		return errors.New("a party change needs sorted lists of contracts and parties, without duplicates")
	case p.IsImport() && (len(p.Imports) != len(p.Contracts) || len(p.Before)+len(p.Children) > 0 || !IsSet(p.Add) || p.MovesGroup()):
		return errors.New("an import needs a digest for each contract, and only new parties")
	case len(joining)+len(leaving) == 0:
		return errors.New("a party change has to add, remove or replace a party")
	case len(Union(joining, leaving)) < len(joining)+len(leaving):
		return errors.New("a party change can name each party only once")
	case Overlaps(joining, p.Before) || !IsSubset(leaving, p.Before):
		return errors.New("only parties can leave, and only others can join")
	case len(p.After()) == 0:
		return errors.New("at least one party has to remain")
	}
	return nil
}

// Fits reports whether a motion has the proposal's parties in their roles.
func (p *Proposal) Fits(m *Motion) bool {
	return slices.Equal(m.Parties, p.Parties()) && slices.Equal(m.Voters(), p.Voters()) &&
		slices.Equal(m.Flagged(FlagBefore), p.Before) && slices.Equal(m.Flagged(FlagAfter), p.After())
}

// ChildID stands for a child in its factory's state. It is a hash so that a new party of the factory does not learn the
// addresses of earlier children. Its length differs from a slot's, which keeps the two apart in the digest.
type ChildID [20]byte

func (p *Proposal) MovesGroup() bool { return p.Group != common.Hash{} }

// OrEmpty makes JSON show a nil list as [].
func OrEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

func (p *Proposal) Request() ChangeRequest {
	request := ChangeRequest{Contracts: p.Contracts, Add: OrEmpty(p.Add), Remove: []string{}, Replace: map[string]string{}}
	keeps := p.MovesGroup()
	request.Import, request.KeepChainID = p.IsImport(), &keeps
	for _, d := range p.Leave {
		if d.Successor == "" {
			request.Remove = append(request.Remove, d.Party)
		} else {
			request.Replace[d.Party] = d.Successor
		}
	}
	return request
}

// ChangeRequest describes a change of parties for contracts that have the same parties.
type ChangeRequest struct {
	Contracts []common.Address  `json:"contracts"`
	Add       []string          `json:"add"`
	Remove    []string          `json:"remove"`
	Replace   map[string]string `json:"replace"` // successors by the key of the party that leaves
	Import    bool              `json:"import"`  // the contracts are staged, with their parties; see StageImport

	// KeepChainID says whether the contracts take their group along. If it is nil, planGroup decides.
	KeepChainID *bool `json:"keepChainId,omitempty"`
}
