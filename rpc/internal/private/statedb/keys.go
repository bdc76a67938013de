package statedb

import (
	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// First byte of the keys in the store. Accounts, slots and digests have a version for each block that changed them, so that
// older blocks can be read, and blocks can be undone.
const (
	accountKey = 'a' // address, block: account
	slotKey    = 's' // address, slot, block: value without leading zeros
	childKey   = 'k' // address, hash of a child's address, block: 1; the contract has created that child
	digestKey  = 'd' // address, block: digest of the contract

	// These have versions too, but belong to no contract's digest.
	originKey    = 'g' // hash of parties, block: origin of their group, if that is not this hash
	nonceKey     = 'n' // see Lineage.noncePrefix, account, block: next nonce of the account's signed transactions
	aliasKey     = 'h' // hash that a signer computed, block: hash of the transaction on the chain; see AdmitSigned
	leftKey      = 'x' // address, block: set if this node has left the contract; to the proposal if it was removed as absent
	effectKey    = 'f' // Proposal.ID, block: effect of a change of version 4
	announcedKey = 'v' // AnnouncedName, block: the announcement
	readsKey     = 'R' // hash of parties, block: set if one of their transactions has looked for a contract of a wider group
	onTrustKey   = 'z' // address, block: the witnesses, if this node has only their word that the contract was ever created
	clashKey     = 'C' // hash of a marker, block: set if its result may differ on other parties; see NoteTaken

	sumKey      = 'l' // address: the sum behind the contract's latest digest
	codeKey     = 'c' // hash: code
	partiesKey  = 'p' // hash: keys of parties
	blockKey    = 'b' // block: StoredBlock
	markerKey   = 't' // hash of a marker: block
	missingKey  = 'm' // start of a payload's hash, block: nothing; the transaction manager did not have the payload
	unopenedKey = 'u' // account: nothing; see Unopened
	relevantKey = 'w' // block: nothing; the block has payloads for this node
	logKey      = 'e' // padded address or first topic, block: nothing; the block may have such a log
	decisionKey = 'r' // position: Decided
	waitingKey  = 'j' // hash of parties, or zero for a change of parties, position: Waiting
	promiseKey  = 'o' // hash of parties: Promise; only version 4 kept it here, and not in the journal
	untaggedKey = 'q' // hash of parties, position: hash of a marker without a tag that has run
	listedKey   = 'y' // position in a checkpoint's list, or hash of parties once their list is stored: hash of the parties; see SaveList
	incidentKey = 'i' // kind and sender: Incident
	keyLossKey  = 'L' // position of a retirement: KeyLoss

	indexedKey       = 'I' // last block in the index of logs
	untaggedUntilKey = 'Q' // last block in the index of markers without tags
	servedKey        = 'V' // see Store.Served
	checkedKey       = 'G' // last block whose results agree with the journal
	alwaysKey        = 'W' // AlwaysFor
	outdatedKey      = 'K' // see Store.OutdatedKeys
	tipKey           = 'Z' // see Store.Tip
	formatKey        = 'F'
	headKey          = 'H'
	arrivalKey       = 'A' // cursor of the transaction manager's arrivals
	sharedKey        = 'S' // SharedDigests; exists only between a clean stop and the next start
)

// keyOf joins a key's parts.
func keyOf(kind byte, parts ...[]byte) []byte {
	joined := make([]byte, 1, 64)
	joined[0] = kind
	for _, part := range parts {
		joined = append(joined, part...)
	}
	return joined
}

// keyOfChild returns the key which says that a factory has created a contract.
func keyOfChild(factory common.Address, child wire.ChildID) []byte {
	return keyOf(childKey, factory[:], child[:])
}

// First byte of the keys in the journal, which also has formatKey and promiseKey.
const (
	servedBlockKey = 'b' // block: ServedBlock
	hasRunKey      = 't' // hash of a marker without a tag: nothing; it has counted before the end of those
	lastServedKey  = 'H' // head
	tagsOnlyKey    = 'T'
	hadUntaggedKey = 'U'
	restoredKey    = 'R' // the last block that the chain has kept in its latest restore
)
