package privateapi

import (
	"context"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
)

// A group is the chain that a private URL stands for at the latest block.
type group struct {
	recipients []string // to name in a transaction
	parties    []string // keys of all parties
	chainID    *big.Int
	firstNonce uint64

	find func(chainID uint64) (*statedb.Group, error) // returns another group at the same block
}

// group returns the URL's group. It waits for the latest block, which may have changed the parties.
func (u *privateURL) group(ctx context.Context) (*group, error) {
	view, err := u.api.enter(ctx, nil, lists)
	if err != nil {
		return nil, err
	}
	g, err := u.latestGroup(ctx, u.api.Patience)
	if err != nil {
		return nil, err
	}
	recipients := u.listed
	if recipients == nil {
		recipients = g.Parties
	}
	find := func(chainID uint64) (*statedb.Group, error) { return u.api.GroupWithChainID(ctx, chainID, view.Block) }
	return &group{recipients, g.Parties, g.ChainID, g.FirstNonce, find}, nil
}

// latestGroup returns the URL's group after the last block that has run. It refuses while a change waits that could bring back the
// chain id that the URL names.
func (u *privateURL) latestGroup(ctx context.Context, patience time.Duration) (*statedb.Group, error) {
	if u.listed != nil {
		return u.api.groupOf(ctx, u.listed, patience)
	} else if g, err := u.api.GroupWithChainID(ctx, u.groupID, u.api.Block()); err == nil {
		return g, nil
	} else if err := u.api.awaitChainID(ctx, patience); err != nil {
		return nil, err
	}
	return u.api.GroupWithChainID(ctx, u.groupID, u.api.Block()) // the change may have run meanwhile
}

// partiesAfter returns the parties whose state the URL shows after a block. Those of a group's URL change over time.
func (u *privateURL) partiesAfter(ctx context.Context, block uint64) ([]string, error) {
	g, err := u.latestGroup(ctx, u.api.Patience)
	if err == nil && u.listed == nil {
		g, err = u.api.HolderAfter(g, block)
	}
	if err != nil {
		return nil, err
	}
	return g.Parties, nil
}

// awaitChainID refuses while a change waits that may give some parties another chain id, or any parties if none are given.
func (api *API) awaitChainID(ctx context.Context, patience time.Duration, parties ...string) error {
	_, err := api.gate.Enter(ctx, api.Block(), ledger.Scope{Change: ledger.MovingChainID(parties...)}, patience)
	if ledger.ReasonOf(err) != ledger.ReasonHeld {
		return nil
	}
	return err
}

// awaitGroup refuses while results of the group with a chain id may be missing. If no group has the id now, any may have had it.
func (api *API) awaitGroup(ctx context.Context, chainID uint64, patience time.Duration) error {
	u := &privateURL{api: api, groupID: chainID}
	ctx = withURL(ctx, u)
	_, err := untilCurrent(ctx, api, func() (groupView, error) { return u.enter(ctx, api.Block(), patience) })
	if err != nil && ledger.ReasonOf(err) == "" {
		return unlessPublic(api.gate.Enter(ctx, api.Block(), ledger.Scope{AllGroups: true}, patience))
	}
	return err
}

// enterAtURL passes the gate for a scope, and then for the group at whose URL its addresses are read. If that group is stopped or held,
// another group's contract may stand in the place of its own. Finding the group takes time, so that is left until it matters.
func (api *API) enterAtURL(ctx context.Context, block uint64, scope ledger.Scope, patience time.Duration) (*ledger.View, error) {
	view, err := api.gate.Enter(ctx, block, scope, patience)
	u := urlOf(ctx)
	if err != nil || u == nil || len(scope.Addresses) == 0 || api.KnowsAllContracts() {
		return view, err
	}
	if g, err := u.latestGroup(ctx, 0); err == nil {
		scope.ShownBy = g.Parties
	} else { // it may be any group
		scope.AllGroups = api.HasStoppedGroup()
	}
	return api.gate.Enter(ctx, block, scope, patience)
}

// checkNotLost refuses to call a hash unknown if the URL's chain has lost blocks, as it may have been signed for one of them.
func (api *API) checkNotLost(ctx context.Context, hash common.Hash) error {
	if len(api.LostBlocks()) == 0 {
		return nil
	}
	u := urlOf(ctx)
	queued, isQueued := api.queue.Find(hash)
	if _, hasRun := api.Marker(hash); hasRun || api.marked.Contains(hash) || isQueued && (queued.IsNew || queued.Dropped == "") {
		return nil
	} else if isQueued { // it may come from the backup, and look dropped only because it has used its nonce in a lost block
		u = &privateURL{api: api, groupID: queued.ChainID}
	}
	if public, err := api.outbox.Status(ctx, hash); err != nil || public.State != "unknown" { // it asks geth too
		return err
	}
	head := api.Block()
	if u != nil {
		// Any error but a refusal means that the chain id has not come back yet.
		if _, err := u.enterFrom(ctx, 0, head, api.Patience); err == nil || ledger.ReasonOf(err) != "" {
			return err
		}
	}
	return advisePublic(ctx, unlessPublic(api.gate.Enter(ctx, head, wholePast(head), 0)))
}

