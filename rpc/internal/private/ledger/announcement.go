package ledger

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/private/evm"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A transaction from /storeraw is signed with the hash of its data, and so has no room for a tag. The node first sends a tagged
// marker that names the transaction and a payload for it: the announcement.

// AnnouncedName returns the bytes by which an announcement names a transaction.
func AnnouncedName(tx common.Hash) []byte {
	return crypto.Keccak256([]byte("quorumkit announced"), tx[:])[:wire.AnnouncedBytes]
}

// noteAnnouncement keeps an announcement for one of this node's groups. Only the chain's first marker that names a transaction
// counts, whoever it is for. Otherwise one creation could run in two groups, and collide only on the nodes that are in both.
func (r *blockRun) noteAnnouncement(c *statedb.Candidate) error {
	name := c.Tx.Data()[:wire.AnnouncedBytes]
	first := slices.IndexFunc(r.block.Candidates, func(each *statedb.Candidate) bool { return evm.Names(each.Tx, name) })
	isTaken, err := r.chain.WasNamed(r.ctx, r.State, name)
	if err == nil && !isTaken && r.block.Candidates[first] == c {
		r.State.SetAnnouncement(name, c.Tx.Data())
		r.IsRelevant = true
	}
	return err
}

// Announced returns the payload with which a transaction from /storeraw has run, or nil if it has no announcement.
func (r *Reader) Announced(ctx context.Context, tx common.Hash) (*wire.Transaction, error) {
	data, err := r.Store.StateAt(r.Block()).Announcement(AnnouncedName(tx))
	if len(data) == 0 {
		return nil, err
	}
	return r.Payload(ctx, data[wire.AnnouncedBytes:wire.TaggedBytes])
}

// runStored runs a transaction that may be its own marker.
func (r *blockRun) runStored(c *statedb.Candidate) error {
	data, err := r.State.Announcement(AnnouncedName(c.Tx.Hash()))
	if err != nil {
		return err
	} else if len(data) == 0 {
		return r.runUntagged(c)
	}
	k, _ := r.Registry.KeyOf(data, wire.AnnouncementInput(data), r.block.Number(), common.Hash{})
	name := data[wire.AnnouncedBytes:wire.TaggedBytes]
	payloads, err := r.manager.Payloads(r.ctx, [][]byte{name})
	if err != nil {
		return err
	}
	if payloads[0] == nil {
		r.Missing = append(r.Missing, name)
	}
	return r.runTagged(c, k, name, payloads[0])
}
