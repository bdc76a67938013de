package private

import (
	"bytes"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/tm"
)

// proposal asks to change the parties of some contracts.
//
// A proposal has an account of its own among the private contracts: the proposal is the account's code, and the votes are
// its storage. No contract can have such code, as the EVM refuses the first byte (EIP-3541), nor the nonce 0 (EIP-161).
type proposal struct {
	Contracts []common.Address // sorted
	Before    []string         // their parties
	Add       []string
	Leave     []departure
	Children  []child        // contracts that these contracts created under version 1, which did not record them
	Imports   []common.Hash  // for an import, which has no parties before: the digest of each contract
	Recipient common.Address // if set, the only account that votes for a new party
	Initiator common.Address // account that proposed, and may cancel; set on execution
	Proposer  string         // key of the party that proposed; set on execution

	// Group is the origin of the contracts' group if that moves with them, or zero. It needs version 3, and precedes the
	// other fields there.
	Group common.Hash `rlp:"-"`

	isExtension bool        `rlp:"-"` // of version 1
	isTagged    bool        `rlp:"-"` // of version 4
	codeHash    common.Hash `rlp:"-"` // set by decodeProposal
}

// departure is a party that leaves.
type departure struct {
	Party     string
	Successor string // takes the party's place, if set
	Absent    bool   // the party is no member of the network any more, so its approval is not needed
}

type child struct {
	Factory common.Address
	ID      childID
}

// extension is version 1's form of a proposal: one more party for one contract.
type extension struct {
	Contract  common.Address
	Party     string
	Recipient common.Address
	Initiator common.Address
	Proposer  string
}

const notCode = 0xef

// version returns the payload version that the proposal needs.
func (p *proposal) version() int {
	switch {
	case p.isExtension:
		return version1
	case p.isTagged:
		return version4
	case p.movesGroup():
		return version3
	}
	return version2
}

// ExtensionRequest returns the data of a private transaction that proposes one more party for a contract. The recipient is
// the account that votes for the new party.
func ExtensionRequest(contract common.Address, party string, recipient common.Address) []byte {
	return (&proposal{Contracts: []common.Address{contract}, Add: []string{party}, Recipient: recipient, isExtension: true}).encode()
}

func (p *proposal) encode() []byte {
	if p.isExtension {
		text, _ := rlp.EncodeToBytes(extension{p.Contracts[0], p.Add[0], p.Recipient, p.Initiator, p.Proposer})
		return append([]byte{notCode}, text...)
	}
	text, _ := rlp.EncodeToBytes(p)
	if p.version() >= version3 {
		return slices.Concat([]byte{notCode, byte(p.version())}, p.Group[:], text)
	}
	return slices.Concat([]byte{notCode, version2}, text)
}

