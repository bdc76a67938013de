package private

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The tests reach into a node's stores only through this file. They forge values as a dishonest member, an earlier
// release or a lost chain would have left them.

func emptyState() *statedb.State { return statedb.NewState(nil, 0) }

func storedState(s *statedb.Store, block uint64) *statedb.State { return statedb.NewState(s.Db, block) }

func storedDigest(state *statedb.State, contract common.Address) []byte {
	digest, _ := state.Read(statedb.Key(statedb.DigestKey, contract[:]))
	return digest
}

func (x *Node) sumOfStoredValues(contract common.Address, block uint64) (*statedb.Sum, error) {
	return statedb.SumAt(x.Store.Db, contract, block)
}

func (x *Node) hasLeft(contract common.Address, block uint64) bool {
	isLeft, _ := storedState(x.Store, block).Has(statedb.Key(statedb.LeftKey, contract[:]))
	return isLeft
}

func (x *Node) hasStoredMarker(tx common.Hash, block uint64) bool {
	at, _ := statedb.Read(x.Store.Db, statedb.Key(statedb.MarkerKey, tx[:]))
	return slices.Equal(at, wire.Number(block))
}

func (x *Node) storedDecisions() (count int) {
	statedb.Each(x.Store.Db, statedb.Key(statedb.DecisionKey), nil, func(_, _ []byte) (bool, error) { count++; return true, nil })
	return count
}

// indexedBlocks returns the blocks that a query for logs reads.
func (x *Node) indexedBlocks(from, to uint64, addresses []common.Address, topics [][]common.Hash) []uint64 {
	blocks, _ := ledger.BlocksWithLogs(x.Store.Db, from, to, addresses, topics)
	return blocks
}

// copyOpenStores copies the state and the journal as a kill would leave them.
func (x *Node) copyOpenStores(to string) error {
	return errors.Join(x.Store.Db.Checkpoint(to, pebble.WithFlushedWAL()), x.Journal.Db.Checkpoint(to+statedb.JournalSuffix, pebble.WithFlushedWAL()))
}

// forgeOrigin gives a group another origin, and so another chain id, from a block on.
func (x *Node) forgeOrigin(parties []string, origin common.Hash, block uint64) {
	x.Store.Db.Set(statedb.Versioned(statedb.Key(statedb.OriginKey, wire.PartiesHash(parties).Bytes()), block), origin.Bytes(), nil)
}

func (x *Node) forgeNonce(group statedb.Lineage, account common.Address, nonce, block uint64) {
	x.Store.Db.Set(statedb.Versioned(group.NonceKey(account), block), wire.Number(nonce), nil)
}

func (x *Node) forgeDeclined(change common.Address, block uint64) {
	x.Store.Db.Set(statedb.Versioned(statedb.Key(statedb.SlotKey, change[:], statedb.OutcomeSlot[:]), block), statedb.Declined[:], nil)
}

func (x *Node) forgeApplied(change common.Hash, block uint64) {
	x.Store.Db.Set(statedb.Versioned(statedb.Key(statedb.EffectKey, change[:]), block), statedb.Applied[:], nil)
}

func (x *Node) forgeHead(block uint64, hash common.Hash) {
	statedb.Save(x.Store.Db, statedb.Key(statedb.HeadKey), statedb.Head{Number: block, Hash: hash, Scanned: block}, nil)
}

func (x *Node) forgeLastServed(block uint64) {
	statedb.Save(x.Journal.Db, statedb.Key(statedb.LastServedKey), statedb.Head{Number: block}, nil)
}

func (x *Node) forgePromise(parties []string, promise statedb.Promise) {
	statedb.Save(x.Journal.Db, statedb.Key(statedb.PromiseKey, wire.PartiesHash(parties).Bytes()), promise, nil)
}

// forgeDigestAndNonce completes an invented contract without storage, and gives an account the nonce 1 in its group.
func forgeDigestAndNonce(state *statedb.State, contract common.Address, group statedb.Lineage, account common.Address) {
	sum := new(statedb.Sum)
	sum.Replace(nil, nil, state.Changes[string(statedb.Key(statedb.AccountKey, contract[:]))])
	state.Changes[string(statedb.Key(statedb.DigestKey, contract[:]))] = sum.Digest(contract).Bytes()
	state.Changes[string(group.NonceKey(account))] = wire.Number(1)
}

func (x *Node) dropStagedSlots() {
	x.Staged.Db.DeleteRange(statedb.Key(statedb.SlotKey), statedb.UpperBound(statedb.Key(statedb.SlotKey)), nil)
}

func (x *Node) dropLogIndex() error {
	logs := statedb.Key(statedb.LogKey)
	return errors.Join(x.Store.Db.DeleteRange(logs, statedb.UpperBound(logs), pebble.Sync), x.Store.Db.Delete(statedb.Key(statedb.IndexedKey), pebble.Sync))
}

// writeFormat1 gives a stopped node the journal that format 1 had for a block with one write to a contract.
func (x *Node) writeFormat1(r *wire.Receipt, genesis *common.Hash) error {
	block, contract := r.Block, r.To
	key := statedb.Key(statedb.ServedBlockKey, wire.Number(block))
	var entry statedb.ServedBlock
	if _, err := x.Journal.Load(key, &entry); err != nil {
		return err
	}
	digest, _ := statedb.ReadAt(x.Store.Db, statedb.Key(statedb.DigestKey, contract[:]), block)
	digests, _ := rlp.EncodeToBytes([][]byte{digest})
	group := entry.Groups[0]
	receipt, _ := rlp.EncodeToBytes([]any{r.Transaction, r.From, r.Contract, r.Status, r.GasUsed, r.Logs, r.Revert})
	old := []any{group.Group, []any{[]any{r.Index, crypto.Keccak256(receipt)[:16]}}, crypto.Keccak256(digests)[:16], false, group.WrittenAt}
	statedb.Save(x.Journal.Db, key, []any{entry.Hash, []any{old}}, nil)
	return statedb.Save(x.Journal.Db, statedb.Key(statedb.FormatKey), []any{uint64(1), genesis}, nil)
}
