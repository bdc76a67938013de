package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/tm"
)

// GroupOf returns the group that these parties have after a block. The parties must be sorted.
func (r *Reader) GroupOf(parties []string, block uint64) (*statedb.Group, error) {
	state, done, err := r.At(block)
	if err != nil {
		return nil, err
	}
	defer done()
	return r.chain.GroupIn(state, parties)
}

// RememberGroup makes GroupWithChainID find the group of these members before it has a contract.
func (r *Reader) RememberGroup(parties []string) error {
	if known, err := r.Store.KnownParties(wire.PartiesHash(parties)); err != nil || known != nil {
		return err
	}
	if departed := r.manager.LastIdentity().Departed(parties); len(departed) > 0 {
		return nil // they could not receive anything, and a client could fill the disk with such groups
	}
	return r.Store.SaveParties(parties)
}

// Groups returns the groups that this node is a party of after a block, as far as it knows them.
func (r *Reader) Groups(ctx context.Context, block uint64) (groups []*statedb.Group, err error) {
	config, err := r.chain.RequireConfig()
	if err != nil {
		return nil, err
	}
	identity, err := r.manager.Identity(ctx)
	if err != nil {
		return nil, err
	}
	state, done, err := r.At(block)
	if err != nil {
		return nil, err
	}
	defer done()
	err = state.EachGroup(identity.Keys, func(g statedb.Lineage, parties []string) error {
		groups = append(groups, g.Describe(config.ChainID, parties))
		return nil
	})
	return groups, err
}

// GroupWithChainID returns the group that has a chain id after a block. It fails unless this node is a party.
func (r *Reader) GroupWithChainID(ctx context.Context, chainID, block uint64) (*statedb.Group, error) {
	// These come before the group, as an approval or a handover may change that meanwhile.
	notices, changing := r.Registry.NoticesFor(r.manager.LastIdentity()), r.waitingChanges()
	g, err := r.holderOf(ctx, chainID, block)
	if err != nil {
		return nil, err
	}
	return g, cmp.Or(r.judgeClaims(changing, g.Parties, block), r.agreement.judgeNotices(notices, block, MovingChainID(g.Parties...)))
}

// judgeClaims refuses if one of some changes may take the chain id of a group, also for the blocks that have run since.
func (r *Reader) judgeClaims(changing waitingChanges, parties []string, block uint64) error {
	if len(changing) == 0 {
		return nil
	}
	state, done := r.LatestState()
	defer done()
	claim, err := changing.claimOf(&r.Registry, state, parties)
	if err == nil && claim.Covers(block) {
		return r.agreement.ErrHeld(claim)
	}
	return err
}

// CheckSignedFor refuses a signed transaction for parties whose chain id belongs to another group or may, as its hash would get no receipt.
func (r *Reader) CheckSignedFor(parties []string) error {
	if _, err := r.chain.RequireConfig(); err != nil { // the groups' chain ids follow from the network's
		return err
	} else if err := r.judgeClaims(r.waitingChanges(), parties, r.Block()); err != nil {
		return err
	}
	state, done := r.LatestState()
	defer done()
	g, err := state.Group(wire.PartiesHash(parties))
	hasLost, lostErr := r.Registry.HasLost(state, g)
	if hasLost {
		return fmt.Errorf("the chain id of %s belongs to another group of this node, as a member has forged a claim of it: let the node "+
			"sign, with eth_sendTransaction, until a change of parties has brought the group another id", tm.JoinWithAnd(parties))
	}
	return cmp.Or(err, lostErr)
}

func (r *Reader) holderOf(ctx context.Context, chainID, block uint64) (*statedb.Group, error) {
	g, err := r.anyGroupWith(ctx, chainID, block)
	identity := r.manager.LastIdentity()
	if err != nil || !r.CurrentHolds()[wire.PartiesHash(g.Parties)].Covers(block) && len(identity.Departed(g.Parties)) == 0 {
		return g, err
	}
	// The group may have given the id away, in a change that waits or of which this node's former key got no notice.
	if g, err = r.HolderAfter(g, block); ReasonOf(err) == ReasonNoHistory {
		return nil, errNoGroup(chainID)
	} else if err == nil && wire.Overlaps(g.Parties, identity.Former) {
		if doubt := r.agreement.Judge(block, Scope{Change: MovingChainID()}); ReasonOf(doubt) == ReasonHeld {
			return nil, doubt
		}
	}
	return g, err
}

