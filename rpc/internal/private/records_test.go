package private

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// publishOnce is the Publisher of all nodes. If a party is slow to make a group final, the next one does so too, and the chain ignores
// the second record. Its block could come in the middle of any scene, so only the networks withRepeats get it.
func (n *network) publishOnce(ctx context.Context, data []byte, _ common.Address) (common.Hash, error) {
	n.mining.Lock()
	defer n.mining.Unlock()
	d, parties := decisionOf(data)
	if d.Kind == wire.ApplyVote && n.keptChanges[d.Proposal] {
		return common.Hash{}, nil
	} else if n.takesRepeats || !d.Opens() && d.Kind != wire.Checkpoint {
		return n.mineRecord(data)
	}
	id := fmt.Sprint(parties, d.Opens(), d.Number)
	if first := n.firstRecords[id]; first != nil {
		if now, err := n.chain.Client().HeaderByNumber(ctx, first.Number); err == nil && now.Hash() == first.Hash() {
			return common.Hash{}, nil
		}
	}
	hash, err := n.mineRecord(data)
	if err == nil && n.delayed == nil {
		n.firstRecords[id], err = n.chain.Client().HeaderByNumber(ctx, nil)
	}
	return hash, err
}

// decisionOf returns an empty decision for data that is no record.
func decisionOf(data []byte) (d wire.Decision, parties []string) {
	var record tm.Record
	json.Unmarshal(data, &record)
	rlp.DecodeBytes(record.Content, &d)
	return d, record.Parties
}

// publishRecord adds a block with a record at once.
func (n *network) publishRecord(data []byte) (common.Hash, error) {
	n.mining.Lock()
	defer n.mining.Unlock()
	return n.mineRecord(data)
}

// mineRecord is publishRecord for a caller that holds n.mining.
func (n *network) mineRecord(data []byte) (common.Hash, error) {
	if n.delayed != nil {
		*n.delayed = append(*n.delayed, data)
		return common.Hash{}, nil
	}
	tx := types.MustSignNewTx(n.keys[4], types.LatestSigner(n.config), &types.DynamicFeeTx{
		ChainID: n.config.ChainID, Nonce: n.published, To: &wire.MarkerAddress, Data: data, Gas: 500_000,
		GasFeeCap: big.NewInt(1e11), GasTipCap: big.NewInt(2e9),
	})
	n.published++
	defer n.chain.Commit()
	return tx.Hash(), n.chain.Client().SendTransaction(context.Background(), tx)
}

// delaying keeps the records that are sent during a function from the chain, until the returned one is called.
func (n *network) delaying(do func()) (land func()) {
	n.holdRecords()
	do()
	records := n.dropHeldRecords()
	return func() {
		for _, record := range records {
			n.publishRecord(record)
		}
	}
}

// untilDelayed waits until delaying has kept back a number of records.
func (n *network) untilDelayed(count int) {
	n.until("the records have been sent", func() bool {
		n.mining.Lock()
		defer n.mining.Unlock()
		return len(*n.delayed) >= count
	})
}

// delayedRecord waits until a decision is signed while records are delayed, and returns its record.
func (n *network) delayedRecord(isWanted func(*wire.Decision) bool) (kept []byte) {
	n.until("the decision is signed", func() bool {
		n.mining.Lock()
		defer n.mining.Unlock()
		for _, data := range *n.delayed {
			if d, _ := decisionOf(data); isWanted(&d) {
				kept = data
			}
		}
		return kept != nil
	})
	return kept
}

// keptChange is delayedRecord for a change. The other voters take their turns later, but get no record of it into the chain.
func (n *network) keptChange(change common.Address) []byte {
	kept := n.delayedRecord(func(d *wire.Decision) bool { return d.Proposal == change })
	n.mining.Lock()
	defer n.mining.Unlock()
	n.keptChanges[change] = true
	return kept
}

// holdRecords keeps the nodes' records off the chain from now on. It reports whether they have reached it so far.
func (n *network) holdRecords() (hasBegun bool) {
	n.mining.Lock()
	defer n.mining.Unlock()
	if hasBegun = n.delayed == nil; hasBegun {
		n.delayed = new([][]byte)
	}
	return hasBegun
}

// dropHeldRecords lets later records into the chain, and returns those that were held.
func (n *network) dropHeldRecords() (held [][]byte) {
	n.mining.Lock()
	defer n.mining.Unlock()
	held, n.delayed = *n.delayed, nil
	return held
}

func (n *network) lastDelayed() []byte {
	n.mining.Lock()
	defer n.mining.Unlock()
	return (*n.delayed)[len(*n.delayed)-1]
}
