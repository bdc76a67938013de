package statedb

import (
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// First byte of the keys in the store. Accounts, slots and digests have a version for each block that changed them, so that
// older blocks can be read, and blocks can be undone.
const (
	AccountKey = 'a' // address, block: account
	SlotKey    = 's' // address, slot, block: value without leading zeros
	ChildKey   = 'k' // address, hash of a child's address, block: 1; the contract has created that child
	DigestKey  = 'd' // address, block: digest of the contract

	// These have versions too, but belong to no contract's digest.
	OriginKey    = 'g' // hash of parties, block: origin of their group, if that is not this hash
	NonceKey     = 'n' // see Lineage.noncePrefix, account, block: next nonce of the account's signed transactions
	AliasKey     = 'h' // hash that a signer computed, block: hash of the transaction on the chain; see AdmitSigned
	LeftKey      = 'x' // address, block: set if this node has left the contract; to the proposal if it was removed as absent
	EffectKey    = 'f' // Proposal.ID, block: effect of a change of version 4
	AnnouncedKey = 'v' // AnnouncedName, block: the announcement
	ReadsKey     = 'R' // hash of parties, block: set if one of their transactions has looked for a contract of a wider group
	OnTrustKey   = 'z' // address, block: the witnesses, if this node has only their word that the contract was ever created
	ClashKey     = 'C' // hash of a marker, block: set if its result may differ on other parties; see NoteTaken

	SumKey      = 'l' // address: the sum behind the contract's latest digest
	CodeKey     = 'c' // hash: code
	PartiesKey  = 'p' // hash: keys of parties
	BlockKey    = 'b' // block: StoredBlock
	MarkerKey   = 't' // hash of a marker: block
	MissingKey  = 'm' // start of a payload's hash, block: nothing; the transaction manager did not have the payload
	UnopenedKey = 'u' // account: nothing; see unopened
	RelevantKey = 'w' // block: nothing; the block has payloads for this node
	LogKey      = 'e' // padded address or first topic, block: nothing; the block may have such a log
	DecisionKey = 'r' // position: Decided
	WaitingKey  = 'j' // hash of parties, or zero for a change of parties, position: Waiting
	PromiseKey  = 'o' // hash of parties: Promise; only version 4 kept it here, and not in the journal
	UntaggedKey = 'q' // hash of parties, position: hash of a marker without a tag that has run
	ListedKey   = 'y' // position in a checkpoint's list, or hash of parties once their list is stored: hash of the parties; see SaveList
	IncidentKey = 'i' // kind and sender: Incident
	KeyLossKey  = 'L' // position of a retirement: KeyLoss

	IndexedKey       = 'I' // last block in the index of logs
	UntaggedUntilKey = 'Q' // last block in the index of markers without tags
	ServedKey        = 'V' // see noteServed
	CheckedKey       = 'G' // last block whose results agree with the journal
	AlwaysKey        = 'W' // see loadAlwaysSince
	OutdatedKey      = 'K' // see noteOutdatedKeys
	TipKey           = 'Z' // see Executor.tip
	FormatKey        = 'F'
	HeadKey          = 'H'
	ArrivalKey       = 'A' // cursor of the transaction manager's arrivals
	SharedKey        = 'S' // sharedDigests; exists only between a clean stop and the next start
)

// Key joins a key's parts.
func Key(kind byte, parts ...[]byte) []byte {
	joined := make([]byte, 1, 64)
	joined[0] = kind
	for _, part := range parts {
		joined = append(joined, part...)
	}
	return joined
}

// KeyOfChild returns the key which says that a factory has created a contract.
func KeyOfChild(factory common.Address, child wire.ChildID) []byte {
	return Key(ChildKey, factory[:], child[:])
}
