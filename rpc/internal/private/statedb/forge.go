package statedb

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// A Forger leaves a node's stores as a dishonest member, a crash or an earlier release would. Only the tests of whole nodes use it. They
// are in another package, and so cannot build keys.
type Forger struct {
	Store   *Store
	Journal *Journal
}

func (f Forger) set(key []byte, block uint64, value []byte) {
	if err := f.Store.db.Set(withVersion(key, block), value, nil); err != nil {
		panic(err)
	}
}

func (f Forger) SetOrigin(g Lineage, block uint64) {
	f.set(keyOf(originKey, g.Parties[:]), block, g.Origin[:])
}

func (f Forger) SetNonce(g Lineage, account common.Address, nonce, block uint64) {
	f.set(g.nonceKey(account), block, wire.Number(nonce))
}

func (f Forger) SetDeclined(proposal common.Address, block uint64) {
	f.set(keyOf(slotKey, proposal[:], OutcomeSlot[:]), block, Declined[:])
}

func (f Forger) SetApplied(change common.Hash, block uint64) {
	f.set(keyOf(effectKey, change[:]), block, Applied[:])
}

func (f Forger) drop(kind byte) error {
	return f.Store.db.DeleteRange(keyOf(kind), upperBound(keyOf(kind)), pebble.Sync)
}

func (f Forger) DropSlots() error { return f.drop(slotKey) }

func (f Forger) DropLogIndex() error { return errors.Join(f.drop(logKey), f.drop(indexedKey)) }

// CopyTo copies the open stores as a kill would leave them.
func (f Forger) CopyTo(path string) error {
	return errors.Join(f.Store.db.Checkpoint(path, pebble.WithFlushedWAL()), f.Journal.db.Checkpoint(path+JournalSuffix, pebble.WithFlushedWAL()))
}

// WriteFormat1 gives a stopped node the journal that format 1 had for a block with one write to a contract.
func (f Forger) WriteFormat1(r *wire.Receipt, genesis *common.Hash) error {
	block, contract := r.Block, r.To
	key := keyOf(servedBlockKey, wire.Number(block))
	var entry ServedBlock
	if _, err := load(f.Journal.db, key, &entry); err != nil {
		return err
	}
	digest, _ := readAt(f.Store.db, keyOf(digestKey, contract[:]), block)
	digests, _ := rlp.EncodeToBytes([][]byte{digest})
	group := entry.Groups[0]
	receipt, _ := rlp.EncodeToBytes([]any{r.Transaction, r.From, r.Contract, r.Status, r.GasUsed, r.Logs, r.Revert})
	old := []any{group.Group, []any{[]any{r.Index, crypto.Keccak256(receipt)[:16]}}, crypto.Keccak256(digests)[:16], false, group.WrittenAt}
	save(f.Journal.db, key, []any{entry.Hash, []any{old}}, nil)
	return save(f.Journal.db, keyOf(formatKey), []any{uint64(1), genesis}, nil)
}

// ForgeDigestAndNonce completes an invented contract without storage, and gives an account the nonce 1 in its group.
func ForgeDigestAndNonce(state *State, contract common.Address, group Lineage, account common.Address) {
	sum := new(Sum)
	sum.Replace(nil, nil, state.changes[string(keyOf(accountKey, contract[:]))])
	state.changes[string(keyOf(digestKey, contract[:]))] = sum.Digest(contract).Bytes()
	state.changes[string(group.nonceKey(account))] = wire.Number(1)
}
