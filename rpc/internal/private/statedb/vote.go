package statedb

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// proposalGas is the gas that a proposal or a vote reports as used.
const proposalGas = params.TxGas

// Calls that a proposal's account takes, with the selectors of GoQuorum's management contract.
var (
	voteCall   = crypto.Keccak256([]byte("doVote(bool,string)"))[:4]
	cancelCall = crypto.Keccak256([]byte("finish()"))[:4]
)

// Slots of a proposal's account, and their values. Each party's vote is in a slot of its own.
var (
	OutcomeSlot = common.Hash{}
	Approved    = common.Hash{31: 1}
	Declined    = common.Hash{31: 2}

	// The effect of an approved proposal on this node's contracts. A new party learns it later than the others.
	effectSlot = common.Hash{31: 1}
	Applied    = common.Hash{31: 1}
	Void       = common.Hash{31: 2}
)

func voteSlot(party string) common.Hash { return crypto.Keccak256Hash([]byte(party)) }

// ExtensionVote returns the data of a private transaction that votes. It goes to the proposal's account.
func ExtensionVote(approves bool) []byte {
	vote, text := common.Hash{}, common.Hash{31: 64} // the text is empty, and begins after 64 bytes
	if approves {
		vote = Approved
	}
	return slices.Concat(voteCall, vote[:], text[:], make([]byte, common.HashLength))
}

// ExtensionCancel returns the data of a private transaction that cancels a proposal.
func ExtensionCancel() []byte { return slices.Clone(cancelCall) }

// DecodeVote reports whether data is a vote, and whether the vote approves.
func DecodeVote(data []byte) (approves, ok bool) {
	if len(data) < 4+common.HashLength || !bytes.Equal(data[:4], voteCall) {
		return false, false
	}
	return common.BytesToHash(data[4:4+common.HashLength]) != common.Hash{}, true
}

func IsVoteOrCancel(data []byte) bool {
	_, isVote := DecodeVote(data)
	return isVote || bytes.Equal(data, cancelCall)
}

// RunChange runs a proposal or a vote and completes its receipt. It reports false for any other transaction.
func (r *Results) RunChange(t *Placed, receipt *wire.Receipt) (handled bool, err error) {
	var refusal error
	if t.To == nil {
		p := wire.DecodeProposal(t.Data, t.Parties)
		if p == nil || t.Version < p.Version() {
			return false, nil
		}
		address := crypto.CreateAddress(t.From, t.Nonce)
		if refusal, err = r.propose(t, p, address); refusal == nil {
			receipt.Contract = &address
		}
	} else {
		found, failure := r.State.Account(*t.To)
		if failure != nil || found == nil || !found.IsProposal() || found.Parties != wire.PartiesHash(t.Parties) {
			return false, failure
		}
		refusal, err = r.vote(t, *t.To, found)
	}
	if receipt.GasUsed = proposalGas; refusal == nil {
		receipt.Status = types.ReceiptStatusSuccessful
	}
	receipt.Fail(refusal)
	return true, err
}

var ErrAddressTaken = errors.New("the proposal's address is taken")

// propose opens a proposal, which counts as the proposer's approval.
func (r *Results) propose(t *Placed, p *wire.Proposal, address common.Address) (refusal, err error) {
	if refusal, err := r.checkVersion(t, p); refusal != nil || err != nil {
		return refusal, err
	}
	var isProtected bool
	var protectedErr error
	if p.IsTagged {
		isProtected, protectedErr = r.State.registry.IsKeptFrom(r.State, address, wire.PartiesHash(t.Parties))
	} else {
		isProtected, protectedErr = r.State.registry.IsProtected(r.State, address)
	}
	isInvented, inventedErr := r.State.IsInvented(address, &t.Transaction)
	if err := errors.Join(protectedErr, inventedErr); isProtected && !(isInvented && p.IsTagged) || err != nil {
		return ErrAddressTaken, errors.Join(err, r.State.NoteTaken(t, address))
	}
	if p.IsExtension {
		refusal, err = r.lockForExtension(t, p, address)
	} else if refusal = p.Validate(); refusal == nil {
		if !slices.Equal(t.Parties, p.Audience()) || !slices.Contains(p.Proposers(), t.Sender) {
			refusal = errors.New("a party of the contracts has to propose the change, to all present and new parties")
		}
	}
	if refusal != nil || err != nil {
		return refusal, err
	}
	p.Initiator, p.Proposer = t.From, t.Sender
	if p.IsTagged { // the slots of a planted contract would count as votes; see Overlay.displaces
		if err := r.State.Erase(address); err != nil {
			return nil, err
		}
	}
	r.State.openProposal(p, address, t.Parties)
	return nil, r.approve(p, address, t.Sender)
}

func (s *State) openProposal(p *wire.Proposal, address common.Address, parties []string) {
	code := p.Encode()
	opened := Account{Code: crypto.Keccak256Hash(code), Parties: s.AddGroup(parties)}
	s.codes[opened.Code] = code
	s.SetAccount(address, opened)
}

