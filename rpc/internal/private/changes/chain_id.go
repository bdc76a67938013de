package changes

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// A node approves and signs nothing that would give one chain id to two of its groups, as far as it knows. If that happens all the same,
// statedb/chain_id.go decides between them.

// checkOwnsChainID lets a present party refuse to move a chain id that is not surely its group's.
func (c *Changes) checkOwnsChainID(identity *tm.Identity, p *wire.Proposal) error {
	if !p.MovesGroup() || !wire.Overlaps(identity.Keys, p.Before) {
		return nil
	}
	now, done := c.Inspect()
	defer done()
	return now.CheckMayMove(p)
}

// checkMove refuses to approve the move of a group if this node knows better than its proposer.
func (c *Changes) checkMove(identity *tm.Identity, p *wire.Proposal) error {
	if !p.MovesGroup() {
		return nil
	} else if _, err := c.chain.RequireConfig(); err != nil {
		return err
	} else if err := c.checkOwnsChainID(identity, p); err != nil || !wire.Overlaps(identity.Keys, p.After()) {
		return err
	}
	isRenewal := p.SuccessorOf(p.Proposer) != "" && !identity.IsMember(p.Proposer) // its node stays, with a new key
	if p.Proposer != "" && !slices.Contains(p.After(), p.Proposer) && !isRenewal {
		a, err := c.affectedBy(p)
		if err != nil {
			return err
		}
		if len(a.resident) > 0 {
			return fmt.Errorf("%s would get another chain id, which the proposer could not know: decline the change, and "+
				"have it proposed again with --new-chain-id", listContracts(a.resident))
		}
	}
	// A new party cannot check the origin, but it can tell if that belongs to one of its own groups.
	now, done := c.Inspect()
	defer done()
	others, err := c.firstRival(now, p.Group, p.Contracts, func(r rival) bool { return r.blocksApproval(p) })
	if others != nil {
		return fmt.Errorf("the proposal claims the chain id of %s", tm.JoinWithAnd(others))
	}
	return err
}

// checkUnclaimed refuses to open a group whose chain id a dishonest member has given to other parties, with a change that this node
// has approved and could not check. The two groups would create their contracts at the same addresses. The errors go to the node
// that asks, so they name no other group.
func (c *Changes) checkUnclaimed(identity *tm.Identity, parties []string) error {
	now, done := c.Inspect()
	defer done()
	own, err := now.State.Group(wire.PartiesHash(parties))
	// A forged change can give honest parties the id of a final group. They must still open, or no cheat could be removed in their favour.
	if hasLost, lostErr := c.registry.HasLost(now.State, own); hasLost && own.Origin != own.Parties || lostErr != nil {
		return cmp.Or(err, lostErr)
	}
	chainID := own.ChainID(c.chain.ChainConfig().ChainID)
	errClaimed := fmt.Errorf("a change of other parties on this node claims the chain id %v or may do so, and has to end first", chainID)
	if now.MayBringElsewhere(own.Origin, parties) { // a restored node may have only its record
		return cmp.Or(err, errClaimed)
	}
	promises, promiseErr := now.Promises(identity.Keys, own.Origin)
	for _, p := range promises {
		if err != nil || p.Concerns(parties) {
			continue
		}
		change, stateErr := now.ChangeState(p.Address, identity) // a denial ends the claim, so that the group can open
		if err = stateErr; change == ledger.ChangeApproved {
			return errClaimed
		}
	}
	others, rivalErr := c.firstRival(now, own.Origin, nil, func(r rival) bool { return r.blocksOpening(own) })
	if err = cmp.Or(err, promiseErr, now.CheckCheckpoints(own.Origin), rivalErr); err != nil || others == nil {
		return err
	}
	return fmt.Errorf("another group of this node has got the chain id %v by a change: deny the member that proposed it, and "+
		"remove it from that group's contracts with --new-chain-id", chainID)
}

// wasClaimed reports whether a change with tags has ever claimed the first chain id of a group for other parties.
func (k *Keeper) wasClaimed(parties []string) bool {
	return slices.ContainsFunc(k.registry.ChangesFrom(0), func(d *wire.Decided) bool {
		p := k.ProposalAt(&d.Content().Proposal)
		return p != nil && p.MovesGroup() && !p.Concerns(parties) && k.registry.IsSameChain(p.Group, wire.PartiesHash(parties))
	})
}

// checkNotPromised refuses the claim of a chain id that another change will give to its former parties, or a checkpoint may.
func (k *Keeper) checkNotPromised(origin common.Hash) error {
	own := k.manager.LastIdentity().Keys
	now, release := k.Inspect()
	defer release()
	promises, promiseErr := now.Promises(own, origin)
	isOnChain, err := k.registry.MayStillLeaveBehind(now.State, own, origin)
	isApproved := slices.ContainsFunc(promises, func(p ledger.Promise) bool { return p.IsLeftBehind })
	if err = cmp.Or(promiseErr, err, now.CheckCheckpoints(origin)); err == nil && (isOnChain || isApproved) {
		return localError{errors.New("the change claims a chain id that another change or a notice leaves behind: let that end first, " +
			"or propose this one again with --new-chain-id")}
	}
	return err
}

// checkNoCollision refuses a change that would take the addresses of another group's future contracts, by its range of nonces, or
// leave that group's chain id behind. A handover does not repeat this check, as any member could then block it by opening a group.
func (k *Keeper) checkNoCollision(p *wire.Proposal, address common.Address) error {
	identity, network := k.manager.LastIdentity(), k.chain.ChainConfig().ChainID
	if !p.MovesGroup() {
		return nil
	}
	left := statedb.GroupLeftBehind(p, address)
	now, release := k.Inspect()
	defer release()
	promises, err := now.Promises(identity.Keys, left.Origin)
	for _, other := range promises {
		if other.Address != address && wire.Overlaps(identity.Keys, p.Before) {
			return fmt.Errorf("the approved change %v claims the chain id that this one leaves behind: propose it again", other.Address)
		}
	}
	if err != nil {
		return err
	}
	taken := []uint64{statedb.GroupAfter(p).FirstNonce(network), left.FirstNonce(network)}
	return now.State.EachGroup(identity.Keys, func(g statedb.Lineage, parties []string) error {
		collides := slices.Contains(taken, g.FirstNonce(network)) || k.registry.IsSameChain(g.Origin, left.Origin)
		if collides && g.Origin != p.Group && !p.Concerns(parties) && !k.rivalIn(now, g, parties, p.Contracts).isSuperseded() {
			return fmt.Errorf("the change would share its nonces or a chain id with %s: propose it again with --new-chain-id",
				tm.JoinWithAnd(parties))
		}
		return nil
	})
}
