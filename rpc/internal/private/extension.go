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
	"github.com/ethereum/go-ethereum/rlp"
)

// extension is a request to extend a contract to one more party. All parties have to approve it, the new one included.
// Who asks has approved.
//
// The request has an account of its own among the private contracts: the extension is the account's code, and the votes are its
// storage. No contract can have such code, as the EVM refuses the first byte (EIP-3541), nor the nonce 0 (EIP-161).
type extension struct {
	Contract  common.Address
	Party     string         // key of the new party
	Recipient common.Address // account that votes for the new party
	Initiator common.Address // account that asked; may cancel. From here on the fields are empty in a request
	Provider  string         // key of the party that asked: it gives the state to the new one
}

const (
	notCode      = 0xef
	extensionGas = params.TxGas // that a request or a vote reports to have used
)

// Extension is a request to extend a contract, as clients see it.
type Extension struct {
	Address   common.Address // of the request, for votes
	Contract  common.Address
	Party     string
	Recipient common.Address
	Initiator common.Address
	Parties   []string // all who vote, the new party included
	HasEnded  bool     // the new party has the contract, or the request was declined or cancelled
}

// Calls that an extension's account takes, with the selectors of GoQuorum's management contract.
var (
	voteCall   = crypto.Keccak256([]byte("doVote(bool,string)"))[:4]
	cancelCall = crypto.Keccak256([]byte("finish()"))[:4]
)

// The outcome is in the first slot of an extension's account. Each party's vote is in a slot named by its key.
var (
	outcomeSlot = common.Hash{}
	approved    = common.BigToHash(common.Big1)
	declined    = common.BigToHash(common.Big2)
)

func voteSlot(party string) common.Hash { return crypto.Keccak256Hash([]byte(party)) }

// ExtensionRequest returns the data of a private transaction that asks to extend a contract. `recipient` is the account that is
// to approve it for the new party.
func ExtensionRequest(contract common.Address, party string, recipient common.Address) []byte {
	return (&extension{Contract: contract, Party: party, Recipient: recipient}).encode()
}

// ExtensionVote returns the data of a private transaction that votes. It goes to the extension's account.
func ExtensionVote(approves bool) []byte {
	vote, text := common.Hash{}, common.Hash{31: 64} // the text is empty, and begins after 64 bytes
	if approves {
		vote = approved
	}
	return slices.Concat(voteCall, vote[:], text[:], make([]byte, common.HashLength))
}

// ExtensionCancel returns the data of a private transaction that cancels an extension.
func ExtensionCancel() []byte { return slices.Clone(cancelCall) }

func (e *extension) encode() []byte {
	text, _ := rlp.EncodeToBytes(e)
	return append([]byte{notCode}, text...)
}

// decodeExtension returns nil if the code, or the data of a transaction that creates a contract, is no extension.
func decodeExtension(code []byte) *extension {
	var e extension
	if len(code) == 0 || code[0] != notCode || rlp.DecodeBytes(code[1:], &e) != nil {
		return nil
	}
	return &e
}

// isExtension tells extensions from contracts.
func (a *account) isExtension() bool { return a.Nonce == 0 }

// isExtension tells whether a transaction asks for an extension, or goes to one.
func (x *Executor) isExtension(t *Transaction) bool {
	if t.To == nil {
		return decodeExtension(t.Data) != nil
	}
	x.lock.RLock()
	defer x.lock.RUnlock()
	return x.extensions[*t.To] != nil
}

// extend runs a transaction that asks for an extension, or votes on one. It returns nil for any other transaction.
func (r *results) extend(t *privateTransaction) (*Receipt, error) {
	var refusal, err error
	receipt := t.receipt()
	receipt.GasUsed = extensionGas
	if t.To == nil {
		asked := decodeExtension(t.Data)
		if asked == nil {
			return nil, nil
		}
		address := crypto.CreateAddress(t.From, t.Nonce)
		receipt.Contract = &address
		refusal, err = r.request(t, asked, address)
	} else {
		found, failure := r.state.account(*t.To)
		if failure != nil || found == nil || !found.isExtension() || found.Parties != partiesHash(t.Parties) {
			return nil, failure
		}
		refusal, err = r.vote(t, *t.To, found)
	}
	if err != nil {
		return nil, err
	}
	if refusal != nil {
		receipt.Reason, receipt.Contract = refusal.Error(), nil
	} else {
		receipt.Status = types.ReceiptStatusSuccessful
	}
	return receipt, nil
}

