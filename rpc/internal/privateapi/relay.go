package privateapi

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

// A transaction that a user signs for a private URL becomes the payload, and the node's account signs its marker. The user's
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

// relayed is a signed transaction whose marker geth has accepted.
type relayed struct {
	nonce  uint64
	marker common.Hash
}

// get returns an account's signer. For an unknown account it returns nil, unless create is set.
func (s *signers) get(g *group, account common.Address, create bool) *signer {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := signerKey{g.chainID.Uint64(), account}
	found, _ := s.known.Get(key)
	if found == nil && create {
		found = new(signer)
		s.known.Add(key, found)
	}
	return found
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

// nonceAt returns the nonce of a private contract, or of a user's account in the URL's group.
func (u *privateURL) nonceAt(ctx context.Context, account common.Address, block rpc.BlockNumberOrHash) (uint64, error) {
	api := u.api
	g, err := api.groupOf(ctx, u.recipients)
	if err != nil {
		return 0, err
	}
	number, err := api.executedBlock(ctx, &block)
	if err != nil {
		return 0, err
	}
	if api.isPrivate(account) {
		return api.Nonce(account, number)
	}
	tag, isNumber := block.Number()
	s := api.signers.get(g, account, isNumber && tag < 0)
	if tag == rpc.PendingBlockNumber && isNumber {
		return api.pendingNonce(ctx, g, account, s)
	}
	nonce, err := api.GroupNonce(g.parties, account, number)
	// A tool that forks the chain at a block, such as forge script, asks for the addresses of its new contracts too. It would
	// take any other nonce than 0 for a collision.
	if nonce == g.firstNonce && s == nil && !api.isAccount(ctx, account) {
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
		if marker != nil && marker.BlockNumber == nil {
			return last.nonce + 1, nil
		}
	}
	// The last marker is in a block, or geth has dropped it.
	block, err := api.geth.BlockNumber(ctx)
	if err != nil {
		return 0, err
	}
	if marker != nil {
		block = max(block, uint64(*marker.BlockNumber))
	}
	if err := api.waitFor(ctx, block); err != nil {
		return 0, err
	}
	return api.GroupNonce(g.parties, account, block)
}

// sendRaw answers eth_sendRawTransaction.
func (u *privateURL) sendRaw(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField != "" {
		return nil, refuse("the URL names the parties: leave %s out", req.PrivateField)
	}
	tx, err := decodeRawTx(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) { return tx.Hash(), u.relay(ctx, tx) }, nil
}

// sendRawSync answers eth_sendRawTransactionSync (EIP-7966), whose second parameter is a timeout in milliseconds.
func (u *privateURL) sendRawSync(req *jsonrpc.Request) (methods.Handler, error) {
	const codeNoReceipt = 4
	send, err := u.sendRaw(req)
	if err != nil {
		return nil, err
	}
	timeout := creationTimeout
	var milliseconds uint32
	if req.DecodeParams(new(json.RawMessage), &milliseconds) == nil && milliseconds > 0 {
		timeout = min(timeout, time.Duration(milliseconds)*time.Millisecond)
	}
	return func(ctx context.Context) (any, error) {
		hash, err := send(ctx)
		if err != nil {
			return nil, err
		}
		for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(pollInterval) {
			if receipt, err := u.api.receiptByHash(ctx, hash.(common.Hash), u.api.mergedReceipt); receipt != nil || err != nil {
				return receipt, err
			}
		}
		return nil, &jsonrpc.Error{Code: codeNoReceipt, Message: "the transaction was sent, and is in no block yet", Data: hash}
	}, nil
}

// relay sends a signed transaction as the payload of a marker.
func (u *privateURL) relay(ctx context.Context, tx *types.Transaction) error {
	api := u.api
	if !api.FreeGas {
		if err := methods.Require(ctx, auth.Sign, "at a private URL because the node's account pays for the gas"); err != nil {
			return err
		}
	}
	g, err := api.groupOf(ctx, u.recipients)
	if err != nil {
		return err
	}
	if tx.ChainId().Cmp(g.chainID) != 0 {
		return g.wrongChain(tx.ChainId())
	}
	args, err := argsOf(tx)
	if err != nil {
		return err
	}
	args.parties, args.GroupChain = &parties{to: u.recipients}, true
	nodeAccount, err := api.nodeAccount(ctx)
	if err != nil {
		return notSent(err)
	}
	s := api.signers.get(g, args.From, true)
	if args.From == nodeAccount && tx.Nonce() < g.firstNonce {
		args.nonce = (*hexutil.Uint64)(&args.Nonce) // the marker's, as transactionCount reports it
	} else if err := api.lockForNonce(ctx, g, args.From, s, tx); err != nil {
		return err
	} else {
		defer s.sending.Unlock()
	}
	if err := api.prepare(ctx, args); err != nil {
		return err
	}
	args.From = nodeAccount
	args.Signed, _ = tx.MarshalBinary()
	marker, err := api.sendPrepared(ctx, args)
	if err != nil {
		return err
	}
	api.aliases.Add(tx.Hash(), marker)
	if args.nonce == nil {
		s.last.Store(&relayed{tx.Nonce(), marker})
	}
	return nil
}

// lockForNonce locks s.sending once the transaction has the signer's next nonce. It holds no lock if it returns an error.
func (api *API) lockForNonce(ctx context.Context, g *group, account common.Address, s *signer, tx *types.Transaction) error {
	var previous uint64
	for deadline := time.Now(); ; time.Sleep(pollInterval) {
		s.sending.Lock()
		next, err := api.pendingNonce(ctx, g, account, s)
		if err == nil && tx.Nonce() == next {
			return nil
		}
		s.sending.Unlock()
		if next != previous {
			previous, deadline = next, time.Now().Add(nonceGapTimeout)
		}
		_, isRun := api.Marker(tx.Hash())
		switch { // with geth's texts, which wallets recognize
		case err != nil:
			return err
		case tx.Nonce() < next && !isRun && api.aliases.Contains(tx.Hash()):
			return errors.New("already known")
		case tx.Nonce() < next:
			return refuse("%v: next nonce %d, tx nonce %d", core.ErrNonceTooLow, next, tx.Nonce())
		case time.Now().After(deadline):
			return refuse("%v: next nonce %d, tx nonce %d", core.ErrNonceTooHigh, next, tx.Nonce())
		}
	}
}

// signedIn returns the user's transaction in a payload, and its signer. It returns nil if the payload has none.
func signedIn(t *private.Transaction) (*types.Transaction, common.Address) {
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
