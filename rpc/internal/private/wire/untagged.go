package wire

import (
	"encoding/json"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/tm"
)

// This file has the formats that only versions 1 to 3 use.

// terms accompany a stored payload, which is bare data. Version 1 has none.
type terms struct {
	Version int `json:"version"`
	options
}

// EncodeTerms returns the terms of a stored payload.
func (t *Transaction) EncodeTerms() ([]byte, error) {
	if t.Version == Version1 {
		return nil, nil
	}
	return json.Marshal(terms{t.Version, t.Options()})
}

// DecodeStored returns the transaction for a stored payload, or nil if its terms are malformed or have a later version
// than 3. Those come with an announcement.
func DecodeStored(tx *types.Transaction, sender common.Address, found *tm.Payload) *Transaction {
	t := &Transaction{
		Version: Version1, From: sender, Nonce: tx.Nonce(), To: tx.To(), Data: found.Payload, Gas: tx.Gas(), Parties: found.Parties,
	}
	if len(found.Terms) == 0 {
		return t
	}
	var agreed terms
	if json.Unmarshal(found.Terms, &agreed) != nil || agreed.Version < Version2 || agreed.Version > Version3 {
		return nil
	}
	t.Version = agreed.Version
	t.SetOptions(agreed.options)
	return t
}

// extension is version 1's form of a proposal: one more party for one contract.
type extension struct {
	Contract  common.Address
	Party     string
	Recipient common.Address
	Initiator common.Address
	Proposer  string
}

// ExtensionRequest returns the data of a private transaction that proposes one more party for a contract. The recipient is
// the account that votes for the new party.
func ExtensionRequest(contract common.Address, party string, recipient common.Address) []byte {
	return (&Proposal{Contracts: []common.Address{contract}, Add: []string{party}, Recipient: recipient, IsExtension: true}).Encode()
}
