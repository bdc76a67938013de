package private

import (
	"fmt"
	"testing"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// writeFormat1 gives a stopped node the journal that format 1 had for a block with one write to a contract.
func (c *consortium) writeFormat1(party string, r *wire.Receipt) {
	x, block, contract := c.node(party, c.stores[party]), r.Block, r.To
	defer x.Close()
	key := statedb.Key(statedb.ServedBlockKey, wire.Number(block))
	var entry statedb.ServedBlock
	if _, err := x.Journal.Load(key, &entry); err != nil {
		c.Fatal(err)
	}
	digest, _ := statedb.ReadAt(x.Store.Db, statedb.Key(statedb.DigestKey, contract[:]), block)
	digests, _ := rlp.EncodeToBytes([][]byte{digest})
	group := entry.Groups[0]
	receipt, _ := rlp.EncodeToBytes([]any{r.Transaction, r.From, r.Contract, r.Status, r.GasUsed, r.Logs, r.Revert})
	old := []any{group.Group, []any{[]any{r.Index, crypto.Keccak256(receipt)[:16]}}, crypto.Keccak256(digests)[:16], false, group.WrittenAt}
	statedb.Save(x.Journal.Db, key, []any{entry.Hash, []any{old}}, nil)
	statedb.Save(x.Journal.Db, statedb.Key(statedb.FormatKey), []any{uint64(1), c.nodes[party].Chain.Genesis.Load()}, nil)
}

func TestJournalOfFormat1StillGuardsItsBlocks(t *testing.T) {
	t.Parallel()
	for value, alarms := range map[uint64]int{80: 0, 81: 1} {
		t.Run(fmt.Sprint(value), func(t *testing.T) {
			t.Parallel()
			c := newConsortium(newNetwork(t, "A").upgrade(), 0)
			a := c.nodes["A"]
			_, contract := c.private(a, 0, nil, box)
			c.commit(a)
			tx := c.set(a, 0, contract, 0, 80)
			c.commit(a)
			receipt := c.receipt(a, tx)
			c.stops["A"]()
			c.writeFormat1("A", receipt)
			c.startWith("A", c.stores["A"])
			if found := c.damageLastPayload("A", write(0, value)).Status().Incidents; len(found) != alarms {
				t.Error(found)
			}
		})
	}
}