// wholePast returns the scope of all results in all blocks up to one.
func wholePast(block uint64) ledger.Scope { return ledger.Scope{AllGroups: true, Earlier: block} }

// recipients returns the parties that a transaction for the URL names.
func (u *privateURL) recipients(ctx context.Context) ([]string, error) {
	if u.listed != nil {
		return u.listed, nil
	}
	g, err := u.group(ctx)
	if err != nil {
		return nil, err
	}
	return g.recipients, nil
}

// nonces returns the scope of the group's nonces.
func (g *group) nonces() ledger.Scope { return ledger.Scope{Parties: g.parties, OnlyNonces: true} }

// wrongChain returns the error for a transaction that was signed for another chain.
func (g *group) wrongChain(given *big.Int) error {
	const text = "the transaction has chain id %v, and this private URL has %v: "
	if other, err := g.find(given.Uint64()); err == nil && other.ChainID.Cmp(given) == 0 {
		return refuse(text+"the group with that chain id has other parties, and its URL ends with %s", given, g.chainID, other.Path())
	}
	return refuse(text+"set that chain id in the tool or wallet", given, g.chainID)
}

// partiesOf returns all parties of a new contract for these recipients, which are names or keys.
func (api *API) partiesOf(ctx context.Context, recipients []string) ([]string, error) {
	keys, err := api.keysOf(ctx, recipients)
	if err != nil {
		return nil, err
	}
	return api.PartiesOfNew(ctx, "", keys)
}

// groupOf returns the latest group of this node and these recipients.
func (api *API) groupOf(ctx context.Context, recipients []string, patience time.Duration) (*statedb.Group, error) {
	all, err := api.partiesOf(ctx, recipients)
	if err == nil {
		err = api.awaitChainID(ctx, patience, all...)
	}
	if err != nil {
		return nil, err
	}
	return api.GroupOf(all, api.Block())
}

func (api *API) groupFields(g *statedb.Group) map[string]any {
	names := slices.Sorted(slices.Values(api.Names(g.Parties...)))
	return map[string]any{"parties": g.Parties, "names": names, "chainId": (*hexutil.Big)(g.ChainID), "path": g.Path()}
}

// privateGroup answers quorumkit_privateGroup, which describes the group for a list of recipients. Its path works from then on.
func (api *API) privateGroup(req *jsonrpc.Request) (methods.Handler, error) {
	var recipients []string
	if err := req.DecodeParams(&recipients); err != nil {
		return nil, err
	}
	if err := checkParties(recipients); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if _, err := api.enter(ctx, nil, lists); err != nil {
			return nil, err
		}
		g, err := api.groupOf(ctx, recipients, api.Patience)
		if err != nil {
			return nil, err
		}
		return api.groupFields(g), api.RememberGroup(g.Parties)
	}, nil
}

// privateGroups answers quorumkit_privateGroups with the groups that have contracts. With an account it counts the transactions
// that the account has signed for each, and also lists the groups that have only those.
func (api *API) privateGroups(req *jsonrpc.Request) (methods.Handler, error) {
	var account *common.Address
	if err := req.DecodeParams(&account); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		view, err := api.enter(ctx, nil, lists)
		if err != nil {
			return nil, err
		}
		groups, err := api.Groups(ctx, view.Block)
		all := []map[string]any{}
		for _, g := range groups {
			fields, next := api.groupFields(g), g.FirstNonce
			contracts, isFinal := api.GroupFacts(g.Parties)
			if account != nil {
				if _, err := api.gate.Enter(ctx, view.Block, ledger.Scope{Parties: g.Parties, OnlyNonces: true}, 0); err != nil {
					return nil, err
				} else if next, err = view.GroupNonce(g.Parties, *account, view.Block); err != nil {
					return nil, err
				}
				fields["sent"] = next - g.FirstNonce
			}
			if fields["contracts"], fields["final"] = contracts, isFinal; contracts > 0 || next > g.FirstNonce {
				all = append(all, fields)
			}
		}
		return all, err
	}, nil
}
