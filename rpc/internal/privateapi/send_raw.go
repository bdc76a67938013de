package privateapi

import (
	"cmp"
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/permissions"
	"quorumkit.invalid/rpc/internal/private/statedb"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/queue"
)

// A transaction that a user signs for a private URL goes into the queue, which has it sent as the payload of a marker.

// maxSignedSize leaves room for the other fields in a payload of 2 MiB, which has the transaction in hex.
const maxSignedSize = 1000 << 10

// sendRaw answers requests for eth_sendRawTransaction.
func (u *privateURL) sendRaw(ctx context.Context, reqs []*jsonrpc.Request) (responses [][]byte) {
	for i, r := range u.accept(ctx, reqs) {
		responses = append(responses, reqs[i].Response(r.Hash, r.Err))
	}
	return responses
}

// sendRawSync answers eth_sendRawTransactionSync.
func (u *privateURL) sendRawSync(req *jsonrpc.Request) (methods.Handler, error) {
	tx, err := decodeSigned(req)
	if err != nil {
		return nil, err
	}
	return u.api.outbox.Sync(req, tx.Hash(), u.api.receiptOrReason, func(ctx context.Context) (common.Hash, error) {
		return tx.Hash(), u.accept(ctx, []*jsonrpc.Request{req})[0].Err
	})
}

func decodeSigned(req *jsonrpc.Request) (*types.Transaction, error) {
	if req.PrivateField != "" {
		return nil, refuse("the URL names the parties: leave %s out", req.PrivateField)
	} else if err := req.DecodeParams(new(hexutil.Bytes)); err != nil {
		return nil, err
	}
	tx, err := decodeRawTx(req)
	return tx, asPoolError(err)
}

// accept checks the transactions of some requests, and gives them to the queue.
func (u *privateURL) accept(ctx context.Context, reqs []*jsonrpc.Request) []*queue.Request {
	var all, queued []*queue.Request
	in, inErr := u.newIntake(ctx)
	for _, req := range reqs {
		tx, err := decodeSigned(req)
		if err == nil && u.api.queue.IsRepeated(tx.Hash()) {
			err = txpool.ErrAlreadyKnown
		}
		r := &queue.Request{Err: cmp.Or(err, inErr)}
		if all = append(all, r); r.Err != nil {
			continue
		}
		defer func() { r.Err = asPoolError(r.Err) }()
		if r.Err = in.check(ctx, r, tx); r.Err != nil {
			continue
		} else if r.From == in.nodeAccount && r.Nonce < in.firstNonce {
			r.Err = in.sendWithPublicNonce(ctx, r.Tx)
		} else if r.Err = in.addNext(ctx, r); r.Err == nil {
			queued = append(queued, r)
			u.api.creations.addQueued(r.Tx)
		}
	}
	u.api.queue.Add(ctx, queued)
	return all
}

// An intake has what the transactions of one message share.
type intake struct {
	*privateURL
	*group
	nodeAccount common.Address
	next        accountNext // of the last sender
}

func (u *privateURL) newIntake(ctx context.Context) (_ *intake, err error) {
	if !u.api.FreeGas {
		if err := methods.Require(ctx, auth.Sign, "at a private URL because the node's account pays for the gas"); err != nil {
			return nil, err
		}
	}
	in := &intake{privateURL: u}
	if in.group, err = u.group(ctx); err != nil {
		return nil, err
	}
	if in.nodeAccount, err = u.api.nodeAccount(ctx); err == nil {
		err = u.api.CheckSignedFor(in.parties)
	}
	if err != nil {
		return nil, notSent(u.api.ErrorWithNames(err))
	}
	return in, nil
}

// check fills in a request, and applies the checks that do not depend on the account's earlier transactions.
func (in *intake) check(ctx context.Context, r *queue.Request, tx *types.Transaction) error {
	switch {
	case tx.ChainId().Cmp(in.group.chainID) != 0:
		return in.wrongChain(tx.ChainId())
	case tx.Type() > types.DynamicFeeTxType:
		return refuse("%v: a private transaction cannot have type %d", types.ErrTxTypeNotSupported, tx.Type())
	case tx.Size() > maxSignedSize:
		return refuse("%v: transaction size %d, limit %d", txpool.ErrOversizedData, tx.Size(), maxSignedSize)
	}
	args, err := argsOf(tx)
	if err != nil {
		return err
	}
	r.Tx = queue.Tx{
		Account: queue.Account{ChainID: tx.ChainId().Uint64(), From: args.From}, Hash: tx.Hash(), Nonce: tx.Nonce(),
		Gas: min(tx.Gas(), wire.MaxAmsterdamGas), Parties: in.parties, Listed: in.listed, MayDecide: auth.FromContext(ctx).Has(auth.Sign),
	}
	r.Raw, _ = tx.MarshalBinary()
	return cmp.Or(
		in.api.checkRightToDecide(ctx, args), in.api.checkIntrinsicGas(args, tx.Gas()),
		in.api.outbox.CheckRole(ctx, args.From, permissions.CallOf(tx)),
	)
}

// addNext gives a request its account's next nonce.
func (in *intake) addNext(ctx context.Context, r *queue.Request) error {
	if in.next.Account != r.Account {
		next, err := in.nextOf(ctx, r.From)
		if err != nil {
			return notSent(err)
		} else if next.Account != r.Account {
			return refuse("the chain id of this URL has just become %d", next.ChainID)
		}
		in.next = next
		in.api.senders.Add(r.Account, struct{}{})
	}
	if r.Next = in.next.Next; r.Nonce < r.Next.Nonce { // the queue has geth's text for that
		return nil
	} else if err := statedb.CheckNonce(in.firstNonce, r.Nonce); err != nil {
		return refuse("%v: %v", core.ErrNonceTooHigh, err)
	}
	return nil
}

// sendWithPublicNonce sends a transaction of the node's own account. Its nonce is its marker's, as transactionCount reports it.
func (in *intake) sendWithPublicNonce(ctx context.Context, tx queue.Tx) (err error) {
	args := argsOfQueued(tx, in.parties)
	args.nonce = (*hexutil.Uint64)(&tx.Nonce)
	if err := in.api.prepareForKeys(ctx, args); err != nil {
		return err
	}
	args.Signed = tx.Raw
	if tx.Marker, err = in.api.sendPrepared(ctx, args, &outbox.Alias{Hash: tx.Hash, IsQueued: true}); err == nil {
		in.api.queue.Watch(tx)
	}
	return err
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
