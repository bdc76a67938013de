package private

import (
	"cmp"
	"context"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/tidwall/gjson"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A Scene is a node in some state, for the test of the gate. That test uses the package privateapi, and so is not in this one.
type Scene struct {
	port             port
	Node             *Node
	Geth, GroupPath  string
	Contract, Public common.Address
	Marker           *types.Transaction // writes to the contract, between two public transactions with logs
	Block            *types.Block       // that has them, and a transaction of another group
}

// NewScene returns a scene in which B is in a state that is named after a reason of the gate, or in one of these:
//   - "current"
//   - "other held": B lacks the payload of the other group
//   - "held, unknown" and "incomplete, unknown": B has also missed the contract's creation
func NewScene(t *testing.T, state string) Scene {
	reason, _, isUnknown := strings.Cut(state, ",")
	version := wire.LatestVersion
	if reason == ledger.ReasonIncomplete { // only payloads without tags can be missing unnoticed
		version = wire.Version3
	}
	n := newNetworkOfVersion(t, version, "A", "B", "C")
	n.managers["A"].name = "node1"
	c := newConsortium(n, 0)
	a, b := c.nodes["A"], c.nodes["B"]
	s := Scene{Geth: n.geth, GroupPath: "/private/node1", Public: crypto.CreateAddress(n.account(1), 0)}
	n.public(1, nil, box)
	_, s.Contract = n.private(a, 0, nil, box, "B")
	_, other := n.private(a, 0, nil, box, "B", "C")
	if n.commit(a, b); !isUnknown {
		c.backUp("B")
	}
	n.commit(c.all()...)
	if reason == ledger.ReasonFailed {
		n.edit("B", func(m *fakeManager) { m.failure = "the disk is full" })
	}
	n.public(0, &s.Public, append(word(1), append(word(2), 0)...))
	n.withholding("A", map[string][]string{"other held": {"B"}}[state], func() { n.set(a, 0, other, 0, 1, "B", "C") })
	marker := n.set(a, 0, s.Contract, 0, 42, "B")
	n.public(0, &s.Public, append(word(1), append(word(3), 0)...))
	block := n.commit(a)
	stopA := func() {
		c.stops["A"]()
		// Its last request may still be under way, and would overrule the digests that B is given below.
		n.edit("A", func(m *fakeManager) { m.isCutOff = true })
	}
	switch reason {
	case ledger.ReasonIncomplete, ledger.ReasonHeld, ledger.ReasonSyncing:
		stopA()
		c.stops["B"]()
		n.edit("B", func(m *fakeManager) { clear(m.digests) }) // a backup lacks them too
		n.setComparison("B", "A", map[bool]string{true: tm.Comparing, false: tm.ComparisonFailed}[reason == ledger.ReasonSyncing])
		c.restore("B")
	case ledger.ReasonStopped:
		stopA()
		n.edit("B", func(m *fakeManager) {
			m.digests = append(m.digests, tm.Digest{Contract: s.Contract, Block: block, Party: "A"})
		})
	}
	s.Node = c.nodes["B"]
	n.until("B is "+state, func() bool {
		status := s.Node.Status()
		return (status.Block == block || reason == ledger.ReasonFailed) && cmp.Or(status.Reason, "current") == strings.TrimPrefix(reason, "other ")
	})
	s.Block, _ = n.chain.Client().BlockByNumber(t.Context(), new(big.Int).SetUint64(block))
	s.Marker = s.Block.Transaction(marker)
	s.port = n.portWith(s.Node, PortOptions{Patience: 2 * time.Second})
	return s
}

// Ask returns the whole answer of the scene's node, which the table of the gate judges.
func (s Scene) Ask(path, method, params string) gjson.Result {
	return s.port.at(path).request(context.Background(), method, params).whole
}