// HolderAfter returns the group that had the present chain id of another after a block. It refuses if this node was no party.
func (r *Reader) HolderAfter(g *statedb.Group, block uint64) (*statedb.Group, error) {
	state, done := r.LatestState()
	defer done()
	tenures, _, err := r.Registry.Tenures(state, wire.PartiesHash(g.Parties))
	if err != nil {
		return nil, err
	}
	for i, t := range tenures {
		// The node has not seen the end of a tenure that is open, although there is a later one.
		if t.IsOpen && i > 0 || block < t.After || !t.IsOpen && block >= t.Until {
			continue
		} else if t.Group == wire.PartiesHash(g.Parties) {
			return g, nil
		}
		holder := &statedb.Group{ChainID: g.ChainID, FirstNonce: g.FirstNonce}
		holder.Parties, err = state.KnownParties(t.Group)
		if err != nil || wire.Overlaps(holder.Parties, r.manager.LastIdentity().Keys) {
			return holder, err
		}
	}
	return nil, refusal(ReasonNoHistory, "no group of this node had the chain id %v at block %d", g.ChainID, block)
}

// anyGroupWith returns the group of this node that has the best claim to a chain id after a block.
func (r *Reader) anyGroupWith(ctx context.Context, chainID, block uint64) (*statedb.Group, error) {
	return readState(r, block, func(state *statedb.State) (*statedb.Group, error) {
		origin, err := r.originOf(ctx, state, chainID)
		if err != nil {
			return nil, err
		}
		holders, err := r.Registry.Holders(state, origin)
		for _, group := range holders {
			if parties, err := state.KnownParties(group); err != nil {
				return nil, err
			} else if wire.Overlaps(parties, r.manager.LastIdentity().Keys) {
				return r.chain.GroupIn(state, parties)
			}
		}
		return nil, cmp.Or(err, errNoGroup(chainID))
	})
}

// originOf returns an origin that gives a chain id. Only the first request for an id needs the transaction manager.
func (r *Reader) originOf(ctx context.Context, state *statedb.State, chainID uint64) (common.Hash, error) {
	origin, isKnown := r.origins.Get(chainID)
	if isKnown {
		return origin, nil
	}
	config, err := r.chain.RequireConfig()
	if err != nil {
		return origin, err
	}
	identity, err := r.manager.Identity(ctx)
	if err != nil {
		return origin, err
	}
	err = state.EachGroup(identity.Keys, func(g statedb.Lineage, _ []string) error {
		if g.ChainID(config.ChainID).Uint64() == chainID {
			origin, isKnown = g.Origin, true
		}
		return nil
	})
	if !isKnown || err != nil {
		return origin, cmp.Or(err, errNoGroup(chainID))
	}
	r.origins.Add(chainID, origin)
	return origin, nil
}

// ErrNoGroup is in the error for a chain id that none of the node's groups has.
var ErrNoGroup = errors.New("this node is no party of a private group")

func errNoGroup(chainID uint64) error {
	return fmt.Errorf("%w with chain id %d, or no longer: `quorumkit private list` shows its groups, and "+
		"`quorumkit connect --private-for NAME` starts a new one", ErrNoGroup, chainID)
}

// GroupNonce returns the nonce of an account's next signed transaction for these parties, after a block.
func (r *Reader) GroupNonce(parties []string, account common.Address, block uint64) (uint64, error) {
	config, err := r.chain.RequireConfig()
	if err != nil {
		return 0, err
	}
	state, done, err := r.At(block)
	if err != nil {
		return 0, err
	}
	defer done()
	g, err := state.Group(wire.PartiesHash(wire.Union(parties)))
	if err != nil {
		return 0, err
	}
	return state.Nonce(config.ChainID, g, account)
}

// ChainOf returns the chain of the group that some parties have now.
func (r *Reader) ChainOf(g *statedb.Group) (statedb.GroupChain, error) {
	state, done := r.LatestState()
	defer done()
	tenures, _, err := r.Registry.Tenures(state, wire.PartiesHash(g.Parties))
	if err != nil {
		return statedb.GroupChain{}, err
	}
	tenures = tenures[max(0, slices.IndexFunc(tenures, func(t statedb.Tenure) bool { return t.Group == wire.PartiesHash(g.Parties) })):]
	return r.chainIn(state, g.ChainID.Uint64(), tenures)
}