// decodeProposal decodes an account's code, or the data of a transaction that creates an account, which has the given
// parties. It returns nil if that is no proposal.
func decodeProposal(code []byte, parties []string) *proposal {
	var p proposal
	text, ok := bytes.CutPrefix(code, []byte{notCode, version2})
	for _, version := range []byte{version3, version4} {
		if rest, has := bytes.CutPrefix(code, []byte{notCode, version}); has && len(rest) > common.HashLength {
			p.Group, p.isTagged, text = common.Hash(rest), version == version4, rest[common.HashLength:]
			ok, p.codeHash = p.movesGroup() || p.isTagged, crypto.Keccak256Hash(code)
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
	return &proposal{
		Contracts: []common.Address{e.Contract}, Before: without(parties, e.Party), Add: []string{e.Party},
		Recipient: e.Recipient, Initiator: e.Initiator, Proposer: e.Proposer, isExtension: true,
	}
}

// isProposal reports whether the account holds a proposal rather than a contract.
func (a *account) isProposal() bool { return a.Nonce == 0 }

// proposal returns the proposal in an account.
func (s *privateState) proposal(found *account) (*proposal, error) {
	code, err := s.code(found.Code)
	if err != nil {
		return nil, err
	}
	parties, err := s.parties(found.Parties)
	return decodeProposal(code, parties), err
}

func (p *proposal) isImport() bool { return len(p.Imports) > 0 }

// names reports whether the proposal is about a contract.
func (p *proposal) names(contract common.Address) bool {
	_, ok := slices.BinarySearchFunc(p.Contracts, contract, common.Address.Cmp)
	return ok
}

// joining returns the new parties, successors included.
func (p *proposal) joining() []string {
	keys := slices.Clone(p.Add)
	for _, d := range p.Leave {
		if d.Successor != "" {
			keys = append(keys, d.Successor)
		}
	}
	return keys
}

func (p *proposal) leaving() (keys []string) {
	for _, d := range p.Leave {
		keys = append(keys, d.Party)
	}
	return keys
}

func (p *proposal) absent() (keys []string) {
	for _, d := range p.Leave {
		if d.Absent {
			keys = append(keys, d.Party)
		}
	}
	return keys
}

// successorOf returns the key that takes a party's place, if there is one.
func (p *proposal) successorOf(party string) string {
	for _, d := range p.Leave {
		if d.Party == party {
			return d.Successor
		}
	}
	return ""
}

// renews reports whether the change gives the place of one of this node's former keys to its present key. Only for such a change
// does a former key still send anything: the present key is a party of it, and so can pass the payloads on.
func (p *proposal) renews(identity *tm.Identity, party string) bool {
	return slices.Contains(identity.Former, party) && p.successorOf(party) == identity.Keys[0]
}

// parties returns the parties of the proposal itself. They include absent parties, which so learn of their removal if they
// become members again.
func (p *proposal) parties() []string { return union(p.Before, p.joining()) }

// id identifies a proposal of version 4 in decisions. The proposal must have been decoded from its account's code.
func (p *proposal) id(address common.Address) common.Hash {
	return crypto.Keccak256Hash(address[:], p.codeHash[:])
}

// concerns reports whether the change takes contracts from some parties, or gives them any.
func (p *proposal) concerns(parties []string) bool {
	return slices.Equal(p.Before, parties) || slices.Equal(p.after(), parties)
}

// audience returns the parties of the transactions that propose and vote. Absent parties cannot open a group, so since version 4
// they learn of the change from its decision.
func (p *proposal) audience() []string {
	if p.isTagged {
		return p.voters()
	}
	return p.parties()
}

// voters returns the parties that have to approve.
func (p *proposal) voters() []string { return without(p.parties(), p.absent()...) }

// proposers returns the parties that can propose the change.
func (p *proposal) proposers() []string {
	if p.isImport() {
		return p.Add
	}
	return without(p.Before, p.absent()...)
}

// after returns the contracts' parties after the change.
func (p *proposal) after() []string { return without(p.parties(), p.leaving()...) }

// validate checks a proposal by its content alone, so that new parties come to the same result as the present ones.
func (p *proposal) validate() error {
	joining, leaving := p.joining(), p.leaving()
	switch {
	case len(p.Contracts) == 0 || !slices.IsSortedFunc(p.Contracts, common.Address.Cmp) ||
		len(slices.Compact(slices.Clone(p.Contracts))) < len(p.Contracts) || !isSet(p.Before) || !isSet(union(joining)):
		return errors.New("a party change needs sorted lists of contracts and parties, without duplicates")
	case p.isImport() && (len(p.Imports) != len(p.Contracts) || len(p.Before)+len(p.Children) > 0 || !isSet(p.Add) || p.movesGroup()):
		return errors.New("an import needs a digest for each contract, and only new parties")
	case len(joining)+len(leaving) == 0:
		return errors.New("a party change has to add, remove or replace a party")
	case len(union(joining, leaving)) < len(joining)+len(leaving):
		return errors.New("a party change can name each party only once")
	case overlaps(joining, p.Before) || !isSubset(leaving, p.Before):
		return errors.New("only parties can leave, and only others can join")
	case len(p.after()) == 0:
		return errors.New("at least one party has to remain")
	}
	return nil
}
