package changes

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// The insurer offers the bank a contract with a chain id that one of the bank's groups has already.
func TestWhatAGroupWithTheSameChainIDBlocks(t *testing.T) {
	withPort := []string{"bank", "port"}
	group := wire.PartiesHash(withPort)
	founded, claimed := statedb.Lineage{Parties: group, Origin: group}, statedb.Lineage{Parties: group, Origin: common.Hash{1}}
	type blocked struct{ approval, decision, opening bool }
	all := blocked{true, true, true}
	for name, row := range map[string]struct {
		rival
		want blocked
	}{
		"in use":                                 {rival{Lineage: claimed, contracts: 1}, all},
		"empty, but all are members":             {rival{Lineage: claimed}, all},
		"a party has left, but it has contracts": {rival{Lineage: claimed, contracts: 1, hasDepartedParty: true}, all},
		"a party has left its first id":          {rival{Lineage: founded, hasDepartedParty: true}, all},
		"abandoned":                              {rival{Lineage: claimed, hasDepartedParty: true}, blocked{approval: true}},
		"has the contract, and gets notices":     {rival{Lineage: founded, contracts: 1, hasOfferedContract: true}, all},
		"outdated, with that contract":           {rival{Lineage: founded, contracts: 1, hasOfferedContract: true, mayHaveMissedRemoval: true}, blocked{opening: true}},
		"outdated, and empty":                    {rival{Lineage: founded, mayHaveMissedRemoval: true}, blocked{opening: true}},
		"outdated, with other contracts":         {rival{Lineage: founded, contracts: 1, mayHaveMissedRemoval: true}, all},
	} {
		row.parties = withPort
		offer := &wire.Proposal{Before: []string{"insurer"}, Add: []string{"bank"}, Group: row.Origin}
		if got := (blocked{row.blocksApproval(offer), row.blocksDecision(offer), row.blocksOpening(statedb.GroupAfter(offer))}); got != row.want {
			t.Errorf("%s: want %+v, got %+v", name, row.want, got)
		}
		own := &wire.Proposal{Before: withPort, Add: []string{"insurer"}, Group: row.Origin}
		if row.blocksApproval(own) || row.blocksDecision(own) || row.blocksOpening(row.Lineage) {
			t.Errorf("%s: the group blocks itself", name)
		}
	}
}
