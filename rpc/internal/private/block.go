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

// block is a block of the chain with the private transactions that this node has payloads for.
type block struct {
	header   *types.Header
	hash     common.Hash
	private  []privateTransaction
	missing  [][]byte                    // hashes of the other payloads
	unopened []common.Address            // senders of the markers with those payloads
	aliases  map[common.Hash]common.Hash // hashes of transactions, by their markedHash
	size     int                         // bytes of the block and the payloads
}

func (b *block) number() uint64 { return b.header.Number.Uint64() }

type privateTransaction struct {
	Transaction
	sender string // key of the party that sealed it
	marker common.Hash
	index  int
	isVoid bool // the payload does not belong to the marker: nothing runs
}

// receipt returns the receipt of the transaction before it has run: failed, without a reason.
func (t *privateTransaction) receipt() *Receipt {
	return &Receipt{Transaction: t.marker, Index: uint(t.index), From: t.From, To: t.To, Logs: []*types.Log{}}
}

// candidate is a transaction whose data may be the hash of a payload.
type candidate struct {
	block *block
	index int
	tx    *types.Transaction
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
	var candidates []candidate
	for i, number := range numbers {
		var whole types.Block
		if err := rlp.DecodeBytes(raw[i], &whole); err != nil {
			return nil, fmt.Errorf("block %d: %w", number, err)
		}
		if whole.NumberU64() != number {
			return nil, fmt.Errorf("block %d: geth answered block %d", number, whole.NumberU64())
		}
		blocks[i] = &block{header: whole.Header(), hash: whole.Hash(), size: len(raw[i]), aliases: map[common.Hash]common.Hash{}}
		for index, tx := range whole.Transactions() {
			if len(tx.Data()) != tm.HashBytes {
				continue
			}
			candidates = append(candidates, candidate{blocks[i], index, tx})
			if alias, ok := markedHash(tx); ok {
				blocks[i].aliases[alias] = tx.Hash()
			}
		}
	}
	return blocks, c.addPayloads(ctx, candidates)
}

// addPayloads adds the candidates' payloads to their blocks.
func (c *chain) addPayloads(ctx context.Context, candidates []candidate) error {
	if len(candidates) == 0 {
		return nil
	}
	names := make([][]byte, len(candidates))
	for i, each := range candidates {
		names[i] = each.name()
	}
	payloads, err := c.manager.Payloads(ctx, names)
	if err != nil {
		return err
	}
	signer := types.LatestSigner(c.ChainConfig())
	for i, each := range candidates {
		if payloads[i] == nil {
			each.block.missing = append(each.block.missing, each.tx.Data())
			if !each.isMarker() && each.tx.Protected() { // a public transaction whose data has the length of a hash
				continue
			}
		}
		sender, err := types.Sender(signer, each.tx)
		if err != nil {
			return fmt.Errorf("transaction %v: %w", each.tx.Hash(), err)
		}
		if payloads[i] == nil {
			each.block.unopened = append(each.block.unopened, sender)
			continue
		}
		each.block.size += len(payloads[i].Payload)
		found := privateTransaction{sender: payloads[i].Sender, marker: each.tx.Hash(), index: each.index}
		if t := each.transaction(sender, payloads[i]); t != nil {
			found.Transaction = *t
		} else if each.isMarker() {
			found.From, found.To, found.isVoid = sender, &MarkerAddress, true
		} else {
			continue // a public transaction
		}
		each.block.private = append(each.block.private, found)
	}
	return nil
}

// transaction returns the private transaction that a public one stands for, or nil if the payload does not belong to it, as
// with a copy of another account's marker. All parties decide this alike.
func (c candidate) transaction(sender common.Address, found *tm.Sealed) *Transaction {
	var t *Transaction
	if c.isMarker() {
		t = decode(found.Payload)
	} else {
		t = decodeStored(c.tx, sender, found)
	}
	if t == nil || t.From != sender || t.Nonce != c.tx.Nonce() || !isSet(t.Parties) || !slices.Contains(t.Parties, found.Sender) {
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
