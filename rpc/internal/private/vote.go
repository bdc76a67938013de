package private

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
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
	outcomeSlot = common.Hash{}
	approved    = common.Hash{31: 1}
	declined    = common.Hash{31: 2}

	// The effect of an approved proposal on this node's contracts. A new party learns it later than the others.
	effectSlot = common.Hash{31: 1}
	applied    = common.Hash{31: 1}
	void       = common.Hash{31: 2}
)

func voteSlot(party string) common.Hash { return crypto.Keccak256Hash([]byte(party)) }

// ExtensionVote returns the data of a private transaction that votes. It goes to the proposal's account.
func ExtensionVote(approves bool) []byte {
	vote, text := common.Hash{}, common.Hash{31: 64} // the text is empty, and begins after 64 bytes
	if approves {
		vote = approved
	}
	return slices.Concat(voteCall, vote[:], text[:], make([]byte, common.HashLength))
}

// ExtensionCancel returns the data of a private transaction that cancels a proposal.
func ExtensionCancel() []byte { return slices.Clone(cancelCall) }

// decodeVote reports whether data is a vote, and whether the vote approves.
func decodeVote(data []byte) (approves, ok bool) {
	if len(data) < 4+common.HashLength || !bytes.Equal(data[:4], voteCall) {
		return false, false
	}
	return common.BytesToHash(data[4:4+common.HashLength]) != common.Hash{}, true
}

func isVoteOrCancel(data []byte) bool {
	_, isVote := decodeVote(data)
	return isVote || bytes.Equal(data, cancelCall)
}

// runChange runs a proposal or a vote and completes its receipt. It reports false for any other transaction.
func (r *results) runChange(t *privateTransaction, receipt *Receipt) (handled bool, err error) {
	var refusal error
	if t.To == nil {
		p := decodeProposal(t.Data, t.Parties)
		if p == nil || t.Version < p.version() {
			return false, nil
		}
		address := crypto.CreateAddress(t.From, t.Nonce)
		if refusal, err = r.propose(t, p, address); refusal == nil {
			receipt.Contract = &address
		}
	} else {
		found, failure := r.state.account(*t.To)
		if failure != nil || found == nil || !found.isProposal() || found.Parties != partiesHash(t.Parties) {
			return false, failure
		}
		refusal, err = r.vote(t, *t.To, found)
	}
	if receipt.GasUsed = proposalGas; refusal == nil {
		receipt.Status = types.ReceiptStatusSuccessful
	}
	receipt.fail(refusal)
	return true, err
}

// propose opens a proposal, which counts as the proposer's approval.
func (r *results) propose(t *privateTransaction, p *proposal, address common.Address) (refusal, err error) {
	if refusal, err := r.checkVersion(t, p); refusal != nil || err != nil {
		return refusal, err
	}
	isProtected, protectedErr := r.groups.isProtected(r.state, address)
	isInvented, inventedErr := r.state.isInvented(address, t.Parties)
	if err := errors.Join(protectedErr, inventedErr); isProtected && !(isInvented && p.isTagged) || err != nil {
		return errors.New("the proposal's address is taken"), err
	}
	if p.isExtension {
		refusal, err = r.lockForExtension(t, p, address)
	} else if refusal = p.validate(); refusal == nil {
		if !slices.Equal(t.Parties, p.audience()) || !slices.Contains(p.proposers(), t.sender) {
			refusal = errors.New("a party of the contracts has to propose the change, to all present and new parties")
		}
	}
	if refusal != nil || err != nil {
		return refusal, err
	}
	p.Initiator, p.Proposer = t.From, t.sender
	if p.isTagged { // the slots of a planted contract would count as votes; see guard.displaces
		if err := r.state.erase(address); err != nil {
			return nil, err
		}
	}
	r.state.openProposal(p, address, t.Parties)
	return nil, r.approve(p, address, t.sender)
}

func (s *privateState) openProposal(p *proposal, address common.Address, parties []string) {
	code := p.encode()
	opened := account{Code: crypto.Keccak256Hash(code), Parties: s.addGroup(parties)}
	s.codes[opened.Code] = code
	s.setAccount(address, opened)
}

// checkVersion keeps the changes with tags and those without apart, and the latter away from final groups.
func (r *results) checkVersion(t *privateTransaction, p *proposal) (refusal, err error) {
	if p.isTagged != (t.Version >= version4) {
		return errors.New("the transaction and the change have different versions: propose the change again"), nil
	} else if p.isTagged {
		return nil, nil
	}
	return r.groups.checkUntagged(r.state, p)
}

