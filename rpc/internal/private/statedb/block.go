package statedb

import (
	"bytes"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// Fetched is a block of the chain with the payloads and decisions that this node has for it.
type Fetched struct {
	Header     *types.Header
	Hash       common.Hash
	Candidates []*Candidate
	Decisions  []*wire.Decided
	Size       int // bytes of the block and the payloads
}

func (b *Fetched) Number() uint64 { return b.Header.Number.Uint64() }

type Placed struct {
	wire.Transaction
	Sender string // key of the party that sent it
	Marker common.Hash
	Index  int
}

// Receipt returns the receipt of the transaction before it has run: failed, without a reason.
func (t *Placed) Receipt() *wire.Receipt {
	return &wire.Receipt{Transaction: t.Marker, Index: uint(t.Index), From: t.From, To: t.To, Logs: []*types.Log{}}
}

// Candidate is a transaction whose data may be the hash of a payload.
type Candidate struct {
	Block   *Fetched
	Index   int
	At      wire.Position
	Tx      *types.Transaction
	Account common.Address // that sent it
	Payload *tm.Payload    // nil if this node has none
}

// Step returns the transaction as a step of a group.
func (c Candidate) Step(group common.Hash) Waiting {
	return Waiting{At: c.At, Groups: []common.Hash{group}, Transaction: c.Tx.Hash(), Account: c.Account}
}

func (c Candidate) IsMarker() bool {
	to := c.Tx.To()
	return to != nil && *to == wire.MarkerAddress
}

// Name returns the payload's name in the transaction manager. The name of a stored payload includes the transaction's hash,
// as its parties depend on the transaction.
func (c Candidate) Name() []byte {
	if c.IsMarker() {
		return c.Tx.Data()
	}
	return append(slices.Clone(c.Tx.Data()), c.Tx.Hash().Bytes()...)
}

func DecodeBlock(raw []byte, number uint64) (*types.Block, error) {
	whole := new(types.Block)
	if err := rlp.DecodeBytes(raw, whole); err != nil {
		return nil, fmt.Errorf("block %d: %w", number, err)
	}
	if whole.NumberU64() != number {
		return nil, fmt.Errorf("block %d: geth answered block %d", number, whole.NumberU64())
	}
	return whole, nil
}

// MaxRecordBytes is enough for a network of 900 members. A validator can put far longer transactions into a block.
const MaxRecordBytes = 128 << 10

// MarkedHash returns the hash that GoQuorum's clients compute for a signed private transaction. They add 10 to v, and the
// chain has the transaction without that mark.
func MarkedHash(tx *types.Transaction) (hash common.Hash, ok bool) {
	if tx.Protected() {
		return hash, false
	}
	v, r, s := tx.RawSignatureValues()
	return types.NewTx(&types.LegacyTx{
		Nonce: tx.Nonce(), GasPrice: tx.GasPrice(), Gas: tx.Gas(), To: tx.To(), Value: tx.Value(), Data: tx.Data(),
		V: new(big.Int).Add(v, big.NewInt(10)), R: r, S: s,
	}).Hash(), true
}

// BelongsTo reports whether the sender of a public transaction has authorized a payload of version 4.
func (c *Candidate) BelongsTo(t *wire.Transaction, sender string) bool {
	if t.From != c.Account || c.IsMarker() {
		return t.From == c.Account && t.StoredKey == nil
	}
	hasSameTarget := t.To == nil && c.Tx.To() == nil || t.To != nil && c.Tx.To() != nil && *t.To == *c.Tx.To()
	// A value or an authorization could make the public transaction fail, which would hide the private result.
	isPlain := c.Tx.Value().Sign() == 0 && c.Tx.Type() <= types.DynamicFeeTxType
	return hasSameTarget && isPlain && t.Gas == c.Tx.Gas() && t.Signed == nil && !t.GroupChain &&
		bytes.Equal(tm.StoredHash(t.Data, t.StoredKey, sender), c.Tx.Data())
}
