package private

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/wire"
)

// TestRandomChangesKeepGroupsApart moves all or some contracts of random groups. After each step, every set of parties is sent
// some of the transactions that have run before, and none may run again.
func TestRandomChangesKeepGroupsApart(t *testing.T) {
	inBothFormats(t, func(t *testing.T, version int) {
		n, chance := newNetworkOfVersion(t, version, abc...), rand.New(rand.NewPCG(seed(), 0))
		nodes := n.nodes(abc...)
		all := slices.Collect(maps.Values(nodes))
		sets := [][]string{{"A"}, {"B"}, ab, {"A", "C"}, {"B", "C"}, abc}
		type state struct {
			chainID, next uint64 // a chain id of 0 stands for any that was never used
			contracts     []common.Address
		}
		groups, used, calls := make([]state, len(sets)), map[uint64]bool{}, map[common.Address]uint64{}
		var signed [][]byte
		check := func(x *Node, party string) {
			for i, parties := range sets {
				if !slices.Contains(parties, party) {
					continue
				}
				g, want := n.groupAt(x, parties), &groups[i]
				if want.chainID == 0 && !used[g.ChainID.Uint64()] {
					want.chainID, want.next, used[g.ChainID.Uint64()] = g.ChainID.Uint64(), g.FirstNonce, true
				}
				if g.ChainID.Uint64() != want.chainID || n.nextNonce(x, parties) != want.next {
					t.Fatalf("%s has %+v with nonce %d, want %+v", party, g, n.nextNonce(x, parties), want)
				}
				for _, contract := range want.contracts {
					n.wantValue(contract, 0, calls[contract], x)
				}
			}
		}
		n.commit(all...)
		for step := range 16 {
			for party, x := range nodes {
				check(x, party)
			}
			i, j := chance.IntN(len(sets)), chance.IntN(len(sets))
			for step%4 > 0 && (len(groups[i].contracts) == 0 || i == j) {
				i, j = chance.IntN(len(sets)), chance.IntN(len(sets))
			}
			from, to, proposer := &groups[i], &groups[j], sets[i][0]
			if step%4 == 0 {
				contract, raw := n.signedCounter(nodes[proposer], sets[i])
				from.contracts, from.next, signed = append(from.contracts, contract), from.next+1, append(signed, raw)
			} else {
				count := len(from.contracts) - chance.IntN(min(2, len(from.contracts)))
				keeps := count == len(from.contracts) && len(to.contracts) == 0
				request := wire.ChangeRequest{Contracts: from.contracts[:count], Add: wire.Without(sets[j], sets[i]...), Remove: wire.Without(sets[i], sets[j]...)}
				if staying := wire.Without(sets[i], request.Remove...); len(staying) > 0 {
					proposer = staying[0]
				} else {
					request.KeepChainID = &keeps
				}
				n.change(nodes, proposer, request)
				to.contracts, from.contracts = append(to.contracts, request.Contracts...), slices.Clone(from.contracts[count:])
				if keeps {
					to.chainID, to.next, from.chainID = from.chainID, from.next, 0
				}
				x := nodes[sets[j][chance.IntN(len(sets[j]))]]
				raw, _ := n.signWith(n.groupAt(x, sets[j]).ChainID, to.next, &to.contracts[0], nil)
				n.relay(x, raw, sets[j])
				calls[to.contracts[0]]++
				to.next, signed = to.next+1, append(signed, raw)
			}
			replays := map[common.Hash]*Node{}
			for _, parties := range sets {
				for _, raw := range signed[max(0, len(signed)-3):] {
					tx, _ := n.force(nodes[parties[0]], 1, wire.Transaction{Signed: raw, Parties: parties, Version: oldestSigned(version)})
					replays[tx] = nodes[parties[0]]
				}
			}
			n.commit(all...)
			for tx, x := range replays {
				if receipt := n.receipt(x, tx); len(receipt.Signed) > 0 {
					t.Fatalf("step %d: a transaction ran twice: %+v", step, receipt)
				}
			}
		}
		for party, x := range nodes {
			rebuilt := n.running(party)
			n.commit(x, rebuilt)
			n.until("the handovers have run", rebuilt.KnowsAllContracts) // they wait for the last block, and check reads without the gate
			check(x, party)
			check(rebuilt, party)
		}
	})
}
