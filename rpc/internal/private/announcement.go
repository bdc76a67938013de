package private

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/tm"
)

// A transaction from /storeraw is signed with the hash of its data, and so has no room for a tag. The node first sends a tagged
// marker that names the transaction and a payload for it: the announcement.

// announcedName returns the bytes by which an announcement names a transaction.
func announcedName(tx common.Hash) []byte {
	return crypto.Keccak256([]byte("quorumkit announced"), tx[:])[:announcedBytes]
}

// noteAnnouncement keeps an announcement for one of this node's groups. Only the chain's first marker that names a transaction
// counts, whoever it is for. Otherwise one creation could run in two groups, and collide only on the nodes that are in both.
func (r *blockRun) noteAnnouncement(c *candidate) error {
	name := c.tx.Data()[:announcedBytes]
	first := slices.IndexFunc(r.block.candidates, func(each *candidate) bool { return names(each.tx, name) })
	isTaken, err := r.chain.wasNamed(r.ctx, r.state, name)
	if err == nil && !isTaken && r.block.candidates[first] == c {
		r.state.changes[string(key(announcedKey, name))], r.isRelevant = c.tx.Data(), true
	}
	return err
}

func names(tx *types.Transaction, name []byte) bool {
	return len(tx.Data()) == tm.HashBytes && bytes.HasPrefix(tx.Data(), name)
}

// wasNamed reports whether a transaction up to the state's block starts with a name. No payload has such a hash, so the index of
// missing payloads has each block with such a transaction. That index differs between nodes, and can have blocks of a chain that
// was replaced, so only the block itself decides.
func (c *chain) wasNamed(ctx context.Context, state *privateState, name []byte) (found bool, err error) {
	err = each(state.from, key(missingKey, name), nil, func(at, _ []byte) (bool, error) {
		block := binary.BigEndian.Uint64(at[len(at)-8:])
		if block > state.block {
			return true, nil
		}
		var raw hexutil.Bytes
		if err := c.geth.CallContext(ctx, &raw, "debug_getRawBlock", hexutil.Uint64(block)); err != nil {
			return false, err
		}
		whole, err := decodeBlock(raw, block)
		found = err == nil && slices.ContainsFunc(whole.Transactions(), func(tx *types.Transaction) bool { return names(tx, name) })
		return !found, err
	})
	return found, err
}

// runStored runs a transaction that may be its own marker.
func (r *blockRun) runStored(c *candidate) error {
	data, err := r.state.read(key(announcedKey, announcedName(c.tx.Hash())))
	if err != nil {
		return err
	} else if len(data) == 0 {
		return r.runUntagged(c)
	}
	k, _ := r.registry.keyOf(data, announcementInput(data), r.block.number(), common.Hash{})
	name := data[announcedBytes:taggedBytes]
	payloads, err := r.manager.Payloads(r.ctx, [][]byte{name})
	if err != nil {
		return err
	}
	if payloads[0] == nil {
		r.missing = append(r.missing, name)
	}
	return r.runTagged(c, k, name, payloads[0])
}

// belongsTo reports whether the sender of a public transaction has authorized a payload of version 4.
func (c *candidate) belongsTo(t *Transaction, sender string) bool {
	if t.From != c.account || c.isMarker() {
		return t.From == c.account && t.storedKey == nil
	}
	hasSameTarget := t.To == nil && c.tx.To() == nil || t.To != nil && c.tx.To() != nil && *t.To == *c.tx.To()
	return hasSameTarget && t.Gas == c.tx.Gas() && t.Signed == nil && !t.GroupChain &&
		bytes.Equal(tm.StoredHash(t.Data, t.storedKey, sender), c.tx.Data())
}

// announce delivers the payload of a stored transaction, and waits until its announcement is in a block.
func (s *Sender) announce(ctx context.Context, d *draft, tx *types.Transaction) error {
	name := announcedName(tx.Hash())
	isNamed := func() bool {
		state, done := s.latestState()
		defer done()
		isNamed, _ := s.chain.wasNamed(ctx, state, name) // after an error the wait below fails
		return isNamed
	}
	if !isNamed() { // a client may send the same transaction again
		hash, err := s.send(ctx, d)
		if err != nil {
			return err
		}
		data := slices.Concat(name, hash)
		if _, err := s.keeper.publish(ctx, d.key.tagged(data, announcementInput(data)), d.From); err != nil {
			return err
		}
		if err := s.keeper.awaitChain(ctx, isNamed); err != nil {
			return err
		}
	}
	state, done := s.latestState()
	defer done()
	first, err := state.read(key(announcedKey, name))
	if err == nil && (len(first) == 0 || !bytes.Equal(first, d.key.tagged(first, announcementInput(first)))) {
		err = errors.New("another marker on the chain has claimed this transaction: store its data and sign it again")
	}
	return err
}
