package privateapi

import (
	"context"
	"encoding/json"
	"fmt"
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
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/permissions"
	"quorumkit.invalid/rpc/internal/private"
	"quorumkit.invalid/rpc/internal/private/wire"
	"quorumkit.invalid/rpc/internal/queue"
)

const markerGas = 40_000 // a marker needs at most 23,560

// sendTransaction answers eth_sendTransaction.
func (api *API) sendTransaction(req *jsonrpc.Request) (methods.Handler, error) {
	if req.PrivateField == "" {
		return api.routePublic(targetOf(req))
	}
	args, err := decodePrivateTx(req)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) { return api.sendPrivate(ctx, args) }, nil
}

// sendPrivate sends a private transaction from an account that geth signs for.
func (api *API) sendPrivate(ctx context.Context, args *txArgs) (common.Hash, error) {
	if err := api.prepare(ctx, args); err != nil {
		return common.Hash{}, err
	}
	return api.sendPrepared(ctx, args, nil)
}

// prepare resolves the parties and the target of a transaction, and sets its gas.
//
// Nobody pays for private gas. So a transaction without a limit gets the maximum if the call succeeds now, and is refused
// otherwise, as by geth.
func (api *API) prepare(ctx context.Context, args *txArgs) error {
	if err := api.resolveNames(ctx, args.parties); err != nil {
		return err
	}
	return api.prepareForKeys(ctx, args)
}

// prepareForKeys is prepare for parties that are keys already.
func (api *API) prepareForKeys(ctx context.Context, args *txArgs) error {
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
		args.Gas, args.IsTrial = maxGas, true
		_, err := api.try(ctx, args, nil)
		return err
	}
	args.Gas = min(uint64(*args.gas), maxGas)
	return api.checkIntrinsicGas(args, args.Gas)
}

func (api *API) checkIntrinsicGas(args *txArgs, gas uint64) error {
	if needed := api.intrinsicGas(args.To, args.Data); gas < needed {
		return queue.Never{Cause: notSent(fmt.Errorf("%w: have %d, want %d", core.ErrIntrinsicGas, gas, needed))} // as in geth
	}
	return nil
}

// checkRightToDecide reserves proposals and votes for keys that may act for the node. A change of parties counts the node that
// sends the payload, whichever account has signed the transaction.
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

// sendPrepared sends the marker of a transaction.
func (api *API) sendPrepared(ctx context.Context, args *txArgs, alias *outbox.Alias) (common.Hash, error) {
	draft, sent := api.markerDraft(args, alias)
	hash, err := api.outbox.Send(ctx, draft)
	if err == nil {
		api.creations.add(sent)
	}
	return hash, err
}

// markerDraft returns the marker of a transaction, and its payload. The outbox has that delivered once the marker has passed all
// checks.
func (api *API) markerDraft(args *txArgs, alias *outbox.Alias) (*outbox.Draft, *wire.Transaction) {
	sent, draft := args.Transaction, &outbox.Draft{Fields: api.marker(args, args.nonce, nil), Alias: alias}
	if sent.HasNonce = args.nonce != nil; sent.HasNonce {
		sent.Nonce = uint64(*args.nonce)
	}
	draft.Deliver = func(ctx context.Context) (err error) {
		draft.Data, err = api.deliver(ctx, &sent, args.parties)
		return err
	}
	return draft, &sent
}

// deliver is [private.Sender.Prepare] with the errors for a client.
func (api *API) deliver(ctx context.Context, t *wire.Transaction, p *parties) (private.MarkerFunc, error) {
	markerFor, err := api.Prepare(ctx, t, p.from, p.to)
	if err != nil {
		return nil, notSent(err)
	}
	return func(ctx context.Context, nonce uint64) ([]byte, error) {
		data, err := markerFor(ctx, nonce)
		if err != nil {
			return nil, notSent(err)
		}
		return data, nil
	}, nil
}

// markerData delivers a transaction whose marker the client sends itself, and returns the marker's data.
func (api *API) markerData(ctx context.Context, args *txArgs, nonce uint64) ([]byte, error) {
	if err := api.outbox.CheckRole(ctx, args.From, permissions.Call{To: &wire.MarkerAddress}); err != nil { // the last moment to refuse
		return nil, err
	}
	sent := args.Transaction
	sent.Nonce, sent.HasNonce = nonce, true
	markerFor, err := api.deliver(ctx, &sent, args.parties)
	if err != nil {
		return nil, err
	}
	data, err := markerFor(ctx, nonce)
	if err == nil {
		api.creations.add(&sent)
	}
	return data, err
}

// marker returns the public transaction for a payload, for geth to complete.
func (api *API) marker(args *txArgs, nonce *hexutil.Uint64, payloadHash []byte) map[string]json.RawMessage {
	marker := map[string]json.RawMessage{}
	for name, value := range map[string]any{
		"from": args.From, "to": wire.MarkerAddress, "data": hexutil.Bytes(payloadHash), "nonce": nonce, "gas": hexutil.Uint64(markerGas),
	} {
		marker[name], _ = json.Marshal(value)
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
		payloadHash, err := api.markerData(ctx, args, nonce)
		if err != nil {
			return nil, err
		}
		var filled json.RawMessage
		err = api.geth.Call(ctx, &filled, "eth_fillTransaction", api.marker(args, (*hexutil.Uint64)(&nonce), payloadHash))
		return filled, err
	}, nil
}

// nonceFor returns the nonce that the client gave, or the sender's next nonce.
func (api *API) nonceFor(ctx context.Context, args *txArgs) (uint64, error) {
	if args.nonce != nil {
		return uint64(*args.nonce), nil
	}
	return api.outbox.NextNonce(ctx, args.From)
}