// effect returns the effect of an approved proposal on this node's contracts, or zero. Since version 4 it is not in the proposal's
// account, whose group may be held while the contracts' groups go on.
func (s *privateState) effect(p *proposal, address common.Address) (common.Hash, error) {
	if !p.isTagged {
		return s.slot(address, effectSlot)
	}
	value, err := s.read(key(effectKey, p.id(address).Bytes()))
	return common.BytesToHash(value), err
}

func (s *privateState) setEffect(p *proposal, address common.Address, effect common.Hash) {
	if p.isTagged {
		s.changes[string(key(effectKey, p.id(address).Bytes()))] = effect[:]
	} else {
		s.setSlot(address, effectSlot, effect)
	}
}

// lockForExtension applies version 1's rule that a contract has one open extension at a time. The new party cannot check
// this, so it may know an extension that the other parties have refused.
func (r *results) lockForExtension(t *privateTransaction, p *proposal, address common.Address) (refusal, err error) {
	if len(p.Before) == len(t.Parties) || !slices.Contains(p.Before, t.sender) {
		return errors.New("a party of the contract has to ask, for a new party"), nil
	}
	contract, err := r.state.account(p.Contracts[0])
	if err != nil || contract == nil {
		return nil, err
	}
	if contract.isProposal() || contract.Parties != partiesHash(p.Before) {
		return errors.New("these are not the contract's parties"), nil
	}
	if contract.Extension != (common.Address{}) {
		return errUnderWay(contract.Extension), nil
	}
	contract.Extension = address
	r.state.setAccount(p.Contracts[0], *contract)
	return nil, nil
}

func errUnderWay(extension common.Address) error {
	return fmt.Errorf("another extension of the contract is under way, %v: wait until all parties have voted, or cancel it", extension)
}

// vote counts a party's vote, or cancels the proposal.
func (r *results) vote(t *privateTransaction, address common.Address, found *account) (refusal, err error) {
	p, err := r.state.proposal(found)
	if err != nil {
		return nil, err
	}
	if refusal, err := r.checkVersion(t, p); refusal != nil || err != nil {
		return refusal, err
	}
	outcome, err := r.state.slot(address, outcomeSlot)
	approves, isVote := decodeVote(t.Data)
	if !p.isTagged && outcome == approved && isVote && !approves && slices.Contains(p.absent(), t.sender) {
		return nil, r.state.object(p, address)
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
	hasRecipient := p.isExtension || p.Recipient != common.Address{}
	if hasRecipient && slices.Contains(p.joining(), t.sender) && t.From != p.Recipient {
		return fmt.Errorf("the account %v votes for the new party", p.Recipient), nil
	}
	if !approves { // also after an approval, as other parties may never vote
		return nil, r.decline(p, address)
	}
	if before, err := r.state.slot(address, voteSlot(t.sender)); err != nil || before != (common.Hash{}) {
		return errors.New("this party has approved already"), err
	}
	return nil, r.approve(p, address, t.sender)
}

// approve records an approval. After the last one, a change without tags takes effect at the end of the block.
func (r *results) approve(p *proposal, address common.Address, party string) error {
	r.state.setSlot(address, voteSlot(party), approved)
	missing, err := r.state.missingVotes(p, address)
	if err == nil && len(missing) == 0 {
		r.state.setSlot(address, outcomeSlot, approved)
		if r.hasApprovals = true; !p.isTagged {
			r.approved = append(r.approved, address)
		}
	}
	return err
}

func (r *results) decline(p *proposal, address common.Address) error {
	r.state.setSlot(address, outcomeSlot, declined)
	contract, err := r.state.account(p.Contracts[0])
	if err == nil && contract != nil && contract.Extension == address {
		contract.Extension = common.Address{}
		r.state.setAccount(p.Contracts[0], *contract)
	}
	return err
}

// missingVotes returns the voters that have not approved.
func (s *privateState) missingVotes(p *proposal, address common.Address) (missing []string, err error) {
	for _, party := range p.voters() {
		vote, err := s.slot(address, voteSlot(party))
		if err != nil {
			return nil, err
		}
		if vote == (common.Hash{}) {
			missing = append(missing, party)
		}
	}
	return missing, nil
}
