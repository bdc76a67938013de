package privateapi

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/ethereum/go-ethereum/common"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/ledger"
)

// A signer knows its transaction by another hash than the chain does: the alias. Several nodes can each send a marker for the same
// signed transaction, as they do if an application retries at another party. Only the marker that uses the signer's nonce is that
// transaction, on all parties and for good. Any other marker has done nothing, and the transaction can still run, so the alias
// never gets such a marker's receipt.

// A sentMarker is this node's latest marker for an alias.
type sentMarker struct {
	hash      common.Hash
	chainID   uint64 // of the group, if the transaction has one of its nonces
	isEarlier bool   // than this start
}

// chainHash returns the chain's hash of a transaction that its signer knows by another hash, the alias. That is a transaction
// for a private URL, or one with v 37 or 38.
func (api *API) chainHash(alias common.Hash) (common.Hash, bool) {
	if hash, isKnown := api.Marker(alias); isKnown {
		return hash, true
	}
	sent, isSent := api.aliases.Get(alias) // it has not run yet
	return sent.hash, isSent
}

// isOvertaken reports whether an alias has run with another marker than the one with some receipt of geth's.
func (api *API) isOvertaken(alias common.Hash, public json.RawMessage) bool {
	marker, hasRun := api.Marker(alias)
	own, _ := hashAndRecipient(public)
	return hasRun && marker != own
}

// failureOf returns the reason if this node's marker for an alias has run without using the nonce, and no other marker has used it.
func (api *API) failureOf(ctx context.Context, alias common.Hash) (string, error) {
	marker, isSent := api.aliases.Get(alias)
	if _, hasRun := api.Marker(alias); hasRun || !isSent {
		return "", nil
	}
	var public json.RawMessage
	if err := api.geth.Call(ctx, &public, "eth_getTransactionReceipt", marker.hash); err != nil || string(public) == "null" {
		return "", err
	}
	receipt, _, err := api.privateResult(ctx, public)
	if receipt != nil && len(receipt.Signed) == 0 && marker.chainID != 0 { // a later marker may be waiting for its payload
		if err := api.awaitGroup(ctx, marker.chainID, 0); err != nil {
			return "", err
		}
	}
	if _, hasRun := api.Marker(alias); hasRun || receipt == nil || len(receipt.Signed) > 0 { // it has used the nonce
		return "", err
	}
	return api.WithNames(receipt.Reason) + "; its nonce is not used", nil
}

// statusByAlias lets quorumkit_transactionStatus answer for an alias with the state of its marker.
func (api *API) statusByAlias(req *jsonrpc.Request) (methods.Handler, error) {
	var alias common.Hash
	if req.DecodeParams(&alias) != nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) {
		status, err := api.statusOf(ctx, alias)
		if err != nil {
			return nil, err
		} else if state := status.State; state == "included" || state != "unknown" && state != "dropped" && !api.aliases.Contains(alias) {
			return status, nil
		}
		// An application sends a payment again that the node does not know or has dropped, so a node that is behind must not say that.
		if err := api.awaitAliases(ctx, alias); err != nil {
			return nil, err
		}
		return api.statusOf(ctx, alias)
	}, nil
}

// statusOf asks the executor last, as a marker can get into a block at any time, and is then included only if it counts.
func (api *API) statusOf(ctx context.Context, alias common.Hash) (*outbox.Status, error) {
	marker, _ := api.chainHash(alias)
	status, err := api.outbox.Status(ctx, cmp.Or(marker, alias))
	reason, doubt := api.failureOf(ctx, alias)
	if ledger.ReasonOf(doubt) != "" {
		return nil, doubt
	} else if present, _ := api.chainHash(alias); present != marker {
		return api.statusOf(ctx, alias)
	} else if reason != "" {
		return &outbox.Status{Hash: marker, State: "dropped", Reason: reason}, nil
	}
	return status, err
}

// sendSync answers eth_sendRawTransactionSync for an alias. It fails like a transaction that was dropped if the marker does nothing.
func (api *API) sendSync(req *jsonrpc.Request, alias common.Hash, send func(context.Context) (common.Hash, error)) (methods.Handler, error) {
	outcome := func(ctx context.Context, alias common.Hash) (any, error) {
		if reason, err := api.failureOf(ctx, alias); ledger.ReasonOf(err) != "" {
			return nil, err
		} else if reason != "" {
			return &jsonrpc.Error{Code: jsonrpc.CodeServer, Message: "the transaction was dropped: " + reason, Data: alias}, nil
		}
		return api.receiptOf(ctx, alias)
	}
	wait, err := api.outbox.Sync(req, alias, func(ctx context.Context, alias common.Hash) (any, error) {
		return untilCurrent(ctx, api, func() (any, error) { return outcome(ctx, alias) })
	}, send)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) (any, error) {
		result, err := wait(ctx)
		if failure, hasFailed := result.(*jsonrpc.Error); hasFailed {
			return nil, failure
		}
		return result, err
	}, nil
}
