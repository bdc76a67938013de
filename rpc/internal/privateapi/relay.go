package privateapi

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
)

// A transaction that a user signs for a private URL becomes the payload, and the node signs its marker. The user's
// nonces belong to the group; the executor counts them, and this file adds the transactions that are not in a block yet.

// nonceGapTimeout is how long a transaction waits for those with lower nonces, which a client may send at the same time.
var nonceGapTimeout = 5 * time.Second

// signers holds the accounts that have used private URLs lately.
type signers struct {
	mu    sync.Mutex
	known lru.BasicLRU[signerKey, *signer]
}

type signerKey struct {
	chainID uint64 // of the group
	account common.Address
}

// A signer is an account in a group.
type signer struct {
	sending sync.Mutex // keeps the markers in the order of the signer's nonces
	last    atomic.Pointer[relayed]
}

// lastMarker returns the zero hash if the signer has sent nothing.
func (s *signer) lastMarker() common.Hash {
	if last := s.last.Load(); last != nil {
		return last.marker
	}
	return common.Hash{}
}

// relayed is a signed transaction whose marker geth has accepted.
type relayed struct {
	nonce  uint64
	marker common.Hash
}

// get returns an account's signer. For an unknown account it returns nil, unless create is set.
func (s *signers) get(chainID uint64, account common.Address, create bool) *signer {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := signerKey{chainID, account}
	found, _ := s.known.Get(key)
	if found == nil && create {
		found = new(signer)
		s.known.Add(key, found)
	}
	return found
}

// noteAlias remembers the transaction that a user has signed for a marker, until the executor knows it. alias may be nil.
func (api *API) noteAlias(marker common.Hash, alias *outbox.Alias, isEarlier bool) {
	if alias == nil {
		return
	}
	api.aliases.Add(alias.Hash, sentMarker{marker, alias.ChainID, isEarlier})
	if alias.ChainID != 0 {
		s := api.signers.get(alias.ChainID, alias.From, true)
		if last := s.last.Load(); last == nil || last.nonce < alias.Nonce || !api.outbox.Has(last.marker) {
			s.last.Store(&relayed{alias.Nonce, marker})
		}
	}
}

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
	view, err := u.api.enter(ctx, &block, ledger.Scope{Addresses: []common.Address{account}, ReadsState: true})
	if err != nil {
		return 0, err
	}
	return view.Nonce(account, view.Block)
}

// accountNonce returns an account's nonce with the parties that had the URL at a block.
func (u *privateURL) accountNonce(ctx context.Context, g *group, account common.Address, block rpc.BlockNumberOrHash) (uint64, error) {
	api, scope := u.api, g.nonces()
	tag, isNumber := block.Number()
	if !isNumber || tag != rpc.LatestBlockNumber && tag != rpc.PendingBlockNumber {
		view, err := api.enter(ctx, &block, lists)
		if err == nil {
			scope.Parties, err = u.partiesAfter(ctx, view.Block)
		}
		if err != nil {
			return 0, err
		}
	}
	view, err := api.enter(ctx, &block, scope)
	if err != nil {
		return 0, err
	}
	s := api.signers.get(g.chainID.Uint64(), account, isNumber && tag < 0)
	if tag == rpc.PendingBlockNumber && isNumber {
		return api.pendingNonce(ctx, g, account, s)
	}
	nonce, err := view.GroupNonce(scope.Parties, account, view.Block)
	if nonce == g.firstNonce && s == nil && forksChains(ctx) && !api.isAccount(ctx, account) {
		return 0, err
	}
	return nonce, err
}

// pendingNonce returns the nonce of a signer's next transaction.
func (api *API) pendingNonce(ctx context.Context, g *group, account common.Address, s *signer) (uint64, error) {
	var marker *struct{ BlockNumber *hexutil.Uint64 }
	if last := s.last.Load(); last != nil {
		if err := api.geth.Call(ctx, &marker, "eth_getTransactionByHash", last.marker); err != nil {
			return 0, err
		}
		if marker != nil && marker.BlockNumber == nil || marker == nil && api.outbox.Has(last.marker) {
			return last.nonce + 1, nil
		}
	}
	// The last marker is in a block, or was dropped.
	block, err := api.latest(ctx)
	if err != nil {
		return 0, err
	}
	if marker != nil {
		block = max(block, uint64(*marker.BlockNumber))
	}
	view, err := api.gate.Enter(ctx, block, g.nonces(), api.Patience)
	if err != nil {
		return 0, err
	}
	return view.GroupNonce(g.parties, account, block)
}

// sendRaw answers eth_sendRawTransaction and eth_sendRawTransactionSync.
func (u *privateURL) sendRaw(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField != "" {
		return nil, refuse("the URL names the parties: leave %s out", req.PrivateField)
	}
	tx, err := decodeRawTx(req)
	if err != nil {
		return nil, err
	}
	send := func(ctx context.Context) (common.Hash, error) { return u.relay(ctx, tx) }
	if req.Method == "eth_sendRawTransactionSync" {
		return u.api.sendSync(req, tx.Hash(), send)
	}
	return func(ctx context.Context) (any, error) {
		_, err := send(ctx)
		return tx.Hash(), err
	}, nil
}