// TenuresOf returns the groups that have had a chain id, whatever waits. The list stays the same while the id does not move.
func (r *Reader) TenuresOf(chainID uint64) ([]statedb.Tenure, error) {
	if _, err := r.chain.RequireConfig(); err != nil {
		return nil, err
	}
	state, done := r.LatestState()
	defer done()
	tenures, err := r.Registry.PastTenures(state, chainID)
	for i, t := range tenures {
		if t.IsOpen {
			tenures[i].Until = 0
		}
	}
	return tenures, err
}

// PastChain returns the chain of an id that no group of this node has any more. Its old logs keep their indexes.
func (r *Reader) PastChain(chainID uint64) (statedb.GroupChain, error) {
	if _, err := r.chain.RequireConfig(); err != nil {
		return statedb.GroupChain{}, err
	}
	state, done := r.LatestState()
	defer done()
	tenures, err := r.Registry.PastTenures(state, chainID)
	if len(tenures) == 0 || err != nil {
		return statedb.GroupChain{ID: chainID}, err
	}
	chain, err := r.chainIn(state, chainID, tenures)
	if !tenures[0].IsOpen {
		chain.EndedAt = tenures[0].Until
	}
	return chain, err
}

func (r *Reader) chainIn(state *statedb.State, chainID uint64, tenures []statedb.Tenure) (statedb.GroupChain, error) {
	chain := statedb.GroupChain{ID: chainID}
	if !r.Registry.Standing(tenures[0].Group).IsFinal() && !r.Journal.IsTagsOnly.Load() {
		return chain, nil
	}
	for i, t := range tenures {
		if i > 0 && t.Until < tenures[i-1].After { // this node was no party in between
			chain.Eras = append(chain.Eras, statedb.Era{After: t.Until, Group: statedb.NoGroup})
		}
		parties, err := state.KnownParties(t.Group)
		if err != nil {
			return chain, err
		}
		era := statedb.Era{After: t.After, Group: t.Group, Parties: parties}
		// Results without tags name no group, so the blocks that may have some list those of all groups.
		if untagged, err := state.UntaggedMarkers(t.Group, t.After, t.Until, 1); len(untagged) > 0 || err != nil {
			if standing := r.Registry.Standing(t.Group); standing.IsFinalAfter(t.Until) {
				era.After = standing.FinalAt
				chain.Eras = append(chain.Eras, era)
			}
			return chain, err
		}
		chain.Eras = append(chain.Eras, era)
	}
	return chain, nil
}

// LogsBefore returns the number that a chain adds to the indexes of a public transaction's logs.
func (r *Reader) LogsBefore(chain statedb.GroupChain, block uint64, transaction uint) (count uint, err error) {
	if !chain.IsOrdered(block) {
		return 0, nil
	}
	r.lock.RLock()
	defer r.lock.RUnlock()
	found, err := r.resultsOf(block)
	for _, receipt := range found.receipts {
		if receipt.Index < transaction && chain.Shows(receipt) {
			count += uint(len(receipt.Logs))
		}
	}
	return count, err
}

// numberLogs sets FirstLog in the receipts. It is stored, so that a query for logs needs no public receipts.
func (r *blockRun) numberLogs() error {
	isNumbered := func(receipt *wire.Receipt) bool { return len(receipt.Logs) > 0 && receipt.Group != common.Hash{} }
	var public []hexutil.Bytes
	if r.block.Header.Bloom != (types.Bloom{}) && slices.ContainsFunc(r.Receipts, isNumbered) {
		if err := r.machine.Geth.CallContext(r.ctx, &public, "debug_getRawReceipts", r.block.Hash); err != nil || len(public) == 0 {
			return cmp.Or(err, errors.New("geth lacks the block's receipts"))
		}
	}
	next, publicLogs, ownLogs := 0, 0, map[common.Hash]int{}
	for _, receipt := range r.Receipts {
		for ; next < min(int(receipt.Index), len(public)); next++ {
			var earlier types.Receipt
			if err := earlier.UnmarshalBinary(public[next]); err != nil {
				return err
			}
			publicLogs += len(earlier.Logs)
		}
		if isNumbered(receipt) {
			receipt.FirstLog = uint(publicLogs + ownLogs[receipt.Group])
			ownLogs[receipt.Group] += len(receipt.Logs)
		}
	}
	return nil
}
