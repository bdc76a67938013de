package privateapi

import (
	"cmp"
	"context"
	"regexp"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rpc"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// slotFormat matches the slots that geth accepts. Clients write them with and without leading zeros.
var slotFormat = regexp.MustCompile(`^(0[xX])?[0-9a-fA-F]{0,64}$`)

// A stateFunc reads from a private contract as it was after the view's block.
type stateFunc func(view *ledger.View, contract common.Address) (any, error)

// readState returns the route of a method whose parameters are an address and a block.
func (api *API) readState(read stateFunc) methods.Route {
	return func(req *jsonrpc.Request) (methods.Handler, error) {
		var address common.Address
		var block *rpc.BlockNumberOrHash
		if req.DecodeParams(&address, &block) != nil || req.NumParams() > 2 {
			return nil, nil // the next route, or geth, says what is wrong with it
		}
		return api.routeState(address, block, read), nil
	}
}

func (api *API) routeState(address common.Address, block *rpc.BlockNumberOrHash, read stateFunc) methods.Handler {
	return api.routeContract(address, block, func(ctx context.Context) (any, error) {
		view, err := api.enterState(ctx, block, address)
		if err != nil {
			return nil, passPublic(err)
		}
		return read(view, address)
	})
}

// transactionCount answers eth_getTransactionCount for a private contract. Senders ask for their nonces all the time, so other
// addresses do not wait for the executor.
func (api *API) transactionCount(req *jsonrpc.Request) (methods.Handler, error) {
	if !api.isPrivate(common.HexToAddress(req.FirstParam().Str)) {
		return nil, nil
	}
	return api.readState(func(view *ledger.View, contract common.Address) (any, error) {
		nonce, err := view.Nonce(contract, view.Block)
		return hexutil.Uint64(nonce), err
	})(req)
}

func code(view *ledger.View, contract common.Address) (any, error) {
	code, err := view.Code(contract, view.Block)
	return hexutil.Bytes(code), err
}

func storageRoot(view *ledger.View, contract common.Address) (any, error) {
	return view.StorageRoot(contract, view.Block)
}

// publicStorageRoot answers eth_storageRoot for an address that is no private contract.
func (api *API) publicStorageRoot(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	var block *rpc.BlockNumberOrHash
	if err := req.DecodeParams(&address, &block); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		number, err := api.number(ctx, block)
		if err != nil {
			return nil, err
		}
		var account struct{ StorageHash common.Hash }
		err = api.geth.Call(ctx, &account, "eth_getProof", address, []string{}, hexutil.Uint64(number))
		return cmp.Or(account.StorageHash, types.EmptyRootHash), err
	}, nil
}

// storageAt answers eth_getStorageAt.
func (api *API) storageAt(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	var slot string
	var block *rpc.BlockNumberOrHash
	if req.DecodeParams(&address, &slot, &block) != nil || req.NumParams() < 2 || req.NumParams() > 3 ||
		!slotFormat.MatchString(slot) {
		return nil, nil // geth says what is wrong with it
	}
	return api.routeState(address, block, func(view *ledger.View, contract common.Address) (any, error) {
		return view.Storage(contract, common.HexToHash(slot), view.Block)
	}), nil
}

// privacyMetadata answers eth_getContractPrivacyMetadata, with null for a public contract.
func (api *API) privacyMetadata(req *jsonrpc.Request) (methods.Handler, error) {
	var address common.Address
	if err := req.DecodeParams(&address); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		view, err := api.enter(ctx, nil, addresses(address))
		if err != nil {
			return nil, unlessPublic(view, err)
		}
		metadata := map[string]any{"privacyFlag": flagStateValidation}
		if mandatory := view.Mandatory(address); len(mandatory) > 0 {
			metadata = map[string]any{"privacyFlag": flagMandatoryRecipients, "mandatoryFor": mandatory}
		}
		created, err := view.Creation(address)
		if created == nil || err != nil {
			return metadata, err
		}
		var marker struct{ Input hexutil.Bytes }
		err = api.geth.Call(ctx, &marker, "eth_getTransactionByHash", created)
		metadata["creationTxHash"] = []byte(marker.Input) // in base64, as in GoQuorum
		return metadata, err
	}, nil
}
