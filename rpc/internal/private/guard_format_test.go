package private

import (
	"fmt"
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
)

func (c *consortium) writeFormat1(party string, r *wire.Receipt) {
	x := c.node(party, c.stores[party])
	defer x.Close()
	if err := x.writeFormat1(r, c.nodes[party].Chain.Genesis.Load()); err != nil {
		c.Fatal(err)
	}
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
