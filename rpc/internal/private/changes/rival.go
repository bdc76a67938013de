package changes

import (
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A rival is a group of this node that has a chain id which a change of parties or a new group needs. It keeps that id unless it is
// superseded or abandoned. The examples are about the bank's node.
type rival struct {
	statedb.Lineage
	parties              []string
	contracts            int
	hasOfferedContract   bool // one of them is the change's
	hasDepartedParty     bool
	mayHaveMissedRemoval bool // see Ledger.MayHaveMissedRemoval
}

// rivalIn describes a group for a change of some contracts.
func (b *backend) rivalIn(now ledger.Inspection, g statedb.Lineage, parties []string, offered []common.Address) rival {
	return rival{
		Lineage: g, parties: parties, contracts: now.Sizes[g.Parties],
		hasOfferedContract:   slices.ContainsFunc(offered, func(a common.Address) bool { return slices.Equal(now.Contracts[a], parties) }),
		hasDepartedParty:     len(b.manager.LastIdentity().Departed(parties)) > 0,
		mayHaveMissedRemoval: b.MayHaveMissedRemoval(parties),
	}
}

// firstRival returns the parties of the first group that has an origin's chain id and blocks something, or nil.
func (b *backend) firstRival(now ledger.Inspection, origin common.Hash, offered []common.Address, blocks func(rival) bool) (first []string, err error) {
	err = b.registry.EachClaimant(now.State, b.manager.LastIdentity().Keys, origin, func(g statedb.Lineage, parties []string) error {
		if first == nil && blocks(b.rivalIn(now, g, parties, offered)) {
			first = parties
		}
		return nil
	})
	return first, err
}

// isSuperseded reports whether this node's copy of the group may be outdated, so that the change brings its chain id back.
//
// Say that the insurer removes the bank's former TM key from a bond in block 20, of which that key gets no notice. In block 30 it offers
// the bond to the new key. The old group still seems to have the id, and must give way. It would not for an offer of other contracts.
func (r rival) isSuperseded() bool {
	return r.mayHaveMissedRemoval && (r.contracts == 0 || r.hasOfferedContract)
}

// isAbandoned reports whether the group may have got its chain id by a false claim, and is of no use any more.
//
// Say that the port's offer in block 10 has claimed the id of the bank and the insurer. The bank denies the port, and removes it from the
// offered contracts in block 20 with --new-chain-id. The empty group must not keep the bank and the insurer from opening theirs.
func (r rival) isAbandoned() bool {
	return r.Origin != r.Parties && r.contracts == 0 && r.hasDepartedParty
}

// blocksApproval reports whether the operator cannot approve a change that moves the id.
func (r rival) blocksApproval(p *wire.Proposal) bool {
	return r.Lineage != statedb.GroupBefore(p) && !r.isSuperseded()
}

// blocksDecision reports whether the node does not sign an approved change, or its handover.
func (r rival) blocksDecision(p *wire.Proposal) bool {
	return !p.Concerns(r.parties) && !r.isSuperseded() && !r.isAbandoned()
}

// blocksOpening reports whether the node does not open a group with the id.
func (r rival) blocksOpening(g statedb.Lineage) bool { return r.Lineage != g && !r.isAbandoned() }