// checkVersion keeps the changes with tags and those without apart, and the latter away from final groups.
func (r *Results) checkVersion(t *Placed, p *wire.Proposal) (refusal, err error) {
	if p.IsTagged != (t.Version >= wire.Version4) {
		return errors.New("the transaction and the change have different versions: propose the change again"), nil
	} else if p.IsTagged {
		return nil, nil
	}
	return r.State.registry.CheckUntagged(r.State, p)
}

// Effect returns the effect of an approved proposal on this node's contracts, or zero. Since version 4 it is not in the proposal's
// account, whose group may be held while the contracts' groups go on.
func (s *State) Effect(p *wire.Proposal, address common.Address) (common.Hash, error) {
	if !p.IsTagged {
		return s.Slot(address, effectSlot)
	}
	value, err := s.read(keyOf(effectKey, p.ID(address).Bytes()))
	return common.BytesToHash(value), err
}

func (s *State) SetEffect(p *wire.Proposal, address common.Address, effect common.Hash) {
	if p.IsTagged {
		s.changes[string(keyOf(effectKey, p.ID(address).Bytes()))] = effect[:]
	} else {
		s.SetSlot(address, effectSlot, effect)
	}
}

// vote counts a party's vote, or cancels the proposal.
func (r *Results) vote(t *Placed, address common.Address, found *Account) (refusal, err error) {
	p, err := r.State.Proposal(found)
	if err != nil {
		return nil, err
	}
	if refusal, err := r.checkVersion(t, p); refusal != nil || err != nil {
		return refusal, err
	}
	outcome, err := r.State.Slot(address, OutcomeSlot)
	approves, isVote := DecodeVote(t.Data)
	if !p.IsTagged && outcome == Approved && isVote && !approves && slices.Contains(p.Absent(), t.Sender) {
		return nil, r.State.object(p, address)
	}
	if err != nil || outcome != (common.Hash{}) {
		return errors.New("the extension has ended"), err
	}
	if bytes.Equal(t.Data, cancelCall) {
		if t.From != p.Initiator {
			return fmt.Errorf("only %v, which asked for the extension, can cancel it", p.Initiator), nil
		}
		return nil, r.decline(p, address)
	}
	if !isVote {
		return errors.New("an extension takes votes, doVote(bool,string), and finish()"), nil
	}
	hasRecipient := p.IsExtension || p.Recipient != common.Address{}
	if hasRecipient && slices.Contains(p.Joining(), t.Sender) && t.From != p.Recipient {
		return fmt.Errorf("the account %v votes for the new party", p.Recipient), nil
	}
	if !approves { // also after an approval, as other parties may never vote
		return nil, r.decline(p, address)
	}
	if before, err := r.State.Slot(address, voteSlot(t.Sender)); err != nil || before != (common.Hash{}) {
		return errors.New("this party has approved already"), err
	}
	return nil, r.approve(p, address, t.Sender)
}

// approve records an approval. After the last one, a change without tags takes effect at the end of the block.
func (r *Results) approve(p *wire.Proposal, address common.Address, party string) error {
	r.State.SetSlot(address, voteSlot(party), Approved)
	missing, err := r.State.MissingVotes(p, address)
	if err == nil && len(missing) == 0 {
		r.State.SetSlot(address, OutcomeSlot, Approved)
		if r.HasApprovals = true; !p.IsTagged {
			r.Approved = append(r.Approved, address)
		}
	}
	return err
}

func (r *Results) decline(p *wire.Proposal, address common.Address) error {
	r.State.SetSlot(address, OutcomeSlot, Declined)
	contract, err := r.State.Account(p.Contracts[0])
	if err == nil && contract != nil && contract.Extension == address {
		contract.Extension = common.Address{}
		r.State.SetAccount(p.Contracts[0], *contract)
	}
	return err
}

// MissingVotes returns the voters that have not approved.
func (s *State) MissingVotes(p *wire.Proposal, address common.Address) (missing []string, err error) {
	for _, party := range p.Voters() {
		vote, err := s.Slot(address, voteSlot(party))
		if err != nil {
			return nil, err
		}
		if vote == (common.Hash{}) {
			missing = append(missing, party)
		}
	}
	return missing, nil
}

// IsProposal reports whether the account holds a proposal rather than a contract.
func (a *Account) IsProposal() bool { return a.Nonce == 0 }

// Proposal returns the proposal in an account.
func (s *State) Proposal(found *Account) (*wire.Proposal, error) {
	code, err := s.Code(found.Code)
	if err != nil {
		return nil, err
	}
	parties, err := s.Parties(found.Parties)
	return wire.DecodeProposal(code, parties), err
}

var errNotPrivate = errors.New("no private contract of this node's")

func NotPrivate(a common.Address) error { return fmt.Errorf("%v is %w", a, errNotPrivate) }
