package private

import (
	"fmt"
	"testing"

	"quorumkit.invalid/rpc/internal/private/wire"
)

func isAllowed(m *fakeManager) { m.hasLeft = false }

// D withholds a payload, and votes with A while B is denied. Then B returns. With version 4 that vote was narrow.
func TestReturnedPartyJoinsTheEndedVote(t *testing.T) {
	t.Parallel()
	for _, version := range []int{wire.Version4, wire.LatestVersion} {
		for _, isExpelled := range []bool{false, true} {
			t.Run(fmt.Sprint("version ", version, ", D expelled: ", isExpelled), func(t *testing.T) {
				t.Parallel()
				c, a, b, d := finalBoxes(t)
				c.holdByMarker(abd)
				c.commit(c.all()...)
				c.edit("D", func(m *fakeManager) { m.version = version }, a, d)
				c.edit("B", hasLeft, a, d)
				c.void(a, d)
				c.untilFree(a)
				c.edit("B", isAllowed, a, b, d)
				c.edit("D", func(m *fakeManager) { m.hasLeft = isExpelled }, a, b)
				c.void(b)
				c.untilFree(a, b)
			})
		}
	}
}

// D withholds a payload and is expelled. A votes while B and C are denied, and both return.
func TestTwoReturnedPartiesJoinWhileTheyDenyEachOther(t *testing.T) {
	t.Parallel()
	c, a, b, _ := finalBoxes(t)
	third := c.nodes["C"]
	c.holdByMarker(allParties)
	c.commit(c.all()...)
	for _, party := range []string{"B", "C", "D"} {
		c.edit(party, hasLeft, a)
	}
	c.void(a)
	c.untilFree(a)
	for party, other := range map[string]string{"B": "C", "C": "B"} {
		c.edit(party, isAllowed)
		c.edit(other, hasLeft, c.nodes[party])
		c.void(c.nodes[party])
	}
	c.untilFree(a, b, third)
}