// request opens an extension. The new party cannot know whether the contract's parties are right: they refuse a wrong request.
func (r *results) request(t *privateTransaction, asked *extension, address common.Address) (refusal, err error) {
	before := without(t.Parties, asked.Party)
	if len(before) == len(t.Parties) || !slices.Contains(before, t.sender) {
		return errors.New("a party of the contract has to ask, for a new party"), nil
	}
	contract, err := r.state.account(asked.Contract)
	if err != nil {
		return nil, err
	}
	if contract != nil {
		if contract.isExtension() || contract.Parties != partiesHash(before) {
			return errors.New("these are not the contract's parties"), nil
		}
		if contract.Extension != (common.Address{}) {
			return fmt.Errorf("another extension of the contract is under way, %v: wait until all parties have voted, or cancel it",
				contract.Extension), nil
		}
		contract.Extension = address
		r.state.setAccount(asked.Contract, *contract)
	}
	asked.Initiator, asked.Provider = t.From, t.sender
	code := asked.encode()
	opened := account{Code: crypto.Keccak256Hash(code), Parties: partiesHash(t.Parties)}
	r.state.codes[opened.Code] = code
	r.state.setAccount(address, opened)
	r.state.setSlot(address, voteSlot(t.sender), approved) // as in GoQuorum
	r.parties[opened.Parties] = t.Parties
	return nil, nil
}

// vote counts a party's vote, or cancels the extension.
func (r *results) vote(t *privateTransaction, address common.Address, found *account) (refusal, err error) {
	asked, err := r.state.extension(found)
	if err != nil {
		return nil, err
	}
	if outcome, err := r.state.slot(address, outcomeSlot); err != nil || outcome != (common.Hash{}) {
		return errors.New("the extension has ended"), err
	}
	if bytes.Equal(t.Data, cancelCall) {
		if t.From != asked.Initiator {
			return fmt.Errorf("only %v, which asked for the extension, can cancel it", asked.Initiator), nil
		}
		return nil, r.end(asked, address, declined)
	}
	if len(t.Data) < 4+common.HashLength || !bytes.Equal(t.Data[:4], voteCall) {
		return errors.New("an extension takes votes, doVote(bool,string), and finish()"), nil
	}
	if t.sender == asked.Party && t.From != asked.Recipient {
		return fmt.Errorf("the account %v votes for the new party", asked.Recipient), nil
	}
	if common.BytesToHash(t.Data[4:4+common.HashLength]) == (common.Hash{}) { // also after an approval: others may never vote
		return nil, r.end(asked, address, declined)
	}
	own := voteSlot(t.sender)
	if before, err := r.state.slot(address, own); err != nil || before != (common.Hash{}) {
		return errors.New("this party has approved already"), err
	}
	r.state.setSlot(address, own, approved)
	for _, party := range t.Parties {
		if vote, err := r.state.slot(address, voteSlot(party)); err != nil || vote == (common.Hash{}) {
			return nil, err
		}
	}
	r.extended = append(r.extended, address)
	return nil, r.end(asked, address, approved)
}

// end closes an extension. Where all have approved, the contract's parties change at the end of the block.
func (r *results) end(asked *extension, address common.Address, outcome common.Hash) error {
	r.state.setSlot(address, outcomeSlot, outcome)
	contract, err := r.state.account(asked.Contract)
	if err == nil && contract != nil && contract.Extension == address && outcome == declined {
		contract.Extension = common.Address{}
		r.state.setAccount(asked.Contract, *contract)
	}
	return err
}

// extension returns what an extension's account is about.
func (s *privateState) extension(found *account) (*extension, error) {
	code, err := s.code(found.Code)
	return decodeExtension(code), err
}

// Extensions returns all extensions that this node has seen, the latest included.
func (x *Executor) Extensions() ([]Extension, error) {
	x.lock.RLock()
	defer x.lock.RUnlock()
	now := &privateState{from: x.store.db, block: x.head.Number}
	var all []Extension
	for address, asked := range x.extensions {
		outcome, err := now.slot(address, outcomeSlot)
		if err != nil {
			return nil, err
		}
		// The new party has the contract once the state has arrived.
		hasContract := slices.Contains(x.contracts[asked.Contract], asked.Party)
		all = append(all, Extension{
			Address: address, Contract: asked.Contract, Party: asked.Party, Recipient: asked.Recipient, Initiator: asked.Initiator,
			Parties: x.contracts[address], HasEnded: outcome == declined || outcome == approved && hasContract,
		})
	}
	slices.SortFunc(all, func(a, b Extension) int { return a.Address.Cmp(b.Address) })
	return all, nil
}
