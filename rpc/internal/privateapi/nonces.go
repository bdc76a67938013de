package privateapi

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/queue"
)

// transactionCount answers eth_getTransactionCount. The node's own accounts keep their public nonces, because they sign markers.
func (u *privateURL) transactionCount(req *jsonrpc.Request) (methods.Handler, error) {
	var account common.Address
	block := rpc.BlockNumberOrHashWithNumber(rpc.LatestBlockNumber)
	if err := req.DecodeParams(&account, &block); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		own, err := u.api.accounts(ctx)
		if err != nil {
			return nil, err
		}
		isPublic, err := u.api.isPublicContract(ctx, account)
		if err != nil {
			return nil, err
		} else if isPublic || slices.Contains(own, account) {
			return nil, methods.ErrPass
		}
		nonce, err := u.nonceAt(ctx, account, block)
		return hexutil.Uint64(nonce), err
	}, nil
}

// nonceAt returns the nonce of a user's account in the URL's group, or of a private contract.
func (u *privateURL) nonceAt(ctx context.Context, account common.Address, block rpc.BlockNumberOrHash) (nonce uint64, err error) {
	g, err := u.group(ctx)
	if err != nil {
		return 0, err
	}
	if !u.api.isPrivate(account) {
		if nonce, err = u.accountNonce(ctx, g, account, block); !u.api.isPrivate(account) { // a missing payload may have created it
			return nonce, err
		}
	}
	view, err := u.api.enterState(ctx, &block, account)
	if err != nil {
		return 0, err
	}
	return view.Nonce(account, view.Block)
}

// accountNonce returns an account's nonce with the parties that had the URL at a block.
func (u *privateURL) accountNonce(ctx context.Context, g *group, account common.Address, block rpc.BlockNumberOrHash) (uint64, error) {
	api, sender := u.api, queue.Account{ChainID: g.chainID.Uint64(), From: account}
	if tag, isNumber := block.Number(); isNumber && (tag == rpc.LatestBlockNumber || tag == rpc.PendingBlockNumber) {
		api.senders.Add(sender, struct{}{})
		next, err := u.nextOf(ctx, account)
		if tag == rpc.PendingBlockNumber && err == nil {
			return api.queue.PendingNonce(next.Account, next.Next), nil
		}
		return next.Nonce, err
	} else if isNumber && tag < 0 {
		api.senders.Add(sender, struct{}{})
	}
	scope := g.nonces()
	view, err := api.enter(ctx, &block, lists)
	if err == nil {
		scope.Parties, err = u.partiesAfter(ctx, view.Block)
	}
	if err == nil {
		view, err = api.enter(ctx, &block, scope)
	}
	if err != nil {
		return 0, err
	}
	nonce, err := view.GroupNonce(scope.Parties, account, view.Block)
	if nonce == g.firstNonce && !api.senders.Contains(sender) && forksChains(ctx) && !api.isAccount(ctx, account) {
		return 0, err
	}
	return nonce, err
}

// An accountNext is an account with the nonce that the executor expects of it.
type accountNext struct {
	queue.Account
	queue.Next
}

// nextOf returns an account's next nonce in the URL's group, after the last block that has run.
func (u *privateURL) nextOf(ctx context.Context, account common.Address) (next accountNext, _ error) {
	g, view, err := u.api.enterNonces(ctx, u.api.Patience, u.latestGroup)
	if err != nil {
		return next, err
	}
	next.ChainID, next.From, next.Block = g.ChainID.Uint64(), account, view.Block
	next.Nonce, err = view.GroupNonce(g.Parties, account, view.Block)
	return next, err
}

// A groupFunc returns a group after the last block that has run.
type groupFunc func(ctx context.Context, patience time.Duration) (*statedb.Group, error)

// enterNonces passes the gate for the nonces of a group. The group and the view are of the same block, because parties have other
// nonces once a change has taken their chain id.
func (api *API) enterNonces(ctx context.Context, patience time.Duration, find groupFunc) (*statedb.Group, *ledger.View, error) {
	for ctx.Err() == nil {
		block := api.Block()
		g, err := find(ctx, patience)
		if err != nil {
			return nil, nil, err
		}
		view, err := api.gate.Enter(ctx, block, ledger.Scope{Parties: g.Parties, OnlyNonces: true}, patience)
		if err != nil {
			return nil, nil, err
		}
		if then, err := api.GroupOf(g.Parties, block); err != nil || then.ChainID.Cmp(g.ChainID) == 0 || block == api.Block() {
			return g, view, err
		}
	}
	return nil, nil, ctx.Err()
}

// Two kinds of client ask a private URL for the nonce of an unknown address at a block number, and need different answers.
// MetaMask asks for a new account, and needs the group's first nonce. A tool that forks the chain, such as forge script, asks for
// the address of a contract that it is about to create, and takes any other nonce than 0 for a collision. The requests are equal,
// so only the client's name tells them apart.

// forksChains reports whether a request comes from Foundry, or from EDR, which runs Hardhat's simulated network. Foundry has no
// name on WebSocket and in its older releases, while a browser always has one.
func forksChains(ctx context.Context) bool {
	name := methods.UserAgent(ctx)
	return name == "" || strings.HasPrefix(name, "foundry/") || strings.HasPrefix(name, "edr ")
}
