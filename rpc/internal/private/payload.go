package private

import (
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/tm"
)

// Payload versions. The private state is rebuilt by running old payloads again, so the rules of a released version never
// change. docs/explanation/private-contracts.md describes them.
const (
	version1      = 1
	version2      = 2
	version3      = 3 // has the rules of version 2, and proposals that move a group; only these are sent with it
	version4      = 4 // has a tag in its marker, and reads only final groups
	version5      = 5 // sends payloads of version 4; its decisions name their block, and it knows the wide vote
	latestVersion = version5
)

// payloadV1 is the JSON that a marker's hash stands for.
type payloadV1 struct {
	Version int             `json:"version"`
	From    common.Address  `json:"from"`
	Nonce   hexutil.Uint64  `json:"nonce"`
	To      *common.Address `json:"to"`
	Data    hexutil.Bytes   `json:"data"`
	Gas     hexutil.Uint64  `json:"gas"`
	Parties []string        `json:"parties"`
}

// payloadV2 adds the fields of version 2. With Signed, the fields To, Data and Gas are empty.
type payloadV2 struct {
	payloadV1
	options
	Signed     hexutil.Bytes `json:"signed,omitempty"`
	GroupChain bool          `json:"groupChain,omitempty"`
}

// payloadV4 adds the fields of version 4. Its nonce only informs: the tag ties the payload to its marker.
type payloadV4 struct {
	payloadV2
	Seen      hexutil.Uint64 `json:"seen,omitempty"`
	StoredKey []byte         `json:"storedKey,omitempty"`
}

// options are the fields of version 2 that a transaction with a stored payload can have too.
type options struct {
	Message   bool     `json:"message,omitempty"`
	Mandatory []string `json:"mandatory,omitempty"`
}

// terms accompany a stored payload, which is bare data. Version 1 has none.
type terms struct {
	Version int `json:"version"`
	options
}

func (t *Transaction) options() options { return options{t.Message, t.Mandatory} }

func (t *Transaction) setOptions(o options) {
	t.Message, t.Mandatory = o.Message, o.Mandatory
}

// encode returns the payload of a marker.
func (t *Transaction) encode() ([]byte, error) {
	base := payloadV1{t.Version, t.From, hexutil.Uint64(t.Nonce), t.To, t.Data, hexutil.Uint64(t.Gas), t.Parties}
	if t.Version == version1 {
		return json.Marshal(base)
	}
	if t.Signed != nil {
		base.To, base.Data, base.Gas = nil, nil, 0
	}
	return json.Marshal(payloadV4{payloadV2{base, t.options(), t.Signed, t.GroupChain}, hexutil.Uint64(t.Seen), t.storedKey})
}

// encodeTerms returns the terms of a stored payload.
func (t *Transaction) encodeTerms() ([]byte, error) {
	if t.Version == version1 {
		return nil, nil
	}
	return json.Marshal(terms{t.Version, t.options()})
}

// decode returns the transaction in a marker's payload, or nil if the payload is malformed or has an unknown version.
func decode(text []byte) *Transaction {
	var p payloadV4
	// Each version ignores the fields of later ones, whatever they hold.
	readsAs := func(fields any, first, last int) bool {
		p = payloadV4{}
		return json.Unmarshal(text, fields) == nil && first <= p.Version && p.Version <= last
	}
	if !readsAs(&p, version4, version4) && !readsAs(&p.payloadV2, version2, version3) && !readsAs(&p.payloadV1, version1, version1) {
		return nil
	}
	t := &Transaction{
		Version: p.Version, From: p.From, Nonce: uint64(p.Nonce), To: p.To, Data: p.Data, Gas: uint64(p.Gas), Parties: p.Parties,
		GroupChain: p.GroupChain, Seen: uint64(p.Seen), storedKey: p.StoredKey,
	}
	t.setOptions(p.options)
	if len(p.Signed) > 0 {
		if t.Signed = p.Signed; t.unpackSigned() != nil {
			return nil
		}
	}
	return t
}

// decodeStored returns the transaction for a stored payload, or nil if its terms are malformed or have a later version
// than 3. Those come with an announcement.
func decodeStored(tx *types.Transaction, sender common.Address, found *tm.Payload) *Transaction {
	t := &Transaction{
		Version: version1, From: sender, Nonce: tx.Nonce(), To: tx.To(), Data: found.Payload, Gas: tx.Gas(), Parties: found.Parties,
	}
	if len(found.Terms) == 0 {
		return t
	}
	var agreed terms
	if json.Unmarshal(found.Terms, &agreed) != nil || agreed.Version < version2 || agreed.Version > version3 {
		return nil
	}
	t.Version = agreed.Version
	t.setOptions(agreed.options)
	return t
}

func errOutdated(manager *tm.Client, feature string, parties []string, version int) error {
	return fmt.Errorf("%s needs this release of Quorumkit on all parties: upgrade %s",
		feature, tm.JoinWithAnd(manager.LastIdentity().Outdated(parties, version)))
}
