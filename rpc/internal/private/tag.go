package private

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/tm"
)

// The data of a marker ends with a tag that only the parties of its group can compute or recognize. So a node can tell a payload
// that it lacks from one that is not for it.
const (
	tagBytes    = aes.BlockSize
	taggedBytes = tm.HashBytes - tagBytes // the start of the payload's hash, or an announcement
	// announcedBytes of an announcement name a transaction from /storeraw. The start of a payload's hash follows.
	announcedBytes = 28
)

// A tagKey is a secret of a group, for the blocks after the one that opened it.
type tagKey struct {
	// A node tries all its keys on each marker of other groups. One hash for the marker and one block of AES for each key keep
	// that cheap.
	cipher cipher.Block
	group  common.Hash
	opened uint64
	closed uint64 // its last block, or 0 while the key is in use
}

func newTagKey(secret []byte, group common.Hash, block uint64) tagKey {
	c, _ := aes.NewCipher(crypto.Keccak256([]byte("quorumkit tag key"), secret, group[:])) // the length is right
	return tagKey{cipher: c, group: group, opened: block}
}

func (k tagKey) isClosedAt(block uint64) bool { return k.closed != 0 && block > k.closed }

// markerInput returns the value that a marker's tag encrypts. It has the account and the nonce, so that a copy has no valid tag.
func markerInput(hash []byte, account common.Address, nonce uint64) []byte {
	return crypto.Keccak256([]byte("marker"), hash[:taggedBytes], account[:], number(nonce))
}

// announcementInput is markerInput for an announcement. A copy does nothing, as only the first one counts.
func announcementInput(data []byte) []byte {
	return crypto.Keccak256([]byte("announcement"), data[:taggedBytes])
}

// tagged returns the first bytes of data, followed by the tag.
func (k tagKey) tagged(data, input []byte) []byte {
	result := make([]byte, tm.HashBytes)
	copy(result, data[:taggedBytes])
	k.cipher.Encrypt(result[taggedBytes:], input)
	return result
}

// findKey returns the key that has made the tag of some data.
func findKey(keys []*tagKey, data, input []byte, block uint64) (tagKey, bool) {
	tag := make([]byte, tagBytes)
	for _, k := range keys {
		if k.cipher.Encrypt(tag, input); k.opened < block && bytes.Equal(tag, data[taggedBytes:]) {
			return *k, true
		}
	}
	return tagKey{}, false
}
