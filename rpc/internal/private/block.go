package private

import (
	"context"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/tm"
)

// block is a block of the chain with the payloads and decisions that this node has for it.
type block struct {
	header     *types.Header
	hash       common.Hash
	candidates []*candidate
	decisions  []*decided
	size       int // bytes of the block and the payloads
}

func (b *block) number() uint64 { return b.header.Number.Uint64() }

type privateTransaction struct {
	Transaction
	sender string // key of the party that sent it
	marker common.Hash
	index  int
}

// receipt returns the receipt of the transaction before it has run: failed, without a reason.
func (t *privateTransaction) receipt() *Receipt {
	return &Receipt{Transaction: t.marker, Index: uint(t.index), From: t.From, To: t.To, Logs: []*types.Log{}}
}

// candidate is a transaction whose data may be the hash of a payload.
type candidate struct {
	block   *block
	index   int
	at      position
	tx      *types.Transaction
	account common.Address // that sent it
	payload *tm.Payload    // nil if this node has none
}

// step returns the transaction as a step of a group.
func (c candidate) step(group common.Hash) waiting {
	return waiting{At: c.at, Groups: []common.Hash{group}, Transaction: c.tx.Hash(), Account: c.account}
}

func (c candidate) isMarker() bool {
	to := c.tx.To()
	return to != nil && *to == MarkerAddress
}

// name returns the payload's name in the transaction manager. The name of a stored payload includes the transaction's hash,
// as its parties depend on the transaction.
func (c candidate) name() []byte {
	if c.isMarker() {
		return c.tx.Data()
	}
	return append(slices.Clone(c.tx.Data()), c.tx.Hash().Bytes()...)
}

// fetch reads blocks from geth, and their payloads from the transaction manager.
func (c *chain) fetch(ctx context.Context, numbers []uint64) ([]*block, error) {
	raw := make([]hexutil.Bytes, len(numbers))
	batch := make([]rpc.BatchElem, len(numbers))
	for i, number := range numbers {
		batch[i] = rpc.BatchElem{Method: "debug_getRawBlock", Args: []any{hexutil.Uint64(number)}, Result: &raw[i]}
	}
	if err := callAll(ctx, c.geth, batch); err != nil {
		return nil, err
	}
	blocks := make([]*block, len(numbers))
	var candidates []*candidate
	for i, number := range numbers {
		whole, err := decodeBlock(raw[i], number)
		if err != nil {
			return nil, err
		}
		b := &block{header: whole.Header(), hash: whole.Hash(), size: len(raw[i])}
		for index, tx := range whole.Transactions() {
			if err := c.add(ctx, &candidate{block: b, index: index, at: positionOf(number, index), tx: tx}); err != nil {
				return nil, fmt.Errorf("transaction %v: %w", tx.Hash(), err)
			}
		}
		blocks[i], candidates = b, append(candidates, b.candidates...)
	}
	return blocks, c.addPayloads(ctx, candidates)
}

func decodeBlock(raw []byte, number uint64) (*types.Block, error) {
	whole := new(types.Block)
	if err := rlp.DecodeBytes(raw, whole); err != nil {
		return nil, fmt.Errorf("block %d: %w", number, err)
	}
	if whole.NumberU64() != number {
		return nil, fmt.Errorf("block %d: geth answered block %d", number, whole.NumberU64())
	}
	return whole, nil
}

// maxRecordBytes is enough for a network of 900 members. A validator can put far longer transactions into a block.
const maxRecordBytes = 128 << 10

// add adds a transaction to its block if it may be a marker, or may have a decision of this node's; see Executor.admit.
func (c *chain) add(ctx context.Context, each *candidate) (err error) {
	b, data := each.block, each.tx.Data()
	mayBeRecord := each.isMarker() && len(data) > tm.HashBytes && len(data) <= maxRecordBytes
	if len(data) != tm.HashBytes && !mayBeRecord {
		return nil
	}
	if each.account, err = types.Sender(types.LatestSigner(c.ChainConfig()), each.tx); err != nil || !mayBeRecord {
		b.candidates = append(b.candidates, each)
		return err
	}
	found, err := c.manager.PeekAtRecord(ctx, data)
	if found == nil {
		return err
	}
	identity, err := c.manager.Identity(ctx)
	if m := c.decodeMotion(found.Content, found.Parties); m != nil && err == nil {
		own := without(m.Parties, without(m.Parties, identity.Keys...)...)
		b.decisions = append(b.decisions, &decided{*m, found.Signers, nil, own, each.at, each.tx.Hash(), each.account, data})
	}
	return err
}

// addPayloads gives the candidates their payloads.
func (c *chain) addPayloads(ctx context.Context, candidates []*candidate) error {
	names := make([][]byte, len(candidates))
	for i, each := range candidates {
		names[i] = each.name()
	}
	payloads, err := c.manager.Payloads(ctx, names)
	for i, payload := range payloads {
		if candidates[i].payload = payload; payload != nil {
			candidates[i].block.size += len(payload.Payload)
		}
	}
	return err
}

// untagged returns the private transaction of versions 1 to 3 that a public one stands for. It returns nil if the payload is
// missing or does not belong to it, as with a copy of another account's marker. All parties decide this alike.
func (c candidate) untagged() (t *Transaction) {
	switch {
	case c.payload == nil || c.payload.Proven:
		return nil
	case c.isMarker():
		t = decode(c.payload.Payload)
	default:
		t = decodeStored(c.tx, c.account, c.payload)
	}
	if t == nil || t.Version >= version4 || t.From != c.account || t.Nonce != c.tx.Nonce() || !isSet(t.Parties) ||
		!slices.Contains(t.Parties, c.payload.Sender) {
		return nil
	}
	return t
}

// markedHash returns the hash that GoQuorum's clients compute for a signed private transaction. They add 10 to v, and the
// chain has the transaction without that mark.
func markedHash(tx *types.Transaction) (hash common.Hash, ok bool) {
	if tx.Protected() {
		return hash, false
	}
	v, r, s := tx.RawSignatureValues()
	return types.NewTx(&types.LegacyTx{
		Nonce: tx.Nonce(), GasPrice: tx.GasPrice(), Gas: tx.Gas(), To: tx.To(), Value: tx.Value(), Data: tx.Data(),
		V: new(big.Int).Add(v, big.NewInt(10)), R: r, S: s,
	}).Hash(), true
}
