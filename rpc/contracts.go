package main

import (
	"context"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

// mostPublic is how many public contracts are remembered.
const mostPublic = 10_000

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
	if p.known == nil || len(p.known) >= mostPublic {
		p.known = map[common.Address]bool{}
	}
	p.known[address] = true
}

func (o *ownAnswers) isPrivate(address common.Address) bool {
	_, isPrivate := o.Contract(address)
	return isPrivate
}

// aboutContract has geth answer a request about a public contract, and `own` one about a private contract. A client may have
// seen the block that created the contract before this node has run it; so an address without public code waits for that.
func (o *ownAnswers) aboutContract(address common.Address, own func() (work, error)) (work, error) {
	if o.isPrivate(address) {
		return own()
	}
	if o.public.has(address) {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		var code hexutil.Bytes
		if err := o.geth.call(ctx, &code, "eth_getCode", address, "latest"); err != nil {
			return nil, err
		}
		if len(code) > 0 {
			o.public.add(address)
			return nil, errPublic
		}
		if isPrivate, err := o.isPrivateNow(ctx, address); err != nil {
			return nil, err
		} else if !isPrivate {
			return nil, errPublic
		}
		work, err := own()
		if err != nil {
			return nil, err
		}
		return work(ctx)
	}, nil
}

// isPrivateNow waits for the latest block before it takes an address for no private contract.
func (o *ownAnswers) isPrivateNow(ctx context.Context, address common.Address) (bool, error) {
	if o.isPrivate(address) {
		return true, nil
	}
	_, err := o.reach(ctx, nil)
	return o.isPrivate(address), err
}
