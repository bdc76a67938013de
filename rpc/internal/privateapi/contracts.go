package privateapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/methods"
)

func (api *API) isPrivate(address common.Address) bool {
	_, isPrivate := api.Contract(address)
	return isPrivate
}

// isPrivateNow is like isPrivate, and waits for the latest block to run before it returns false.
func (api *API) isPrivateNow(ctx context.Context, address common.Address) (bool, error) {
	if api.isPrivate(address) {
		return true, nil
	}
	_, err := api.executedBlock(ctx, nil)
	return api.isPrivate(address), err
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

// mayBePrivate reports whether one of these addresses, or any address if there is none, may be a private contract of this
// node's. While the executor is behind, only requests about such addresses get its error.
func (api *API) mayBePrivate(ctx context.Context, addresses ...common.Address) bool {
	if !api.IsSyncing() && api.Status().Contracts == 0 {
		return false
	}
	return len(addresses) == 0 || slices.ContainsFunc(addresses, func(a common.Address) bool { return !api.isSurelyPublic(ctx, a) })
}

// checkNotMissed fails if an address may be a private contract whose creation this node has missed.
func (api *API) checkNotMissed(ctx context.Context, addresses ...common.Address) error {
	if err := api.CheckComplete(nil); err != nil {
		for _, address := range addresses {
			if !api.isPrivate(address) && !api.creations.Contains(address) && !api.isSurelyPublic(ctx, address) {
				return fmt.Errorf("%v may be a private contract, and %w", address, err)
			}
		}
	}
	return nil
}

// isSurelyPublic reports whether an address is known to be no private contract, however far the executor is behind.
func (api *API) isSurelyPublic(ctx context.Context, address common.Address) bool {
	if api.isPrivate(address) {
		return false
	}
	isPublic, _ := api.isPublicContract(ctx, address)
	return isPublic || isReserved(address) || api.isAccount(ctx, address)
}

// isReserved reports whether an address is in the range of precompiles (EIP-1352), which includes the markers' address.
func isReserved(address common.Address) bool { return len(common.TrimLeftZeroes(address[:])) <= 2 }

// routeContract has handler answer a request about a private contract, and leaves other addresses to geth. A client may have
// seen the block that created a contract before this node has run it, so an address without public code waits for that block.
func (api *API) routeContract(address common.Address, handler methods.Handler) methods.Handler {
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
		isPrivate, err := api.isPrivateNow(ctx, address)
		if isPrivate {
			return handler(ctx)
		}
		if err != nil && api.mayBePrivate(ctx, address) {
			return nil, err
		}
		return nil, methods.ErrPass
	}
}
