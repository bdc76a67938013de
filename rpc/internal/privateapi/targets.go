package privateapi

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/crypto"

	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/queue"
	"quorumkit.invalid/rpc/internal/tm"
)

const (
	creationTimeout = 20 * time.Second // that a transaction waits for the block with its contract
	pollInterval    = 50 * time.Millisecond
)

// create2Factory is the factory that Foundry and other tools expect on all chains.
var create2Factory = common.HexToAddress("0x4e59b44847b379578588920cA78FbF26c0B4956C")

// creations remembers the private contracts that this node's clients have asked for, which the executor does not know before
// their block.
type creations struct {
	*lru.Cache[common.Address, creation]
}

type creation struct {
	markerSender common.Address // zero if it is not known
	parties      []string
}

// add remembers the contract that a transaction creates, if any.
func (c creations) add(t *wire.Transaction) {
	if t.To != nil {
		return
	}
	sender, nonce := t.From, t.Nonce
	if tx, signer := signedIn(t); tx != nil {
		sender, nonce = signer, tx.Nonce()
	}
	address := crypto.CreateAddress(sender, nonce)
	if !c.Contains(address) { // an earlier transaction with this nonce may be on its way
		c.Add(address, creation{t.From, t.Parties})
	}
}

// addQueued is add for a transaction that may have no marker yet.
func (c creations) addQueued(tx queue.Tx) {
	if tx.Raw != nil && decodeQueued(tx).To() == nil {
		c.add(&wire.Transaction{Signed: tx.Raw, Parties: tx.Parties})
	}
}

// findTarget checks the recipient of a private transaction, and makes a transaction to an account a message. It returns false if
// the recipient is neither a contract nor an account so far.
func (api *API) findTarget(ctx context.Context, args *txArgs) (isKnown bool, _ error) {
	if args.To == nil || args.Message || args.Overrides.HasCode(*args.To) || api.isPrivate(*args.To) { // the sender passes the gate
		return true, nil
	}
	to := *args.To
	view, err := api.enter(ctx, nil, lists)
	if err != nil || api.isPrivate(to) {
		return true, err
	}
	if isPublic, err := api.isPublicContract(ctx, to); err != nil {
		return false, err
	} else if to == create2Factory {
		return true, refuse("%v is the public CREATE2 factory, which would give all groups the same addresses: deploy a private "+
			"factory and pass it as --create2-deployer, as docs/how-to/private-transactions.md shows", to)
	} else if isPublic {
		return true, refuse("%v is a public contract, which a private transaction cannot change", to)
	}
	args.Message = !api.creations.Contains(to) && (to == args.From || api.isAccount(ctx, to) || api.isKnownAccount(ctx, view, to))
	return args.Message, nil
}

// resolveTarget is like findTarget, but waits for a contract whose creation is not in a block yet.
func (api *API) resolveTarget(ctx context.Context, args *txArgs) error {
	if isKnown, err := api.findTarget(ctx, args); isKnown || err != nil {
		return err
	}
	to := *args.To
	pending, isPending := api.creations.Get(to)
	senders := []common.Address{pending.markerSender}
	if pending.markerSender == (common.Address{}) {
		// A pending call to a factory may create the contract. The node sends the markers of a private URL.
		own, _ := api.accounts(ctx)
		senders = append(own, args.From)
		if markers, ok := api.outbox.MarkerAccount(); ok {
			senders = append(senders, markers)
		}
	}
	for _, sender := range senders {
		if err := api.waitUntilMined(ctx, sender); err != nil {
			return err
		}
	}
	if _, err := api.enter(ctx, nil, addresses(to)); err != ledger.ErrPublic {
		return err
	}
	if isPending {
		return refuse("the creation of the private contract %v has failed, or is in no block yet", to)
	}
	return refuse("%v is no private contract of this node's, and no account that has sent a transaction or has ether", to)
}

// waitUntilMined waits until the transactions that an account has sent so far are in blocks, or for creationTimeout.
func (api *API) waitUntilMined(ctx context.Context, account common.Address) error {
	pending, err := api.geth.NonceAt(ctx, account, "pending")
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(creationTimeout); time.Now().Before(deadline); time.Sleep(pollInterval) {
		if mined, err := api.geth.NonceAt(ctx, account, "latest"); err != nil || mined >= pending {
			return err
		}
	}
	return nil
}

// isAccount reports whether an address has sent a public transaction or holds ether. A private contract of other parties has
// done neither, so a call to it is not mistaken for a message.
func (api *API) isAccount(ctx context.Context, address common.Address) bool {
	for _, method := range []string{"eth_getTransactionCount", "eth_getBalance"} {
		var value hexutil.Big
		if api.geth.Call(ctx, &value, method, address, "latest") == nil && value.ToInt().Sign() > 0 {
			return true
		}
	}
	return false
}

// isKnownAccount reports whether an address is a member's own account, or has signed a transaction for one of this node's groups.
func (api *API) isKnownAccount(ctx context.Context, view *ledger.View, address common.Address) bool {
	members, _ := api.Members(ctx)
	if slices.ContainsFunc(members, func(m tm.Member) bool { return m.Account != nil && *m.Account == address }) {
		return true
	}
	groups, _ := api.Groups(ctx, view.Block)
	return slices.ContainsFunc(groups, func(g *statedb.Group) bool {
		next, err := view.GroupNonce(g.Parties, address, view.Block)
		return err == nil && next > g.FirstNonce
	})
}

// routePublic is the route for a public transaction to an address. Most need no handler.
func (api *API) routePublic(to *common.Address, data []byte) (methods.Handler, error) {
	// The executor is behind for a moment after each block. A handler would then take each transaction out of its batch.
	if to == nil || (len(data) == 0 || isReserved(*to) || api.public.Contains(*to) || api.KnowsAllContracts()) &&
		!api.isPrivate(*to) && !api.creations.Contains(*to) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		if err := api.checkPublicTarget(ctx, to, data); err != nil {
			return nil, err
		}
		return nil, methods.ErrPass
	}, nil
}

// checkPublicTarget refuses a public transaction to a private contract. The transaction would do nothing, and all members could
// read its data. While the executor is behind, it also refuses data for any address that may turn out to be such a contract.
func (api *API) checkPublicTarget(ctx context.Context, to *common.Address, data []byte) error {
	if to == nil {
		return nil
	}
	if len(data) > 0 && !api.isPrivate(*to) {
		err := unlessPublic(api.enter(ctx, nil, ledger.Scope{Addresses: []common.Address{*to}, Publishes: true}))
		if err != nil && !api.isPrivate(*to) {
			return notSent(fmt.Errorf("this node cannot tell yet whether %v is a private contract: %w", to, err))
		}
	}
	keys, isPrivate := api.Contract(*to)
	if !isPrivate {
		pending, isPending := api.creations.Get(*to)
		if !isPending {
			return nil
		}
		// A public creation may have taken the nonce of a transaction that was filled and never sent.
		if isPublic, err := api.isPublicContract(ctx, *to); isPublic || err != nil {
			return err
		}
		keys = pending.parties
	}
	return refuse("%v is private to %s: set privateFor to %s", to, api.Describe(keys...), api.privateFor(ctx, keys))
}
