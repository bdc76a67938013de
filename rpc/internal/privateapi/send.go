package privateapi

import (
	"context"
	"encoding/json"
	"math"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/holiman/uint256"

	"quorumkit.invalid/rpc/internal/auth"
	"quorumkit.invalid/rpc/internal/geth"
	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private"
)

const markerGas = 40_000 // a marker needs at most 23,560

// sendTransaction answers eth_sendTransaction.
func (api *API) sendTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField == "" {
		return api.sendPublic(req)
	}
	args, err := decodePrivateTx(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) { return api.sendPrivate(ctx, args) }, nil
}

// sendPublic checks a public transaction, and gives it a nonce from the same queue as private transactions.
func (api *API) sendPublic(req *jsonrpc.Request) (methods.Handler, error) {
	var tx struct {
		From  *common.Address
		Nonce *hexutil.Uint64
	}
	req.DecodeParams(&tx) // geth says what is wrong with it
	return func(ctx context.Context) (any, error) {
		to, data := targetOf(req)
		if err := api.checkPublicTarget(ctx, to, data); err != nil {
			return nil, err
		}
		if tx.From == nil || tx.Nonce != nil {
			return nil, methods.ErrPass
		}
		ctx, cancel := detach(ctx)
		defer cancel()
		return api.sendInTurn(ctx, *tx.From, nil, func(nonce uint64) (hash common.Hash, err error) {
			withNonce := *req
			editFirstParam(&withNonce, func(fields map[string]json.RawMessage) {
				fields["nonce"], _ = json.Marshal(hexutil.Uint64(nonce))
			})
			err = callTable(ctx, api.publicTable, &hash, req.Method, withNonce.Params, "")
			return hash, err
		})
	}, nil
}

// detach returns a context that does not end when the client leaves. Payloads may have reached the parties by then, and other
// transactions count on the nonce.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), geth.RequestTimeout)
}

// sendPrivate sends a private transaction from an account that geth signs for.
func (api *API) sendPrivate(ctx context.Context, args *txArgs) (common.Hash, error) {
	if err := api.prepare(ctx, args); err != nil {
		return common.Hash{}, err
	}
	return api.sendPrepared(ctx, args)
}

// prepare resolves the parties and the target of a transaction, and sets its gas.
//
// Nobody pays for private gas. So a transaction without a limit gets the maximum if the call succeeds now, and is refused
// otherwise, as by geth.
func (api *API) prepare(ctx context.Context, args *txArgs) error {
	if err := api.resolveNames(ctx, args.parties); err != nil {
		return err
	}
	args.Mandatory = args.mandatory
	if err := api.resolveTarget(ctx, args); err != nil {
		return err
	}
	if err := api.checkRightToDecide(ctx, args); err != nil {
		return err
	}
	maxGas, err := api.MaxGas(ctx)
	if err != nil {
		return err
	}
	if args.gas == nil {
		args.Gas = maxGas
		_, err := api.try(ctx, args, nil)
		return err
	}
	args.Gas = min(uint64(*args.gas), maxGas)
	if needed := api.intrinsicGas(args.To, args.Data); args.Gas < needed {
		return refuse("%v: gas %d, minimum needed %d", core.ErrIntrinsicGas, args.Gas, needed)
	}
	return nil
}

// checkRightToDecide reserves proposals and votes for keys that may act for the node. A change of parties counts the node that
// seals the payload, whichever account has signed the transaction.
func (api *API) checkRightToDecide(ctx context.Context, args *txArgs) error {
	if !api.DecidesOnParties(&args.Transaction) {
		return nil
	}
	return methods.Require(ctx, auth.Sign, "to decide on the parties of contracts")
}

// intrinsicGas returns the gas that a transaction needs before any code runs. It is 0 while the executor starts.
func (api *API) intrinsicGas(to *common.Address, data []byte) uint64 {
	config, err := api.chainConfig()
	if err != nil {
		return 0
	}
	rules := config.Rules(big.NewInt(math.MaxInt64), true, uint64(time.Now().Unix()))
	// Both functions fail only for more data than a request can have.
	gas, _ := core.IntrinsicGas(data, nil, nil, common.Address{}, to, new(uint256.Int), rules)
	if rules.IsPrague {
		floor, _ := core.FloorDataGas(rules, common.Address{}, to, new(uint256.Int), data, nil)
		gas = max(gas, floor)
	}
	return gas
}

// sendPrepared seals a transaction and sends its marker.
func (api *API) sendPrepared(ctx context.Context, args *txArgs) (common.Hash, error) {
	ctx, cancel := detach(ctx)
	defer cancel()
	var sealed *private.Transaction
	var payloadHash []byte
	seal := func(nonce uint64) (err error) {
		if sealed == nil || sealed.Nonce != nonce {
			sealed, payloadHash, err = api.seal(ctx, args, nonce)
		}
		return err
	}
	send := func(nonce uint64) (hash common.Hash, err error) {
		if err := seal(nonce); err != nil {
			return hash, err
		}
		forget := api.creations.add(sealed)
		if err = api.geth.Call(ctx, &hash, "eth_sendTransaction", api.marker(args, nonce, payloadHash)); err != nil {
			forget()
		}
		return hash, err
	}
	if args.nonce != nil {
		return send(uint64(*args.nonce))
	}
	return api.sendInTurn(ctx, args.From, seal, send)
}

// seal gives a transaction to the transaction managers of its parties. It returns the transaction as they have it, and the
// hash of its payload.
func (api *API) seal(ctx context.Context, args *txArgs, nonce uint64) (*private.Transaction, []byte, error) {
	sealed := args.Transaction
	sealed.Nonce = nonce
	payloadHash, err := api.Seal(ctx, &sealed, args.from, args.to)
	if err != nil {
		return nil, nil, notSent(err)
	}
	return &sealed, payloadHash, nil
}

// marker returns the public transaction for a payload, for geth to complete.
func (api *API) marker(args *txArgs, nonce uint64, payloadHash []byte) map[string]any {
	marker := map[string]any{
		"from": args.From, "to": private.MarkerAddress, "data": hexutil.Bytes(payloadHash), "nonce": hexutil.Uint64(nonce),
		"gas": hexutil.Uint64(markerGas),
	}
	for _, name := range []string{"gasPrice", "maxFeePerGas", "maxPriorityFeePerGas", "chainId"} {
		if value := args.fields[name]; value != nil && !(api.FreeGas && geth.IsZero(value)) {
			marker[name] = value
		}
	}
	return marker
}

// fillTransaction answers eth_fillTransaction. For a private transaction it returns the marker, which the client signs and
// sends like any other transaction.
func (api *API) fillTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField == "" {
		return api.routePublic(targetOf(req))
	}
	args, err := decodePrivateTx(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		if err := api.prepare(ctx, args); err != nil {
			return nil, err
		}
		nonce, err := api.nonceFor(ctx, args)
		if err != nil {
			return nil, err
		}
		sealed, payloadHash, err := api.seal(ctx, args, nonce)
		if err != nil {
			return nil, err
		}
		api.creations.add(sealed)
		var filled json.RawMessage
		err = api.geth.Call(ctx, &filled, "eth_fillTransaction", api.marker(args, nonce, payloadHash))
		return filled, err
	}, nil
}

// nonceFor returns the nonce that the client gave, or the sender's next nonce.
func (api *API) nonceFor(ctx context.Context, args *txArgs) (uint64, error) {
	if args.nonce != nil {
		return uint64(*args.nonce), nil
	}
	return api.geth.NonceAt(ctx, args.From, "pending")
}
