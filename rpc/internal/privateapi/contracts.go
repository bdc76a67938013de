package privateapi

import (
	"context"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/methods"
)

// maxPublicContracts is how many public contracts are remembered.
const maxPublicContracts = 10_000

// publicContracts remembers addresses that have public code. They never become private contracts.
type publicContracts struct {
	sync.RWMutex
	known map[common.Address]bool
}

func (p *publicContracts) has(address common.Address) bool {
	p.RLock()
	defer p.RUnlock()
	return p.known[address]
}

func (p *publicContracts) add(address common.Address) {
	p.Lock()
	defer p.Unlock()
	if p.known == nil || len(p.known) >= maxPublicContracts {
		p.known = map[common.Address]bool{}
	}
	p.known[address] = true
}

func (api *API) isPrivate(address common.Address) bool {
	_, isPrivate := api.Contract(address)
	return isPrivate
}

// routeContract has geth answer a request about a public contract, and `own` one about a private contract. A client may have
// seen the block that created the contract before this node has run it; so an address without public code waits for that.
func (api *API) routeContract(address common.Address, own func() (methods.Handler, error)) (methods.Handler, error) {
	if api.isPrivate(address) {
		return own()
	}
	if api.public.has(address) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		var code hexutil.Bytes
		if err := api.geth.Call(ctx, &code, "eth_getCode", address, "latest"); err != nil {
			return nil, err
		}
		if len(code) > 0 {
			api.public.add(address)
			return nil, methods.ErrPass
		}
		if isPrivate, err := api.isPrivateNow(ctx, address); err != nil && api.mayBePrivate(ctx, address) {
			return nil, err
		} else if !isPrivate {
			return nil, methods.ErrPass
		}
		handler, err := own()
		if err != nil {
			return nil, err
		}
		return handler(ctx)
	}, nil
}

// isPrivateNow waits for the latest block before it takes an address for no private contract.
func (api *API) isPrivateNow(ctx context.Context, address common.Address) (bool, error) {
	if api.isPrivate(address) {
		return true, nil
	}
	_, err := api.executedBlock(ctx, nil)
	return api.isPrivate(address), err
}

// mayBePrivate reports whether a client can expect a private contract at an address that has no public code, while the executor
// is behind. It cannot if the node has no private contracts, or if the address has sent a public transaction or holds ether.
func (api *API) mayBePrivate(ctx context.Context, address common.Address) bool {
	if api.Status().Contracts == 0 {
		return false
	}
	for _, method := range []string{"eth_getTransactionCount", "eth_getBalance"} {
		var value hexutil.Big
		if api.geth.Call(ctx, &value, method, address, "latest") == nil && value.ToInt().Sign() > 0 {
			return false
		}
	}
	return true
}
