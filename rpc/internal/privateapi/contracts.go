package privateapi

import (
	"context"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

func (api *API) isPrivate(address common.Address) bool {
	_, isPrivate := api.Contract(address)
	return isPrivate
}

// isPublicContract reports whether an address has public code. Such an address never becomes a private contract.
func (api *API) isPublicContract(ctx context.Context, address common.Address) (bool, error) {
	if api.public.Contains(address) {
		return true, nil
	}
	var code hexutil.Bytes
	if err := api.geth.Call(ctx, &code, "eth_getCode", address, "latest"); err != nil || len(code) == 0 {
		return false, err
	}
	api.public.Add(address, struct{}{})
	return true, nil
}

// isSurelyPublic reports whether an address is known to be no private contract, however far the executor is behind. A balance
// shows nothing, as anybody can send ether to any address.
func (api *API) isSurelyPublic(ctx context.Context, address common.Address) bool {
	if isPublic, _ := api.isPublicContract(ctx, address); isPublic || isReserved(address) {
		return true
	}
	nonce, err := api.geth.NonceAt(ctx, address, "latest")
	return err == nil && nonce > 0
}

// isReserved reports whether an address is in the range of precompiles (EIP-1352), which includes the markers' address.
func isReserved(address common.Address) bool { return len(common.TrimLeftZeroes(address[:])) <= 2 }

// routeContract has handler answer a request about a private contract, and leaves other addresses to geth. A client may have
// seen the block that created a contract before this node has run it, so an address without public code waits for that block.
func (api *API) routeContract(address common.Address, block *rpc.BlockNumberOrHash, handler methods.Handler) methods.Handler {
	if api.isPrivate(address) {
		return handler
	}
	if api.public.Contains(address) {
		return nil
	}
	return func(ctx context.Context) (any, error) {
		if isPublic, err := api.isPublicContract(ctx, address); err != nil {
			return nil, err
		} else if isPublic {
			return nil, methods.ErrPass
		}
		if block != nil { // geth must not get a request for a block that is later than the one that the gate has judged
			if _, err := api.number(ctx, block); err != nil {
				return nil, err
			}
		}
		if _, err := api.enter(ctx, nil, addresses(address)); err != nil && (err != ledger.ErrPublic || !api.hasPendingContract(ctx, block, address)) {
			return nil, passPublic(err)
		}
		return handler(ctx)
	}
}
