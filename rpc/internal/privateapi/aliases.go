package privateapi

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"

	"quorumkit.invalid/rpc/internal/jsonrpc"
	"quorumkit.invalid/rpc/internal/methods"
	"quorumkit.invalid/rpc/internal/outbox"
	"quorumkit.invalid/rpc/internal/private/ledger"
	"quorumkit.invalid/rpc/internal/queue"
)

// A signer knows its transaction by another hash than the chain does: the alias. Several nodes can each send a marker for the same
// signed transaction, as they do if an application retries at another party. Only the marker that uses the signer's nonce is that
// transaction, on all parties and for good. Any other marker has done nothing, and the transaction can still run, so the alias
// never gets such a marker's receipt.

// resumeMarkers tells the queue which of its transactions have markers in the outbox, at a start.
func (api *API) resumeMarkers() {
	for _, each := range api.outbox.Aliases() {
		if api.queue.Resume(each.Hash, each.InChain) || each.IsQueued {
			continue
		} else if each.ChainID == 0 {
			api.marked.Add(each.Hash, each.InChain)
			continue
		}
		account := queue.Account{ChainID: each.ChainID, From: each.From}
		api.queue.Watch(queue.Tx{Account: account, Hash: each.Hash, Nonce: each.Nonce, Marker: each.InChain, Dropped: each.Dropped})
	}
}

// chainHash returns the chain's hash of a transaction that its signer knows by another hash, the alias. That is a transaction
// for a private URL, or one with v 37 or 38.
func (api *API) chainHash(alias common.Hash) (common.Hash, bool) {
	queued, isQueued := api.queue.Find(alias) // first, as a transaction leaves the queue after it has run
	if hash, hasRun := api.Marker(alias); hasRun {
		return hash, true
	} else if isQueued {
		return queued.Marker, queued.Marker != common.Hash{}
	}
	return api.marked.Get(alias)
}

// isOvertaken reports whether an alias has run with another marker than the one with some receipt of geth's.
func (api *API) isOvertaken(alias common.Hash, public json.RawMessage) bool {
	marker, hasRun := api.Marker(alias)
	own, _ := hashAndRecipient(public)
	return hasRun && marker != own
}

// statusByAlias answers quorumkit_transactionStatus, also for an alias.
func (api *API) statusByAlias(req *jsonrpc.Request) (methods.Handler, error) {
	var hash common.Hash
	if req.DecodeParams(&hash) != nil {
		return nil, nil
	}
	return func(ctx context.Context) (any, error) { return api.certainStatus(ctx, hash) }, nil
}

// certainStatus is statusOf after the gate. An application sends a payment again that the node does not know or has dropped, so a
// node that is behind must not say that.
func (api *API) certainStatus(ctx context.Context, hash common.Hash) (*outbox.Status, error) {
	status, err := api.statusOf(ctx, hash)
	if err != nil {
		return nil, err
	}
	_, isQueued := api.queue.Find(hash)
	if state := status.State; state == "included" || state != "unknown" && state != "dropped" && !isQueued && status.Hash == hash {
		return status, nil
	}
	if err := api.awaitAliases(ctx, hash); err != nil {
		return nil, err
	}
	return api.statusOf(ctx, hash)
}

// statusOf asks the executor last, as a marker can get into a block at any time, and is then included only if it counts.
func (api *API) statusOf(ctx context.Context, alias common.Hash) (*outbox.Status, error) {
	queued, isQueued := api.queue.Find(alias)
	status := queuedStatus(queued)
	if status.State == "pending" && queued.Marker != (common.Hash{}) {
		ofMarker, err := api.outbox.Status(ctx, queued.Marker)
		if err != nil {
			return nil, err
		}
		if ofMarker.BlockNumber != nil {
			if _, err := api.gate.Enter(ctx, uint64(*ofMarker.BlockNumber), ledger.Scope{Transaction: &queued.Marker}, api.Patience); err != nil {
				return nil, err
			}
		} else if ofMarker.State == "pending" || ofMarker.State == "waiting" {
			status, ofMarker.Since = ofMarker, queued.Accepted
		}
	}
	if _, hasRun := api.Marker(alias); isQueued && !hasRun {
		return status, nil
	}
	marker, _ := api.chainHash(alias)
	return api.outbox.Status(ctx, cmp.Or(marker, alias))
}

// queuedStatus returns the state of a transaction that has no marker on its way.
func queuedStatus(tx queue.State) *outbox.Status {
	s := &outbox.Status{Hash: tx.Hash, State: "pending", From: tx.From, Nonce: (*hexutil.Uint64)(&tx.Nonce), Since: tx.Accepted, Reason: tx.Delay}
	if tx.Dropped != "" {
		s.State, s.Reason, s.ReplacedBy = "dropped", tx.Dropped, tx.ReplacedBy
	} else if tx.WaitsFor != nil {
		s.State, s.WaitsForNonce = "waiting", (*hexutil.Uint64)(tx.WaitsFor)
	}
	return s
}

// summarize answers quorumkit_outbox with the queue's transactions too.
func (api *API) summarize(ctx context.Context, stuckAfter float64) (*outbox.Summary, error) {
	summary, err := api.outbox.Summarize(ctx, stuckAfter)
	if err != nil {
		return nil, err
	}
	count, stuck := api.queue.Unsent(stuckAfter)
	states := make([]*outbox.Status, len(stuck))
	for i, tx := range stuck {
		states[i] = queuedStatus(tx)
	}
	summary.Add(count, states)
	return summary, nil
}

// receiptOrReason returns the receipt of a transaction for a private URL, or an [outbox.Dropped].
func (api *API) receiptOrReason(ctx context.Context, alias common.Hash) (any, error) {
	return untilCurrent(ctx, api, func() (any, error) {
		if queued, _ := api.queue.Find(alias); queued.Dropped != "" {
			if status, err := api.certainStatus(ctx, alias); err == nil && status.State == "dropped" {
				return nil, outbox.Dropped(status.Reason)
			}
		}
		return api.receiptOf(ctx, alias)
	})
}