// relay sends a signed transaction as the payload of a marker, and returns the marker's hash.
func (u *privateURL) relay(ctx context.Context, tx *types.Transaction) (marker common.Hash, err error) {
	api := u.api
	if !api.FreeGas {
		if err := methods.Require(ctx, auth.Sign, "at a private URL because the node's account pays for the gas"); err != nil {
			return marker, err
		}
	}
	g, err := u.group(ctx)
	if err != nil {
		return marker, err
	}
	if tx.ChainId().Cmp(g.chainID) != 0 {
		return marker, g.wrongChain(tx.ChainId())
	}
	args, err := argsOf(tx)
	if err != nil {
		return marker, err
	}
	args.parties, args.GroupChain = &parties{to: g.recipients}, true
	nodeAccount, err := api.nodeAccount(ctx)
	if err != nil {
		return marker, notSent(err)
	}
	s := api.signers.get(g.chainID.Uint64(), args.From, true)
	alias, isReplacement := &outbox.Alias{Hash: tx.Hash()}, false
	if args.From == nodeAccount && tx.Nonce() < g.firstNonce {
		args.nonce = (*hexutil.Uint64)(&args.Nonce) // the marker's, as transactionCount reports it
	} else if isReplacement, err = api.lockForNonce(ctx, g, args.From, s, tx); err != nil {
		return marker, err
	} else {
		defer s.sending.Unlock()
		if err := statedb.CheckNonce(g.firstNonce, tx.Nonce()); err != nil {
			return marker, refuse("%v", err)
		}
		alias.ChainID, alias.From, alias.Nonce = g.chainID.Uint64(), args.From, tx.Nonce()
	}
	if err := api.prepare(ctx, args); err != nil {
		return marker, err
	}
	if isReplacement { // a payload runs only with its marker, so the new marker replaces the earlier one
		from, nonce, isKept := api.outbox.MarkerOf(alias.ChainID, alias.From, alias.Nonce)
		if !isKept || !api.outbox.CanReplace() {
			return marker, refuse("%v: a private transaction can be replaced only with free gas, and while its marker is in no "+
				"block", txpool.ErrReplaceUnderpriced)
		}
		args.From, args.nonce = from, (*hexutil.Uint64)(&nonce)
	} else if args.nonce == nil {
		if args.From, err = api.outbox.MarkerSender(ctx, nodeAccount, s.lastMarker()); err != nil {
			return marker, notSent(err)
		}
	}
	args.Signed, _ = tx.MarshalBinary()
	if marker, err = api.sendPrepared(ctx, args, alias); err == nil {
		api.noteAlias(marker, alias, false)
	}
	return marker, err
}

// lockForNonce locks s.sending once the transaction has the signer's next nonce, or that of another one that is pending. It holds
// no lock if it returns an error.
func (api *API) lockForNonce(
	ctx context.Context, g *group, account common.Address, s *signer, tx *types.Transaction,
) (isReplacement bool, _ error) {
	var previous uint64
	for deadline := time.Now(); ; time.Sleep(pollInterval) {
		s.sending.Lock()
		next, err := api.pendingNonce(ctx, g, account, s)
		if err == nil && tx.Nonce() == next {
			return false, nil
		}
		isPending := err == nil && tx.Nonce() < next && api.isPending(ctx, g, account, tx.Nonce())
		if isPending && !api.aliases.Contains(tx.Hash()) {
			return true, nil
		}
		s.sending.Unlock()
		if next != previous {
			previous, deadline = next, time.Now().Add(nonceGapTimeout)
		}
		switch { // with geth's texts, which wallets recognize
		case err != nil:
			return false, err
		case isPending:
			return false, errors.New("already known")
		case tx.Nonce() < next:
			return false, refuse("%v: next nonce %d, tx nonce %d", core.ErrNonceTooLow, next, tx.Nonce())
		case time.Now().After(deadline):
			return false, refuse("%v: next nonce %d, tx nonce %d", core.ErrNonceTooHigh, next, tx.Nonce())
		}
	}
}

// isPending reports whether a nonce that an account has used belongs to a transaction that has not run yet.
func (api *API) isPending(ctx context.Context, g *group, account common.Address, nonce uint64) bool {
	view, err := api.enter(ctx, nil, g.nonces())
	if hasNotRun(err) {
		view, err = api.gate.Enter(ctx, api.Block(), g.nonces(), 0)
	}
	if err != nil {
		return false
	}
	next, err := view.GroupNonce(g.parties, account, view.Block)
	return err == nil && nonce >= next
}

// signedIn returns the user's transaction in a payload, and its signer. It returns nil if the payload has none.
func signedIn(t *wire.Transaction) (*types.Transaction, common.Address) {
	tx := new(types.Transaction)
	if len(t.Signed) == 0 || tx.UnmarshalBinary(t.Signed) != nil {
		return nil, common.Address{}
	}
	args, err := argsOf(tx)
	if err != nil {
		return nil, common.Address{}
	}
	return tx, args.From
}
