package wire

import (
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/tm"
)

// Payload versions. The private state is rebuilt by running old payloads again, so the rules of a released version never
// change. docs/explanation/private-contracts.md describes them.
const (
	Version1      = 1
	Version2      = 2
	Version3      = 3 // has the rules of version 2, and proposals that move a group; only these are sent with it
	Version4      = 4 // has a tag in its marker, and reads only final groups
	Version5      = 5 // sends payloads of version 4; its decisions name their block, and it knows the wide vote
	LatestVersion = Version5
	// VersionTagsOnly is no format. A node declares it once it ignores payloads without tags, so that nobody sends it one.
	VersionTagsOnly = 6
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

// PayloadV4 adds the fields of version 4. Its nonce only informs: the tag ties the payload to its marker.
type PayloadV4 struct {
	payloadV2
	Seen      hexutil.Uint64 `json:"seen,omitempty"`
	StoredKey []byte         `json:"storedKey,omitempty"`
}

// options are the fields of version 2 that a transaction with a stored payload can have too.
type options struct {
	Message   bool     `json:"message,omitempty"`
	Mandatory []string `json:"mandatory,omitempty"`
}

func (t *Transaction) Options() options { return options{t.Message, t.Mandatory} }

func (t *Transaction) SetOptions(o options) {
	t.Message, t.Mandatory = o.Message, o.Mandatory
}

// Encode returns the payload of a marker.
func (t *Transaction) Encode() ([]byte, error) {
	base := payloadV1{t.Version, t.From, hexutil.Uint64(t.Nonce), t.To, t.Data, hexutil.Uint64(t.Gas), t.Parties}
	if t.Version == Version1 {
		return json.Marshal(base)
	}
	if t.Signed != nil {
		base.To, base.Data, base.Gas = nil, nil, 0
	}
	return json.Marshal(PayloadV4{payloadV2{base, t.Options(), t.Signed, t.GroupChain}, hexutil.Uint64(t.Seen), t.StoredKey})
}

// Decode returns the transaction in a marker's payload, or nil if the payload is malformed or has an unknown version.
func Decode(text []byte) *Transaction {
	var p PayloadV4
	// Each version ignores the fields of later ones, whatever they hold.
	readsAs := func(fields any, first, last int) bool {
		p = PayloadV4{}
		return json.Unmarshal(text, fields) == nil && first <= p.Version && p.Version <= last
	}
	if !readsAs(&p, Version4, Version4) && !readsAs(&p.payloadV2, Version2, Version3) && !readsAs(&p.payloadV1, Version1, Version1) {
		return nil
	}
	t := &Transaction{
		Version: p.Version, From: p.From, Nonce: uint64(p.Nonce), To: p.To, Data: p.Data, Gas: uint64(p.Gas), Parties: p.Parties,
		GroupChain: p.GroupChain, Seen: uint64(p.Seen), StoredKey: p.StoredKey,
	}
	t.SetOptions(p.options)
	if len(p.Signed) > 0 {
		if t.Signed = p.Signed; t.UnpackSigned() != nil {
			return nil
		}
	}
	return t
}

func ErrOutdated(manager *tm.Client, feature string, parties []string, version int) error {
	return fmt.Errorf("%s needs this release of Quorumkit on all parties: upgrade %s",
		feature, tm.JoinWithAnd(manager.LastIdentity().Outdated(parties, version)))
}
