package wire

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
	TaggedBytes = tm.HashBytes - tagBytes // the start of the payload's hash, or an announcement
	// AnnouncedBytes of an announcement name a transaction from /storeraw. The start of a payload's hash follows.
	AnnouncedBytes = 28
)

// A TagKey is a secret of a group, for the blocks after the one that opened it.
type TagKey struct {
	// A node tries all its keys on each marker of other groups. One hash for the marker and one block of AES for each key keep
	// that cheap.
	cipher cipher.Block
	Group  common.Hash
	Opened uint64
	Closed uint64 // its last block, or 0 while the key is in use
}

func NewTagKey(secret []byte, group common.Hash, block uint64) TagKey {
	c, _ := aes.NewCipher(crypto.Keccak256([]byte("quorumkit tag key"), secret, group[:])) // the length is right
	return TagKey{cipher: c, Group: group, Opened: block}
}

func (k TagKey) IsClosedAt(block uint64) bool { return k.Closed != 0 && block > k.Closed }

// MarkerInput returns the value that a marker's tag encrypts. It has the account and the nonce, so that a copy has no valid tag.
func MarkerInput(hash []byte, account common.Address, nonce uint64) []byte {
	return crypto.Keccak256([]byte("marker"), hash[:TaggedBytes], account[:], Number(nonce))
}

// AnnouncementInput is MarkerInput for an announcement. A copy does nothing, as only the first one counts.
func AnnouncementInput(data []byte) []byte {
	return crypto.Keccak256([]byte("announcement"), data[:TaggedBytes])
}

// Tagged returns the first bytes of data, followed by the tag.
func (k TagKey) Tagged(data, input []byte) []byte {
	result := make([]byte, tm.HashBytes)
	copy(result, data[:TaggedBytes])
	k.cipher.Encrypt(result[TaggedBytes:], input)
	return result
}

// FindKey returns the key that has made the tag of some data.
func FindKey(keys []*TagKey, data, input []byte, block uint64) (TagKey, bool) {
	tag := make([]byte, tagBytes)
	for _, k := range keys {
		if k.cipher.Encrypt(tag, input); k.Opened < block && bytes.Equal(tag, data[TaggedBytes:]) {
			return *k, true
		}
	}
	return TagKey{}, false
}
